//! Runs remote execution jobs on this agent.
//!
//! A program is never killed. If the `exec` command is interrupted, the program runs to its end and its output is
//! dropped: half an upgrade is worse than a whole one.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::blocking::PROGRAMS;
use platform::programs::{self, Child, Output};
use serde::de::DeserializeOwned;
use server::{ReadMode, ReadOptions};
use state::event::UserEvent;
use state::kv::{Entry, KeyQuery, KvGet, KvsRequest, Octets, Op};
use state::{Command, Outcome};
use tempfile::TempPath;
use tokio::io::AsyncReadExt as _;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use wire::duration::GoDuration;

use super::{JOB_KEY, Job, Notice, Progress};
use crate::Agent;

const JOBS_MAX: usize = 64;
/// The largest piece of output. Each piece is one write to the KV store.
const PIECE_BYTES: usize = 4096;
/// Output is collected for at most this long before it is sent.
const PIECE_WAIT: Duration = Duration::from_millis(500);
/// A job cannot ask for more frequent heartbeats.
const HEARTBEAT_MIN: Duration = Duration::from_millis(50);
/// Compat: the exit codes of a program that could not be started, and of one that a signal ended.
const NOT_STARTED: i32 = 255;
const KILLED: i32 = -1;

/// Limits the number of jobs that run at once.
pub(crate) struct Jobs(Arc<Semaphore>);

impl Default for Jobs {
    fn default() -> Self {
        Jobs(Arc::new(Semaphore::new(JOBS_MAX)))
    }
}

impl Jobs {
    /// Starts the job that an event announces, if the configuration allows it.
    pub(crate) fn start(&self, agent: &Agent, event: UserEvent) {
        let UserEvent { id: event_id, name: event_name, payload, .. } = event;
        if !agent.settings().enable_remote_exec {
            return tracing::info!(target: "agent", event_name, event_id, "ignoring remote exec event, disabled.");
        }
        let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() else {
            return tracing::warn!(target: "agent", event_id, "ignoring remote exec event: {JOBS_MAX} jobs are running");
        };
        let agent = agent.clone();
        tokio::spawn(async move {
            let run = async { Run { agent, notice: decode("event", &payload.0)? }.complete().await };
            if let Err(error) = run.await {
                tracing::error!(target: "agent", event_id, error, "remote exec failed");
            }
            drop(permit);
        });
    }
}

/// One job on this agent. Its keys are read and written with the agent's token.
struct Run {
    agent: Agent,
    notice: Notice,
}

impl Run {
    async fn complete(&self) -> Result<(), String> {
        let stored = self.fetch().await.map_err(|error| format!("cannot read the job: {error}"))?;
        // Gossip may deliver an event after its command has ended.
        let Some(stored) = stored else { return Ok(()) };
        let job: Job = decode("job", &stored.value.0)?;
        self.report(Progress::Acknowledged, Bytes::new()).await?;
        // The command line is not logged: it may contain secrets.
        tracing::info!(target: "agent", session = self.notice.session, "running a remote exec job");
        let heartbeat = GoDuration(job.wait_ns).to_std().max(HEARTBEAT_MIN);
        let code = match PROGRAMS.run(move || Program::start(&job)).await {
            Ok((program, script)) => {
                let code = self.follow(program, heartbeat).await;
                PROGRAMS.run(move || drop(script)).await;
                code?
            }
            Err(error) => {
                tracing::warn!(target: "agent", %error, "failed to start remote exec");
                NOT_STARTED
            }
        };
        self.report(Progress::Exited, code.to_string().into()).await
    }

    /// All agents read the job at the same moment, so the leader is asked only if a follower does not have it yet.
    async fn fetch(&self) -> Result<Option<Arc<Entry>>, cluster::Error> {
        let query = KvGet(KeyQuery { key: (self.notice.directory() + JOB_KEY).into() });
        let may = self.agent.acting()?;
        for mode in [ReadMode::Stale, ReadMode::Default] {
            let options = ReadOptions { mode, ..ReadOptions::default() };
            if let Some(entry) = self.agent.cluster().read(&query, &options, &may).await?.answer {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// Sends the program's output until it ends. Returns its exit code.
    async fn follow(&self, mut program: Program, heartbeat: Duration) -> Result<i32, String> {
        let mut number = 0;
        loop {
            let (piece, code) = program.next_piece(heartbeat).await;
            if (code.is_none() || !piece.is_empty())
                && let Err(error) = self.report(Progress::Output(number), piece).await
            {
                program.finish_unobserved().await;
                return Err(error);
            }
            if let Some(code) = code {
                return Ok(code);
            }
            number += 1;
        }
    }

    async fn report(&self, progress: Progress, value: Bytes) -> Result<(), String> {
        let settings = self.agent.settings();
        let key = self.notice.directory() + &progress.key(&settings.node_name);
        let session = self.notice.session.as_str().into();
        let dir_ent = Entry { key: key.as_str().into(), value: Octets(value), session, ..Entry::default() };
        let command =
            Command::Kvs(KvsRequest { datacenter: settings.datacenter.clone(), op: Op::Lock, dir_ent, stamp: None });
        let written = async { self.agent.cluster().write(command, &self.agent.acting()?).await };
        let reason = match written.await {
            Ok(Outcome::Decided(true)) => return Ok(()),
            Ok(Outcome::Failed(error)) => error.to_string(),
            Ok(_) => "the key cannot be locked".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(format!("cannot write {key}: {reason}"))
    }
}

fn decode<T: DeserializeOwned>(what: &str, json: &[u8]) -> Result<T, String> {
    wire::json::from_slice(json, wire::json::Options::LENIENT).map_err(|error| format!("invalid {what}: {error}"))
}

/// The running program of a job.
struct Program {
    child: Child,
    output: Output,
}

impl Program {
    /// Also returns the file of the job's script, which is deleted when it is dropped.
    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    fn start(job: &Job) -> io::Result<(Program, Option<TempPath>)> {
        let script = (!job.script.0.is_empty()).then(|| write_script(&job.script.0)).transpose()?;
        let chosen = std::env::var_os("SHELL");
        let mut command = programs::command(job.args.first().map_or(programs::shell(chosen.as_deref()), OsStr::new));
        match (job.args.split_first(), &script) {
            (Some((_, arguments)), _) => _ = command.args(arguments),
            (None, Some(path)) => programs::pass_to_shell(&mut command, &programs::shell_quoted(path)),
            (None, None) => programs::pass_to_shell(&mut command, job.command.as_ref()),
        }
        let (child, output) = Child::with_output(command)?;
        Ok((Program { child, output }, script))
    }

    /// The next piece of output, and the exit code if it is the last. Returns after `heartbeat` at the latest.
    async fn next_piece(&mut self, heartbeat: Duration) -> (Bytes, Option<i32>) {
        let (mut piece, mut filled) = (vec![0; PIECE_BYTES], 0);
        let mut deadline = Instant::now() + heartbeat;
        let mut code = None;
        while filled < PIECE_BYTES {
            match timeout_at(deadline, self.output.read(&mut piece[filled..])).await {
                Err(_) => break,
                Ok(Ok(0) | Err(_)) => {
                    let ended = timeout_at(deadline, self.child.wait()).await.ok();
                    code = ended.map(|status| status.ok().and_then(|status| status.code()).unwrap_or(KILLED));
                    break;
                }
                Ok(Ok(count)) => {
                    filled += count;
                    deadline = deadline.min(Instant::now() + PIECE_WAIT);
                }
            }
        }
        (Bytes::copy_from_slice(&piece[..filled]), code)
    }

    /// Waits for the end. The pipe stays open, since writing to a closed one would kill the program or its children.
    async fn finish_unobserved(mut self) {
        let mut output = self.output;
        tokio::spawn(async move { tokio::io::copy(&mut output, &mut tokio::io::sink()).await });
        let _ = self.child.wait().await;
    }
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
fn write_script(content: &[u8]) -> io::Result<TempPath> {
    let create = |path: &std::path::Path| platform::files::with_mode(0o700).write(true).create_new(true).open(path);
    // A CPU profile can move the library's default to a directory in which programs may not run.
    let directory = std::env::temp_dir();
    let mut file =
        tempfile::Builder::new().prefix("rexec").suffix(programs::SCRIPT_SUFFIX).make_in(directory, create)?;
    file.write_all(content)?;
    Ok(file.into_temp_path())
}
