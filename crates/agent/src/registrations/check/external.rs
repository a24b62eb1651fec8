//! Runs the checks of the catalog that the leader hands to this agent, each once.
//!
//! Invariants: a check connects only to the allowed networks, also after a redirect. It uses no proxy, and does not show
//! the agent's certificate, because a caller has chosen its address.
//!
//! Not here: schedules, confirmations and writes (`cluster::features::external`).

use std::sync::Arc;
use std::time::Duration;

use cluster::Error;
use cluster::features::external::{FetchChecks, JOBS_MAX, Job, Report, RunResult};
use local::check::Obstacle;
use net::http_client::Proxies;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::attempt::Attempts;
use super::definition::CheckType;
use super::ping::Ping;
use super::probe::{Probe, ProbeContext, Trust};
use super::{INTERVAL_MIN, Status, Verdict, output};
use crate::{Agent, Settings};

/// How often an agent without results asks for work. That also tells the leader that it is alive.
const IDLE_PAUSE: Duration = Duration::from_millis(500);
/// Results wait this long for others.
const BATCH_PAUSE: Duration = Duration::from_millis(100);
/// The pause if the leader has enough other agents, or refuses this one.
const LONG_PAUSE: Duration = Duration::from_secs(3);
/// A frozen leader is given up after this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How many jobs may wait beside those that run.
const WAITING_MAX: usize = 1 << 14;
/// A job that gets no place in this time is dropped. The leader soon gives it to another agent.
const PLACE_WAIT: Duration = Duration::from_secs(3);

/// `None` unless this agent runs checks of the catalog.
pub(super) fn context(settings: &Settings) -> Option<ProbeContext> {
    let networks = settings.external_checks.clone()?;
    let trust = Trust::new(net::tls::Settings {
        other_name: None,
        cert_file: None,
        key_file: None,
        ..settings.check_tls.clone()
    });
    let (bytes_max, redirects) = (settings.check_output_max, settings.disable_check_redirects);
    Some(ProbeContext { networks, ..ProbeContext::new(bytes_max, redirects, trust, Proxies::default(), None) })
}

impl Agent {
    pub(crate) async fn run_external_checks(self) {
        if let Some(features) = self.cluster().features() {
            features.external.yield_checks_to(&self.settings().esm_service);
        }

        let Some(context) = &self.shared.runners.external else { return };
        tokio::select! {
            () = self.stopped() => {}
            () = self.exchange_jobs(context) => {}
        }
    }

    async fn exchange_jobs(&self, context: &ProbeContext) {
        let attempts = &self.shared.runners.attempts;
        let mut request = FetchChecks { node: self.settings().node_name.clone(), ..FetchChecks::default() };
        let mut runs = JoinSet::new();
        let mut last_refusal = None;
        loop {
            request.room = attempts.places.count() + WAITING_MAX - runs.len();
            let pause = match self.fetch_jobs(&request).await {
                Ok(Some(jobs)) => {
                    let has_more = jobs.len() >= JOBS_MAX;
                    request.reports.clear();
                    last_refusal = None;
                    for job in jobs.into_iter().take(request.room) {
                        runs.spawn(run(job, context, Arc::clone(attempts)));
                    }
                    if has_more { BATCH_PAUSE } else { IDLE_PAUSE }
                }
                Ok(None) => LONG_PAUSE,
                Err(error @ (Error::Refused(_) | Error::UnknownMethod(_) | Error::Unsupported(_))) => {
                    if last_refusal.replace(error.clone()).as_ref() != Some(&error) {
                        tracing::warn!(target: "agent.external", %error, "the leader gives this agent no external checks");
                    }
                    LONG_PAUSE
                }
                // There is no leader. The reports are sent again.
                Err(_) => IDLE_PAUSE,
            };
            collect_reports(&mut runs, &mut request.reports, pause).await;
        }
    }

    async fn fetch_jobs(&self, request: &FetchChecks) -> Result<Option<Vec<Job>>, Error> {
        let (cluster, may) = (self.cluster().clone().admitted(), self.acting()?);
        timeout(CALL_TIMEOUT, cluster.run(request, &may)).await.map_err(|_| Error::TimedOut)?
    }
}

/// Waits for the pause. New results end it early, unless the leader has not taken the last ones.
async fn collect_reports(runs: &mut JoinSet<Option<Report>>, reports: &mut Vec<Report>, pause: Duration) {
    let end = Instant::now() + pause;
    let is_repeated = !reports.is_empty();

    while Instant::now() < end && (is_repeated || reports.is_empty()) {
        sleep(BATCH_PAUSE).await;
        let finished = std::iter::from_fn(|| runs.try_join_next()).flatten().flatten();
        reports.extend(finished.take(JOBS_MAX - reports.len()));
    }
}

/// There is no report if the agent itself was in trouble.
fn run(job: Job, context: &ProbeContext, attempts: Arc<Attempts>) -> impl Future<Output = Option<Report>> + use<> {
    let Job { id, has_hung, .. } = job;
    let due = Instant::now() + job.delay.to_std().min(INTERVAL_MIN);
    let interval = job.definition.interval.to_std().clamp(INTERVAL_MIN, 5 * PLACE_WAIT);
    let probe = probe_of(job, context);

    async move {
        let Some(probe) = probe else {
            let output = "this agent cannot run a check of this kind".to_owned();
            return Some(Report { id, result: RunResult::Refused, output, has_hung: false });
        };

        sleep_until(due).await;
        let place = timeout(PLACE_WAIT, attempts.place(&probe, due, interval, has_hung)).await.ok()?;
        let attempt = attempts.run(&probe, place, Duration::ZERO).await?;

        let result = result_of(&attempt.verdict);
        let output = output::head(&attempt.verdict.output, 2 * output::DEFAULT_BYTES_MAX);
        let report = Report { id, result, output, has_hung: attempt.has_hung };
        (!attempt.is_doubtful || result == RunResult::Unknown).then_some(report)
    }
}

fn result_of(verdict: &Verdict) -> RunResult {
    match (verdict.status, verdict.obstacle) {
        (Status::Passing, _) => RunResult::Passing,
        (Status::Warning, _) => RunResult::Warning,
        (Status::Critical, None) => RunResult::Critical,
        (Status::Critical, Some(Obstacle::Forbidden)) => RunResult::Refused,
        (Status::Critical, Some(Obstacle::NoSuchName)) => RunResult::NoSuchName,
        (Status::Critical, Some(Obstacle::NoNameServer | Obstacle::NoRoute | Obstacle::NoFiles)) => RunResult::Unknown,
    }
}

/// It takes no field that would start a program.
fn probe_of(Job { ping, definition, timeout, .. }: Job, context: &ProbeContext) -> Option<Probe> {
    if let Some(host) = ping {
        return Some(Probe::Ping(Ping { host, timeout: timeout.to_std(), networks: context.networks.clone() }));
    }

    let check = CheckType {
        http: definition.http,
        method: definition.method,
        header: definition.header,
        body: definition.body,
        disable_redirects: definition.disable_redirects,
        tcp: definition.tcp,
        tcp_use_tls: definition.tcp_use_tls,
        udp: definition.udp,
        grpc: definition.grpc,
        grpc_use_tls: definition.grpc_use_tls,
        h2ping: definition.h2ping,
        h2ping_use_tls: definition.h2ping_use_tls,
        tls_server_name: definition.tls_server_name,
        tls_skip_verify: definition.tls_skip_verify,
        output_max_size: definition.output_max_size.try_into().unwrap_or(0),
        // The leader keeps the schedule.
        interval: INTERVAL_MIN.into(),
        timeout,
        ..CheckType::default()
    };
    Probe::new(&check, context).ok()?
}
