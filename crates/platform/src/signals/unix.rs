//! Signals on Linux and macOS.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use nix::sys::signal::Signal as Raw;
use tokio::signal::unix::{self, SignalKind};

use super::{Signal, StopSignal};

/// Signals that do not end a process by default: child status, job control, urgent data, terminal size.
const HARMLESS: &[Raw] = &[
    Raw::SIGCHLD,
    Raw::SIGCONT,
    Raw::SIGSTOP,
    Raw::SIGTSTP,
    Raw::SIGTTIN,
    Raw::SIGTTOU,
    Raw::SIGURG,
    Raw::SIGWINCH,
    #[cfg(target_os = "macos")]
    Raw::SIGINFO,
    #[cfg(target_os = "macos")]
    Raw::SIGIO,
];

/// SIGKILL, which cannot be caught, and signals for faults after which a process cannot continue.
const FATAL: &[Raw] = &[Raw::SIGILL, Raw::SIGFPE, Raw::SIGSEGV, Raw::SIGBUS, Raw::SIGKILL];

/// The highest signal number. The real-time signals above the named ones end a process, too.
const SIGNAL_MAX: i32 = if cfg!(target_os = "linux") { 64 } else { 31 };

impl Signal {
    pub(crate) fn raw(self) -> Raw {
        match self {
            Signal::Hangup => Raw::SIGHUP,
            Signal::Interrupt => Raw::SIGINT,
            Signal::Terminate => Raw::SIGTERM,
            Signal::Replace => Raw::SIGUSR2,
        }
    }
}

impl StopSignal {
    pub(crate) fn raw(self) -> Raw {
        match self {
            StopSignal::Terminate => Raw::SIGTERM,
            StopSignal::Interrupt => Raw::SIGINT,
            StopSignal::Quit => Raw::SIGQUIT,
            StopSignal::Hangup => Raw::SIGHUP,
            StopSignal::User1 => Raw::SIGUSR1,
            StopSignal::User2 => Raw::SIGUSR2,
            StopSignal::WindowChange => Raw::SIGWINCH,
        }
    }
}

/// Handlers for signals. Once they are installed, these signals no longer end the process.
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Listens for all kinds of [`Signal`].
    pub fn listen() -> io::Result<Self> {
        Signals::of(&[Signal::Hangup, Signal::Interrupt, Signal::Terminate, Signal::Replace])
    }

    fn of(signals: &[Signal]) -> io::Result<Self> {
        let listen = |signal: &Signal| Ok((*signal, unix::signal(SignalKind::from_raw(signal.raw() as i32))?));
        signals.iter().map(listen).collect::<io::Result<_>>().map(Signals)
    }

    pub async fn next(&mut self) -> Signal {
        first_of(&mut self.0).await
    }
}

async fn first_of<T: Copy>(listeners: &mut [(T, unix::Signal)]) -> T {
    poll_fn(|context| {
        let came =
            listeners.iter_mut().find_map(|(name, listener)| listener.poll_recv(context).is_ready().then_some(*name));
        came.map_or(Poll::Pending, Poll::Ready)
    })
    .await
}

/// Waits for an interrupt or a request to terminate. The handlers are installed by the first poll.
pub async fn interrupted_by() -> Signal {
    match Signals::of(&[Signal::Interrupt, Signal::Terminate]) {
        Ok(mut signals) => signals.next().await,
        // Without handlers the signals end the process by themselves.
        Err(_) => std::future::pending().await,
    }
}

/// Waits for any signal that would end this process. Returns it if it is an interrupt or a request to terminate. These
/// two always count, others only if they were not ignored when this process started (`nohup`).
///
/// The handlers are installed at once: from now on, none of these signals ends the process by itself.
pub fn ended_by() -> impl Future<Output = Option<Signal>> + Unpin {
    let ignored = ignored();
    let wanted = (1..=SIGNAL_MAX).filter_map(|number| match Raw::try_from(number) {
        Ok(Raw::SIGINT) => Some((number, Some(Signal::Interrupt))),
        Ok(Raw::SIGTERM) => Some((number, Some(Signal::Terminate))),
        Ok(named) if HARMLESS.contains(&named) || FATAL.contains(&named) => None,
        _ => (ignored >> (number - 1) & 1 == 0).then_some((number, None)),
    });
    // The C library reserves some numbers, for which no handler can be installed.
    let mut listeners: Vec<_> =
        wanted.filter_map(|(number, name)| Some((name, unix::signal(SignalKind::from_raw(number)).ok()?))).collect();
    Box::pin(async move { first_of(&mut listeners).await })
}

/// The ignored signals as a bit mask, read from the kernel; 0 if that fails.
#[cfg(target_os = "linux")]
fn ignored() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

/// The ignored signals as a bit mask. Rust programs ignore SIGPIPE.
#[cfg(target_os = "macos")]
fn ignored() -> u64 {
    let bit = |signal: Raw| 1 << (signal as i32 - 1);
    // Asking macOS needs unsafe code. But a shell inherits an ignored signal, and then survives it.
    let probe = std::process::Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).status();

    bit(Raw::SIGPIPE) | if probe.is_ok_and(|status| status.success()) { bit(Raw::SIGHUP) } else { 0 }
}
