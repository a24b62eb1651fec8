//! Child processes of `lock` and `watch`, and the signals that end them.
//!
//! Invariants: a child inherits our streams unless the caller changes them; errors and exit statuses are worded as in
//! Go.
//! Not here: when to start or kill one.

use std::future::poll_fn;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::ExitStatus;
use std::task::Poll;

use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getppid};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use crate::Environment;

/// The command to run. With `shell`, the words are joined and passed to a shell; otherwise they are a program and its
/// arguments.
pub fn command(words: &[String], shell: bool, environment: &Environment) -> Result<Command, String> {
    command_with(|program| Command::new(program), words, shell, environment)
}

/// Like [`command`], for a caller that starts programs in its own way.
pub fn command_with(
    new: fn(&str) -> Command,
    words: &[String],
    shell: bool,
    environment: &Environment,
) -> Result<Command, String> {
    if shell {
        let chosen = environment.get("SHELL").map(String::as_str).filter(|shell| !shell.is_empty());
        let mut command = new(chosen.unwrap_or("/bin/sh"));
        command.arg("-c").arg(words.join(" "));
        return Ok(command);
    }
    let (program, arguments) = words.split_first().ok_or("need an executable to run")?;
    let mut command = new(program);
    command.args(arguments);
    Ok(command)
}

/// The arguments that make this binary execute another program: see [`become_bound`].
pub const BOUND: [&str; 2] = ["lock", "-bound-to"];

/// Wraps a command so that its process gets SIGTERM when this one ends, even by `kill -9` or for lack of memory. Only
/// the new process itself can ask the kernel for that signal. So it starts as this binary (`itself`) and then executes
/// the program. `None` if the program does not exist: starting it directly gives the right error.
pub fn bound(command: &Command, itself: &str) -> Option<Command> {
    let command = command.as_std();
    let program = command.get_program();
    let exists = if program.as_encoded_bytes().contains(&b'/') {
        Path::new(program).exists()
    } else {
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).any(|folder| folder.join(program).exists())
    };
    let mut bound = Command::new(itself);
    bound.args(BOUND).arg(std::process::id().to_string()).arg("--").arg(program).args(command.get_args());
    exists.then_some(bound)
}

/// Replaces this process with another program, which gets SIGTERM when `parent` ends. Returns only if that fails, with
/// the reason.
pub fn become_bound(parent: u64, words: &[String]) -> String {
    // If the kernel does not support this, the program runs without it.
    let _ = prctl::set_pdeathsig(Signal::SIGTERM);
    if u64::try_from(getppid().as_raw()) != Ok(parent) {
        return "the process that started this one has ended".to_owned();
    }
    let Some((program, arguments)) = words.split_first() else { return "need an executable to run".to_owned() };
    let error = std::process::Command::new(program).args(arguments).exec();
    format!("Error starting handler: {}", start_refusal(words, &error))
}

/// Why a program could not be started.
pub fn start_refusal(words: &[String], error: &std::io::Error) -> String {
    let program = words.first().map(String::as_str).unwrap_or_default();
    if program.contains('/') {
        format!("fork/exec {program}: {}", go::reason(error))
    } else if error.kind() == std::io::ErrorKind::NotFound {
        format!("exec: {}: executable file not found in $PATH", go::quote(program))
    } else {
        format!("exec: {}: {}", go::quote(program), go::reason(error))
    }
}

/// The error text if a child failed.
pub fn ending(status: ExitStatus) -> Option<String> {
    if status.success() {
        return None;
    }
    let text = match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(number)) => {
            let core = if status.core_dumped() { " (core dumped)" } else { "" };
            format!("signal: {}{core}", signal_name(number))
        }
        (None, None) => "exit status unknown".to_owned(),
    };
    Some(text)
}

fn signal_name(number: i32) -> String {
    let name = match Signal::try_from(number) {
        Ok(Signal::SIGHUP) => "hangup",
        Ok(Signal::SIGINT) => "interrupt",
        Ok(Signal::SIGQUIT) => "quit",
        Ok(Signal::SIGILL) => "illegal instruction",
        Ok(Signal::SIGTRAP) => "trace/breakpoint trap",
        Ok(Signal::SIGABRT) => "aborted",
        Ok(Signal::SIGBUS) => "bus error",
        Ok(Signal::SIGFPE) => "floating point exception",
        Ok(Signal::SIGKILL) => "killed",
        Ok(Signal::SIGUSR1) => "user defined signal 1",
        Ok(Signal::SIGSEGV) => "segmentation fault",
        Ok(Signal::SIGUSR2) => "user defined signal 2",
        Ok(Signal::SIGPIPE) => "broken pipe",
        Ok(Signal::SIGALRM) => "alarm clock",
        Ok(Signal::SIGTERM) => "terminated",
        _ => return format!("signal {number}"),
    };
    name.to_owned()
}

/// Sends a signal to a child that has not been waited for.
pub fn send(pid: u32, what: Signal) -> Result<(), String> {
    let pid = i32::try_from(pid).map_err(|_| "os: process already finished".to_owned())?;
    kill(Pid::from_raw(pid), what).map_err(|error| go::reason(&error.into()))
}

/// Waits for SIGINT or SIGTERM, and returns the one that was received.
///
/// The handlers are installed by the first poll; until then, the signals have their usual effect.
pub async fn interrupted_by() -> Signal {
    let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    let (Ok(mut interrupt), Ok(mut terminate)) = (interrupt, terminate) else {
        // Without handlers the signals end the process by themselves.
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => Signal::SIGINT,
        _ = terminate.recv() => Signal::SIGTERM,
    }
}

pub async fn interrupted() {
    interrupted_by().await;
}

/// Signals that do not end a process by default: child status, job control, urgent data, terminal size.
const HARMLESS: &[Signal] = &[
    Signal::SIGCHLD,
    Signal::SIGCONT,
    Signal::SIGSTOP,
    Signal::SIGTSTP,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
    Signal::SIGURG,
    Signal::SIGWINCH,
];

/// SIGKILL, which cannot be caught, and signals for faults after which a process cannot continue.
const FATAL: &[Signal] = &[Signal::SIGILL, Signal::SIGFPE, Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGKILL];

/// The highest signal number. The real-time signals above the named ones end a process, too.
const SIGNAL_MAX: i32 = 64;

/// Waits for any signal that would end this process, and returns it. SIGINT and SIGTERM always count, others only if
/// they were not ignored when this process started (`nohup`).
///
/// The handlers are installed at once: from now on, none of these signals ends the process by itself. Call it on a
/// runtime.
pub fn ended_by() -> impl Future<Output = Signal> {
    let ignored = ignored();
    let numbers = (1..=SIGNAL_MAX).filter(|number| match Signal::try_from(*number) {
        Ok(Signal::SIGINT | Signal::SIGTERM) => true,
        Ok(named) if HARMLESS.contains(&named) || FATAL.contains(&named) => false,
        _ => ignored >> (number - 1) & 1 == 0,
    });
    // The C library reserves some numbers, for which no handler can be installed.
    let mut listeners: Vec<_> =
        numbers.filter_map(|number| Some((number, signal(SignalKind::from_raw(number)).ok()?))).collect();
    poll_fn(move |context| {
        let mut came = listeners.iter_mut().filter_map(|(number, listener)| {
            listener.poll_recv(context).is_ready().then(|| Signal::try_from(*number).unwrap_or(Signal::SIGTERM))
        });
        came.next().map_or(Poll::Pending, Poll::Ready)
    })
}

/// The ignored signals as a bit mask, read from the kernel; 0 if that fails.
fn ignored() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}
