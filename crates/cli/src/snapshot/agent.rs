//! `snapshot agent`: makes backups through the HTTP API, once or at intervals.
//!
//! Invariants: of several agents with one lock key, only the holder of the lock makes backups. A target that fails does
//! not keep the others from getting theirs.
//!
//! Not here: the schedule, storing and verifying (`backup`), and the health checks (`presence.rs`).

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use backup::{Event, Job, Target};
use go::Case as _;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::presence::Presence;
use super::settings::{AGENT, Login, STORAGE, Settings};
use super::source::Servers;
use crate::client::{CLIENT, Client, Request, SERVER};
use crate::file::{PUBLIC, replace};
use crate::lock::{Lock, LockOptions, Mutex, Session};
use crate::{Command, Exit, Invocation, Io};

pub(super) const COMMAND: Command = Command {
    path: "snapshot agent",
    synopsis: "Makes backups at intervals",
    shape: "[options]",
    about: "Saves the state of the servers to a directory or a bucket, verifies each backup, and deletes\nold ones. \
            Several of these agents elect one among them.\n\n    $ {name} snapshot agent -interval=1h -retain=48 \
            -local-path=/var/backups/consul",
    flags: &[AGENT, STORAGE, CLIENT, SERVER],
    run: Some(run),
};

/// The pause before an agent asks for the lock again. Others get it meanwhile.
const REJOIN: Duration = Duration::from_secs(5);
/// How long leaving may take, if the agent does not answer.
const LEAVE_MAX: Duration = Duration::from_secs(5);

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    let settings = Settings::of(invocation)?;
    let is_once = settings.schedule.interval.is_zero();
    if !is_once && !invocation.parsed.text("datacenter").is_empty() {
        return Err("-datacenter needs -interval=0, because sessions belong to the agent's own datacenter".into());
    }
    if settings.process.log.enable_syslog {
        invocation.io.log("WARN", "snapshot", "syslog is not supported yet; the log goes to stderr");
    }
    invocation.block_on_with_io(async |client, io| {
        let interval = settings.schedule.interval.to_std();
        let jobs = settings.targets.iter().map(|target| Job::new(target.clone(), interval)).collect();
        let mut agent = SnapshotAgent { settings, client, io, jobs };
        if is_once { agent.once().await } else { agent.until_signal().await }
    })?
}

struct SnapshotAgent<'a> {
    settings: Settings,
    client: Client,
    io: &'a mut Io,
    jobs: Rc<[Job]>,
}

impl SnapshotAgent<'_> {
    fn info(&mut self, line: impl std::fmt::Display) {
        if !matches!(&*self.settings.process.log.level.lower_case(), "warn" | "err" | "error") {
            self.io.log("INFO", "snapshot", line);
        }
    }

    async fn log_in(&mut self) -> Result<(), String> {
        let Login { auth_method, bearer_token, bearer_token_file: file, meta } = &self.settings.process.login;
        if auth_method.is_empty() {
            return Ok(());
        }
        let bearer = if file.is_empty() { bearer_token.clone() } else { crate::acl::login::read_bearer_token(file)? };
        let body = json!({ "AuthMethod": auth_method, "BearerToken": bearer, "Meta": meta });
        let token = async {
            self.client.with_token("").ask(Request::post("/v1/acl/login").json(&body)?).await?.json::<Value>()
        };
        let token = token.await.map_err(|failure| format!("failed to log in: {failure}"))?;
        self.client = self.client.with_token(token["SecretID"].as_str().unwrap_or_default());
        Ok(())
    }

    async fn log_out(&mut self) {
        if !self.settings.process.login.auth_method.is_empty() {
            // The token may have expired, or the login may have failed.
            let _ = timeout(LEAVE_MAX, self.client.ask(Request::post("/v1/acl/logout"))).await;
        }
    }

    async fn once(&mut self) -> Exit {
        self.log_in().await?;
        self.run_jobs(None).await;
        self.log_out().await;
        let has_failed = self.jobs.iter().map(Job::status).any(|it| !it.error.is_empty() || !it.prune_error.is_empty());
        Ok(i32::from(has_failed))
    }

    /// Each round logs in, registers and waits for the lock again. So it recovers from the loss of any of them.
    async fn until_signal(&mut self) -> Exit {
        let mut interrupted = platform::signals::ended_by();
        let presence = Presence::new(&self.settings.schedule);
        let terms = LockOptions { timeout: None, monitor_retries: 3 };
        let lock = Lock::Mutex(Mutex { key: self.settings.schedule.lock_key.as_str().into(), terms });
        self.info("Snapshot agent running");
        loop {
            let mut session = None;
            let ended = tokio::select! {
                reason = self.take_part(&presence, &lock, &mut session) => Some(reason),
                _ = &mut interrupted => None,
            };
            let leave = async {
                if let Some(session) = session {
                    // Without the release, the next agent would wait for the lock-delay.
                    let _ = lock.release(&self.client, &session.id).await;
                    session.end().await;
                }
                if ended.is_none() {
                    presence.deregister(&self.client).await;
                }
            };
            let _ = timeout(LEAVE_MAX, leave).await;
            self.log_out().await;
            let Some(Err(reason)) = ended else { return Ok(0) };
            self.io.log("WARN", "snapshot", reason);
            tokio::select! {
                () = sleep(REJOIN) => {}
                _ = &mut interrupted => {
                    let _ = timeout(LEAVE_MAX, presence.deregister(&self.client)).await;
                    return Ok(0);
                }
            }
        }
    }

    /// Returns the reason why this agent no longer leads or waits.
    async fn take_part(
        &mut self,
        presence: &Presence,
        lock: &Lock,
        session: &mut Option<Session>,
    ) -> Result<std::convert::Infallible, String> {
        self.log_in().await?;
        let client = self.client.clone();
        presence.register(&client).await.map_err(|failure| format!("failed to register the service: {failure}"))?;
        let created = Session::create(&client, "Consul Snapshot Agent", false).await;
        let session = &*session.insert(created.map_err(|error| error.to_string())?);
        let lead = async {
            self.info("Waiting to obtain leadership...");
            let acquire = lock.acquire(&client, &session.id);
            tokio::select! {
                acquired = acquire => acquired.map_err(|error| error.to_string())?,
                never = presence.stand_by(&client) => match never {},
            };
            self.info("Obtained leadership");
            tokio::select! {
                () = lock.lost(&client, session) => Err("Lost leadership".to_owned()),
                () = self.run_jobs(Some(presence)) => Err("Giving up leadership after too many failures".to_owned()),
            }
        };
        tokio::select! {
            ended = lead => ended,
            failure = presence.keep_alive(&client) => Err(format!("failed to update the health check: {failure}")),
        }
    }

    /// Returns after one backup if the interval is zero, and otherwise after too many failures in a row.
    async fn run_jobs(&mut self, presence: Option<&Presence>) {
        let servers = Servers { client: self.client.clone(), is_stale: self.settings.schedule.stale };
        // A job rests after a few events, so they do not pile up.
        let (jobs, (sender, mut events)) = (Rc::clone(&self.jobs), mpsc::unbounded_channel());
        let running = async {
            let sender = sender;
            let each = jobs.iter().map(|job| job.run(&servers, |event| drop(sender.send((&job.target, event)))));
            futures_util::future::join_all(each).await;
            drop(sender);
            std::future::pending().await
        };
        let reporting = async {
            while let Some((target, event)) = events.recv().await {
                if !self.log_event(target, event) {
                    continue;
                }
                self.show_status(presence).await;
                if self.has_failed_too_often() {
                    return;
                }
            }
            self.show_status(presence).await;
        };
        tokio::select! {
            () = running => {}
            () = reporting => {}
        }
    }

    /// Returns whether the job rests now.
    fn log_event(&mut self, target: &Target, event: Event) -> bool {
        match event {
            Event::Saved(backup) => {
                self.info(format_args!("Saved snapshot {} as {} in {target}", backup.time.unix_nanos(), backup.name));
            }
            Event::Failed(error) => {
                self.io.log("ERROR", "snapshot", format_args!("Failed to save a snapshot to {target}: {error}"));
            }
            Event::FailedToPrune(error) => {
                self.io.log("ERROR", "snapshot", format_args!("Failed to delete old snapshots in {target}: {error}"));
            }
            Event::Resting => return true,
        }
        false
    }

    /// It waits for the other targets, whose backups would otherwise never be finished.
    fn has_failed_too_often(&self) -> bool {
        let mut all = self.jobs.iter().map(Job::status);
        all.clone().all(|status| status.is_resting)
            && all.any(|status| i64::from(status.failures) >= self.settings.schedule.max_failures.max(1))
    }

    async fn show_status(&mut self, presence: Option<&Presence>) {
        if let Some(presence) = presence
            && let Err(failure) = presence.report(&self.client, &self.jobs).await
        {
            self.io.log("WARN", "snapshot", format_args!("failed to update the health check: {failure}"));
        }
        if let Err(error) = self.write_metrics() {
            self.io.log("WARN", "snapshot", format_args!("failed to write the metrics: {error}"));
        }
    }

    /// A target without a known backup keeps the time that an earlier run has written. Otherwise it gets the time zero,
    /// so that an alert on its age fires.
    fn write_metrics(&self) -> Result<(), String> {
        const NAME: &str = "curule_backup_last_success_timestamp_seconds";
        let Settings { process, schedule, .. } = &self.settings;
        if process.metrics.file.is_empty() {
            return Ok(());
        }
        let earlier = std::fs::read_to_string(&process.metrics.file).unwrap_or_default();
        let (mut times, mut intervals) = (format!("# TYPE {NAME} gauge\n"), String::new());
        for job in &*self.jobs {
            let label = job.target.to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let series = format!("{NAME}{{target=\"{label}\"}} ");
            let written = || earlier.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok());
            let time = job.status().last.map(|last| last.time.unix_seconds()).or_else(written);
            times += &format!("{series}{}\n", time.unwrap_or(0));
            if !schedule.interval.is_zero() {
                intervals +=
                    &format!("curule_backup_interval{{target=\"{label}\"}} {}\n", schedule.interval.to_std().as_secs());
            }
        }
        replace(Path::new(&process.metrics.file), (times + &intervals).as_bytes(), PUBLIC)
    }
}
