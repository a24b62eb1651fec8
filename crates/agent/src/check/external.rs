//! Runs the checks of the catalog that the leader hands to this agent, each once.
//!
//! Invariants: a check connects only to the allowed networks, also after a redirect. It uses no proxy, and does not show
//! the agent's certificate, because a caller has chosen its address.
//!
//! Not here: schedules, confirmations and writes (`cluster::external`).

use std::io::ErrorKind;
use std::time::Duration;

use cluster::Error;
use cluster::external::{FetchChecks, JOBS_MAX, Job, Report, RunResult};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use net::dial;
use net::http_client::{Proxies, Url};
use net::ping::Ping;
use state::health::Definition;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use wire::duration::GoDuration;

use super::definition::CheckType;
use super::probe::{Probe, ProbeContext, Trust};
use super::{Status, Verdict, output};
use crate::{Agent, Settings};

/// How often an agent without results asks for work. That also tells the leader that it is alive.
const IDLE_PAUSE: Duration = Duration::from_millis(500);
/// Results wait this long for others.
const BATCH_PAUSE: Duration = Duration::from_millis(100);
/// The pause if the leader has enough other agents, or refuses this one.
const LONG_PAUSE: Duration = Duration::from_secs(3);
/// A frozen leader is given up after this time.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RUNS_MAX: usize = 2048;
/// The runs may take this part of the files that the process may have open.
const OPEN_FILES_DIVISOR: u64 = 8;

/// `None` unless this agent runs checks of the catalog.
pub(super) fn context(settings: &Settings) -> Option<ProbeContext> {
    let networks = settings.external_checks.clone()?;
    let trust = Trust::new(net::tls::Settings { cert_file: None, key_file: None, ..settings.check_tls.clone() });
    let (bytes_max, redirects) = (settings.check_output_max, settings.disable_check_redirects);
    Some(ProbeContext { networks, ..ProbeContext::new(bytes_max, redirects, trust, Proxies::default(), None) })
}

impl Agent {
    pub(crate) async fn run_external_checks(self) {
        let Some(context) = &self.shared.runners.external else { return };
        let (done, finished) = mpsc::unbounded_channel();
        let (handed, mut jobs) = mpsc::unbounded_channel();
        let running = async {
            let mut runs = FuturesUnordered::new();
            loop {
                tokio::select! {
                    Some(job) = jobs.recv() => runs.push(run(job, context)),
                    Some(report) = runs.next() => drop(done.send(report)),
                }
            }
        };
        tokio::select! {
            () = self.stopped() => {}
            () = self.exchange_jobs(handed, finished) => {}
            () = running => {}
        }
    }

    /// Both queues together hold at most [`RUNS_MAX`] items.
    async fn exchange_jobs(&self, handed: mpsc::UnboundedSender<Job>, mut finished: mpsc::UnboundedReceiver<Report>) {
        let mut request = FetchChecks {
            node: self.settings().node_name.clone(),
            room: net::listen::share_of_open_files(OPEN_FILES_DIVISOR).min(RUNS_MAX),
            reports: Vec::new(),
        };
        let mut last_refusal = None;
        loop {
            while request.reports.len() < JOBS_MAX
                && let Ok(report) = finished.try_recv()
            {
                request.reports.push(report);
                request.room += 1;
            }
            let pause = match self.fetch_jobs(&request).await {
                Ok(Some(jobs)) => {
                    (request.reports, last_refusal) = (Vec::new(), None);
                    for job in jobs.into_iter().take(request.room) {
                        request.room -= 1;
                        let _ = handed.send(job);
                    }
                    IDLE_PAUSE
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
            let began = Instant::now();
            sleep(BATCH_PAUSE).await;
            while began.elapsed() < pause && (finished.is_empty() || !request.reports.is_empty()) {
                sleep(BATCH_PAUSE).await;
            }
        }
    }

    async fn fetch_jobs(&self, request: &FetchChecks) -> Result<Option<Vec<Job>>, Error> {
        let (cluster, may) = (self.cluster().clone().admitted(), self.acting()?);
        timeout(CALL_TIMEOUT, cluster.run(request, &may)).await.map_err(|_| Error::TimedOut)?
    }
}

async fn run(Job { id, ping: host, definition, timeout }: Job, context: &ProbeContext) -> Report {
    let (result, output) = match host {
        Some(host) => ping(&host, timeout.to_std(), context).await,
        None => connect(definition, timeout, context).await,
    };
    Report { id, result, output: output::head(&output, 2 * output::DEFAULT_BYTES_MAX) }
}

async fn connect(definition: Definition, timeout: GoDuration, context: &ProbeContext) -> (RunResult, String) {
    let check = CheckType {
        http: definition.http,
        method: definition.method,
        header: definition.header,
        body: definition.body,
        disable_redirects: definition.disable_redirects,
        tcp: definition.tcp,
        tcp_use_tls: definition.tcp_use_tls,
        grpc: definition.grpc,
        grpc_use_tls: definition.grpc_use_tls,
        tls_server_name: definition.tls_server_name,
        tls_skip_verify: definition.tls_skip_verify,
        output_max_size: definition.output_max_size.try_into().unwrap_or(0),
        // The leader keeps the schedule.
        interval: super::INTERVAL_MIN.into(),
        timeout,
        ..CheckType::default()
    };
    let deadline = Instant::now() + timeout.to_std();
    let (Verdict { status, output, .. }, host) = match Probe::new(&check, context) {
        Ok(Some(Probe::Http(http))) => {
            (http.run().await, Url::parse(&http.url).ok().map(|url| url.host_name().to_owned()))
        }
        Ok(Some(Probe::Tcp(tcp))) => (tcp.run().await, host_of(&tcp.address)),
        Ok(Some(Probe::Grpc(grpc))) => (grpc.run().await, grpc.target.split('/').next().and_then(host_of)),
        _ => return (RunResult::Refused, "this agent cannot run a check of this kind".to_owned()),
    };
    let result = match (status, host) {
        (Status::Passing, _) => RunResult::Passing,
        (Status::Warning, _) => RunResult::Warning,
        (Status::Critical, Some(host)) if is_forbidden(&host, deadline, context).await => RunResult::Refused,
        (Status::Critical, _) => RunResult::Critical,
    };
    (result, output)
}

fn host_of(address: &str) -> Option<String> {
    dial::split_host_port(address).ok().map(|(host, _)| host.to_owned())
}

/// Only explains a failure. The connection has had its own look at the addresses.
async fn is_forbidden(host: &str, deadline: Instant, context: &ProbeContext) -> bool {
    dial::lookup(host, Some(deadline)).await.is_ok_and(|all| !all.into_iter().any(|one| context.networks.allows(one)))
}

async fn ping(host: &str, limit: Duration, context: &ProbeContext) -> (RunResult, String) {
    let (deadline, said) = (Instant::now() + limit, |text: &dyn std::fmt::Display| format!("ping {host}: {text}"));
    let address = match dial::lookup(host, Some(deadline)).await {
        Ok(all) => all.into_iter().filter(|one| context.networks.allows(*one)).min_by_key(std::net::IpAddr::is_ipv6),
        Err(cause) => return (RunResult::Critical, said(&cause)),
    };
    let socket = match address.map(Ping::open) {
        None => return (RunResult::Refused, said(&dial::DialCause::OutsideNetworks)),
        Some(Err(error)) if error.kind() == ErrorKind::PermissionDenied => {
            return (RunResult::Refused, said(&"the agent's group is not in net.ipv4.ping_group_range"));
        }
        Some(Err(error)) => return (RunResult::Critical, said(&error)),
        Some(Ok(socket)) => socket,
    };
    match tokio::time::timeout_at(deadline, socket.until_reply(rand::random())).await {
        Ok(Ok(())) => (RunResult::Passing, said(&"the node answers")),
        Ok(Err(error)) => (RunResult::Critical, said(&error)),
        Err(_) => (RunResult::Critical, said(&"no answer")),
    }
}
