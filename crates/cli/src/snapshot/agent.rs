//! `snapshot agent`: makes backups through the HTTP API, once or at intervals.
//!
//! Invariants: of several agents with one lock key, only the holder of the lock makes backups. A target that fails does
//! not keep the others from getting theirs.
//!
//! Not here: storing and verifying (`backup`), and the health checks (`presence.rs`).

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use backup::{Backup, Target};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use wire::time::GoTime;

use super::presence::Presence;
use super::settings::{AGENT, Login, STORAGE, Settings};
use crate::client::{CLIENT, Client, Request, SERVER};
use crate::file::{PUBLIC, replace};
use crate::lock::{Lock, LockOptions, Mutex, Session};
use crate::{Command, Exit, Invocation, Io, child};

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

/// A failed backup is repeated after this time, or after the interval if that is shorter.
const RETRY: Duration = Duration::from_secs(60);
/// The pause before an agent asks for the lock again. Others get it meanwhile.
const REJOIN: Duration = Duration::from_secs(5);
/// How long the servers may send nothing of an archive.
const STALL_MAX: Duration = Duration::from_secs(600);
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
        let mut agent = SnapshotAgent { settings, client, io, newest: BTreeMap::new() };
        if is_once { agent.once().await } else { agent.until_signal().await }
    })?
}

struct SnapshotAgent<'a> {
    settings: Settings,
    client: Client,
    io: &'a mut Io,
    /// The time of the last good backup, by target.
    newest: BTreeMap<String, GoTime>,
}

fn now() -> GoTime {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    GoTime::from_unix(i64::try_from(now.as_secs()).unwrap_or(i64::MAX), now.subsec_nanos())
}

impl SnapshotAgent<'_> {
    fn info(&mut self, line: impl std::fmt::Display) {
        if !matches!(&*self.settings.process.log.level.to_lowercase(), "warn" | "err" | "error") {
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
        let result = self.back_up().await;
        self.log_out().await;
        Ok(i32::from(result.is_err()))
    }

    /// Each round logs in, registers and waits for the lock again. So it recovers from the loss of any of them.
    async fn until_signal(&mut self) -> Exit {
        let mut interrupted = std::pin::pin!(child::ended_by());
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
        let session = &session.insert(created.map_err(|error| error.to_string())?).id;
        let lead = async {
            self.info("Waiting to obtain leadership...");
            let acquire = lock.acquire(&client, session);
            tokio::select! {
                acquired = acquire => acquired.map_err(|error| error.to_string())?,
                never = presence.stand_by(&client) => match never {},
            };
            self.info("Obtained leadership");
            tokio::select! {
                () = lock.lost(&client, session) => Err("Lost leadership".to_owned()),
                () = self.follow_schedule(presence) => Err("Giving up leadership after too many failures".to_owned()),
            }
        };
        tokio::select! {
            ended = lead => ended,
            failure = presence.keep_alive(&client) => Err(format!("failed to update the health check: {failure}")),
        }
    }

    /// Returns after too many failures in a row.
    async fn follow_schedule(&mut self, presence: &Presence) {
        let (interval, mut failures) = (self.settings.schedule.interval.to_std(), 0);
        loop {
            let began = Instant::now();
            let result = self.back_up().await;
            if let Err(failure) = presence.report(&self.client, &result).await {
                self.io.log("WARN", "snapshot", format_args!("failed to update the health check: {failure}"));
            }
            failures = if result.is_ok() { 0 } else { failures + 1 };
            if failures >= self.settings.schedule.max_failures.max(1) {
                return;
            }
            sleep(if result.is_ok() { interval.saturating_sub(began.elapsed()) } else { interval.min(RETRY) }).await;
        }
    }

    /// Makes one backup in each target. Returns a summary for the health check.
    async fn back_up(&mut self) -> Result<String, String> {
        let (mut saved, mut errors) = (Vec::new(), Vec::new());
        for target in self.settings.targets.clone() {
            let result = async {
                let backup = self
                    .save(&target)
                    .await
                    .map_err(|error| format!("Failed to save a snapshot to {target}: {error}"))?;
                let line = format!("Saved snapshot {} as {} in {target}", backup.time.unix_nanos(), backup.name);
                self.info(&line);
                saved.push(line);
                self.newest.insert(target.to_string(), backup.time);
                target
                    .prune(&backup)
                    .await
                    .map_err(|error| format!("Failed to delete old snapshots in {target}: {error}"))
            };
            if let Err(error) = result.await {
                self.io.log("ERROR", "snapshot", &error);
                errors.push(error);
            }
        }
        if let Err(error) = self.write_metrics().await {
            self.io.log("WARN", "snapshot", format_args!("failed to write the metrics: {error}"));
        }
        if errors.is_empty() { Ok(saved.join("\n")) } else { Err(errors.join("\n")) }
    }

    async fn save(&self, target: &Target) -> Result<Backup, String> {
        let (time, request) = (now(), Request::get("/v1/snapshot").with_if(self.settings.schedule.stale, "stale"));
        let opened = timeout(STALL_MAX, self.client.open(request)).await.map_err(|_| "the agent does not answer")?;
        let (_, mut body) = opened.map_err(|failure| failure.to_string())?;
        let (sender, pieces) = tokio::sync::mpsc::channel(4);
        let download = async move {
            while let Some(frame) = timeout(STALL_MAX, body.frame()).await.transpose() {
                let frame = frame.map_err(io::Error::other).and_then(|frame| frame.map_err(io::Error::other));
                let has_failed = frame.is_err();
                if sender.send(frame.map(|frame| frame.into_data().unwrap_or_default())).await.is_err() || has_failed {
                    return;
                }
            }
        };
        tokio::join!(target.save(pieces, time), download).0
    }

    /// A target without a known backup gets the time zero, so that an alert on its age fires.
    async fn write_metrics(&mut self) -> Result<(), String> {
        const NAME: &str = "curule_backup_last_success_timestamp_seconds";
        let Settings { process, targets, schedule } = &self.settings;
        if process.metrics.file.is_empty() {
            return Ok(());
        }
        let (mut times, mut intervals) = (format!("# TYPE {NAME} gauge\n"), String::new());
        for target in targets {
            let time = match self.newest.get(&target.to_string()) {
                Some(time) => Some(*time),
                None => target.list().await.ok().and_then(|mut stored| stored.pop()).map(|backup| backup.time),
            };
            let label = target.to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            times += &format!("{NAME}{{target=\"{label}\"}} {}\n", time.map_or(0, |time| time.unix_seconds()));
            if !schedule.interval.is_zero() {
                intervals +=
                    &format!("curule_backup_interval{{target=\"{label}\"}} {}\n", schedule.interval.to_std().as_secs());
            }
        }
        replace(Path::new(&process.metrics.file), (times + &intervals).as_bytes(), PUBLIC)
    }
}
