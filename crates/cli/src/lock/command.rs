//! `lock`: runs a program while holding a lock or a slot of a semaphore.
//!
//! Invariants: the program is stopped as soon as we know that the lock is lost; the session is destroyed in any case
//! before this returns. A signal that would end us ends the program first.

use std::process::Stdio;
use std::time::Duration;

use go::flags::{Flag, Kind};
use platform::programs::{self, Child};
use platform::signals::{self, Signal};
use state::kv::Key;
use tokio::time::timeout;
use wire::duration::GoDuration;

use super::{KEY, Lock, LockOptions, Mutex, Semaphore, Session};
use crate::client::{CLIENT, Client, Request, SERVER};
use crate::kv::joined;
use crate::{Command, Exit, Invocation, Io, child};

const FLAGS: &[Flag] = &[
    Flag::new("child-exit-code", Kind::Bool, "Exit with 2 if the program fails; otherwise its failure is ignored."),
    Flag::new("n", Kind::Int, "Maximum number of holders; more than 1 makes a semaphore.").or("1"),
    Flag::new(
        "monitor-retry",
        Kind::Int,
        "How many times in a row, a second apart, an error while looking at the held lock is put up with before it \
         counts as lost.",
    )
    .or("3"),
    Flag::new("name", Kind::Text, "Name of the session; otherwise one made of the program and the prefix."),
    Flag::new("pass-stdin", Kind::Bool, "Let the program read our stdin."),
    Flag::new("shell", Kind::Bool, "Run the program through a shell, the one that SHELL names or /bin/sh.").or("true"),
    Flag::new(
        "timeout",
        Kind::Duration,
        "Give up if the lock is not acquired within this time, such as 10s; 0 is never.",
    ),
    Flag::new("verbose", Kind::Bool, "Print progress messages."),
    Flag::new("try", Kind::Duration, "Former name of -timeout."),
    Flag::new("bound-to", Kind::Uint, "For our own use: become the program, and end with this process.").hidden(),
];

/// How long the program may take to end by itself before it is killed.
const GRACE: Duration = Duration::from_secs(5);

pub(crate) const COMMANDS: &[Command] = &[Command {
    path: "lock",
    synopsis: "Runs a program while it has a lock",
    shape: "[options] prefix child...",
    about: "Acquires a lock, or with -n above 1 a place in a semaphore, under a key prefix and runs a\nprogram while \
            holding it. If the lock is lost, the program is told to terminate and killed\nfive seconds later. Writing \
            under the prefix must be allowed.",
    flags: &[FLAGS, CLIENT, SERVER],
    run: Some(run),
}];

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let parsed = &invocation.parsed;
    if let Some(parent) = parsed.given("bound-to") {
        return Err(child::become_bound(parent.parse().unwrap_or(0), &parsed.arguments).into());
    }
    let limit = parsed.int("n");
    if limit <= 0 {
        return Err("Lock holder limit must be positive".into());
    }
    let [_, words @ ..] = parsed.arguments.as_slice() else {
        return Err("Key prefix and child command must be specified".into());
    };
    if words.is_empty() {
        return Err("Key prefix and child command must be specified".into());
    }
    let prefix = invocation.octets(0);
    let prefix = Key::from(prefix.strip_prefix(b"/").unwrap_or(prefix));
    let span = parsed.given_last(&["timeout", "try"]).and_then(|text| GoDuration::parse(text).ok()).unwrap_or_default();
    if span.nanos() < 0 {
        return Err("Timeout must be positive".into());
    }
    let monitor_retries =
        u32::try_from(parsed.int("monitor-retry")).map_err(|_| "Number for 'monitor-retry' must be >= 0")?;
    let terms = LockOptions { timeout: Some(span.to_std()).filter(|span| !span.is_zero()), monitor_retries };
    let name = match parsed.text("name") {
        "" => format!("Consul lock for '{}' at '{prefix}'", words.join(" ")),
        name => name.to_owned(),
    };
    let locked = LockedProgram {
        words: words.to_vec(),
        shell: parsed.bool("shell"),
        pass_stdin: parsed.bool("pass-stdin"),
        verbose: parsed.bool("verbose"),
        tells_failure: parsed.bool("child-exit-code"),
        itself: invocation.program.itself,
    };
    invocation.ask(Request::get("/v1/agent/self"), "Error querying Consul agent")?;

    // Both use the same key, so that a lock and a semaphore at one prefix notice each other.
    let lock = if limit == 1 {
        let key = joined(&prefix, KEY);
        locked.tell(invocation.io, format_args!("Setting up lock at path: {key}"));
        Lock::Mutex(Mutex { key, terms })
    } else {
        locked.tell(invocation.io, format_args!("Setting up semaphore (limit {limit}) at prefix: {prefix}"));
        if prefix.is_empty() {
            return Err("Lock setup failed: missing prefix".into());
        }
        Lock::Semaphore(Semaphore { prefix, limit, terms })
    };
    invocation.block_on_with_io(async |client, io| hold(&lock, &name, &locked, &client, io).await)?
}

/// What to run, and how.
struct LockedProgram {
    words: Vec<String>,
    shell: bool,
    pass_stdin: bool,
    verbose: bool,
    tells_failure: bool,
    itself: Option<&'static str>,
}

impl LockedProgram {
    fn tell(&self, io: &mut Io, line: impl std::fmt::Display) {
        if self.verbose {
            io.say(line);
        }
    }

    fn start(&self, io: &mut Io) -> Result<Child, String> {
        self.tell(io, "Starting handler");
        let mut command = child::command(&self.words, self.shell, &io.environment)
            .map_err(|error| format!("Error executing handler: {error}"))?;
        if let Some(bound) = self.itself.and_then(|itself| child::bound(&command, itself)) {
            command = bound;
        }
        command.env("CONSUL_LOCK_HELD", "true");
        if self.pass_stdin {
            self.tell(io, "Stdin passed to handler process");
        } else {
            command.stdin(Stdio::null());
        }
        Child::dependent(command)
            .map_err(|error| format!("Error starting handler: {}", child::start_refusal(&self.words, &error)))
    }
}

async fn hold(lock: &Lock, name: &str, locked: &LockedProgram, client: &Client, io: &mut Io) -> Exit {
    // One listener for the whole time: a signal between two steps must not get lost.
    let mut interrupted = signals::ended_by();
    locked.tell(io, "Attempting lock acquisition");
    let session = match Session::create(client, name, lock.deletes()).await {
        Ok(session) => session,
        Err(trouble) => return Err(format!("Lock acquisition failed: {trouble}").into()),
    };
    let acquired = tokio::select! {
        acquired = lock.acquire(client, &session.id) => acquired,
        _ = &mut interrupted => {
            // We may hold the lock by now. Releasing it spares other contenders the lock-delay.
            let _ = lock.release(client, &session.id).await;
            Ok(false)
        }
    };
    let outcome = match acquired {
        Ok(true) => {
            let code = work(lock, &session, locked, client, &mut interrupted, io).await;
            lock.release(client, &session.id)
                .await
                .map(|()| code)
                .map_err(|trouble| format!("Lock release failed: {trouble}"))
        }
        Ok(false) => Err("Shutdown triggered or timeout during lock acquisition".to_owned()),
        Err(trouble) => Err(format!("Lock acquisition failed: {trouble}")),
    };
    session.end().await;
    let code = outcome?;
    match lock.clean_up(client).await {
        Ok(true) => locked.tell(io, "Cleanup succeeded"),
        Ok(false) => locked.tell(io, "Cleanup aborted, lock in use"),
        Err(trouble) => return Err(format!("Lock cleanup failed: {trouble}").into()),
    }
    Ok(if locked.tells_failure { code } else { 0 })
}

/// Runs the program while the lock is held. Returns 2 if the program failed, otherwise 0.
async fn work(
    lock: &Lock,
    session: &Session,
    locked: &LockedProgram,
    client: &Client,
    interrupted: &mut (impl Future<Output = Option<Signal>> + Unpin),
    io: &mut Io,
) -> i32 {
    let mut program = match locked.start(io) {
        Ok(program) => program,
        Err(complaint) => {
            io.complain(complaint);
            locked.tell(io, "Child terminated, releasing lock");
            return 2;
        }
    };
    let signal = tokio::select! {
        ended = program.wait() => {
            let failed = tell_ending(ended, io);
            locked.tell(io, "Child terminated, releasing lock");
            return if failed { 2 } else { 0 };
        }
        () = lock.lost(client, session) => {
            locked.tell(io, "Lock lost, killing child");
            None
        }
        signal = interrupted => {
            locked.tell(io, "Shutdown triggered, killing child");
            signal
        }
    };
    if let Err(complaint) = stop(&mut program, signal, locked, io).await {
        io.complain(complaint);
    }
    0
}

/// Prints an error if the program failed, and returns whether it did.
fn tell_ending(ended: std::io::Result<std::process::ExitStatus>, io: &mut Io) -> bool {
    let ending = match ended {
        Ok(status) => programs::ending(status),
        Err(error) => Some(go::reason(&error)),
    };
    if let Some(ending) = &ending {
        io.complain(format_args!("Error running handler: {ending}"));
    }
    ending.is_some()
}

async fn stop(program: &mut Child, signal: Option<Signal>, locked: &LockedProgram, io: &mut Io) -> Result<(), String> {
    let Some(pid) = program.id() else { return Ok(()) };
    let failed = |what: &str, error: std::io::Error| format!("Failed to {what} {pid}: {}", go::reason(&error));
    // Compat: an interrupt or a request to terminate is forwarded to the program first.
    if let Some(signal) = signal {
        programs::forward(pid, signal).map_err(|error| failed("terminate", error))?;
    }
    locked.tell(io, format_args!("Terminating child pid {pid}"));
    program.terminate().map_err(|error| failed("terminate", error))?;
    if let Ok(ended) = timeout(GRACE, program.wait()).await {
        tell_ending(ended, io);
        locked.tell(io, "Child terminated");
        return Ok(());
    }
    locked.tell(io, "Child did not exit after grace period of 5s");
    locked.tell(io, format_args!("Killing child pid {pid}"));
    program.kill().map_err(|error| failed("kill", error))?;
    let ended = program.wait().await;
    tell_ending(ended, io);
    Ok(())
}
