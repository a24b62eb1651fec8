//! The agent as process 1 of a container, as Consul's Helm chart starts it.
//!
//! Process 1 inherits the orphans of script checks, and must reap them. The agent cannot do that next to waiting for
//! its own children. So process 1 only runs the agent as its child, forwards signals, and reaps.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// A shell reports a process that a signal has ended as this plus the signal's number.
pub(super) const SIGNALED: i32 = 128;

/// Returns the agent's exit code, or `None` at once unless this is process 1.
#[must_use]
pub fn supervise_as_init() -> Option<io::Result<u8>> {
    (std::process::id() == 1).then(supervise)
}

fn supervise() -> io::Result<u8> {
    let mut arguments = std::env::args_os();
    // In a group of its own, the agent does not get a terminal's Ctrl-C a second time.
    let mut command = Command::new(std::env::current_exe()?);
    let child = command.arg0(arguments.next().unwrap_or_default()).args(arguments).process_group(0).spawn()?;
    let (agent, signals) = (Pid::from_raw(child.id().cast_signed()), SigSet::all());
    signals.thread_block()?;
    loop {
        if let Some(code) = reap(agent)? {
            return Ok(u8::try_from(code).unwrap_or(u8::MAX));
        }
        match signals.wait() {
            // An error is a signal without a name.
            Ok(Signal::SIGCHLD) | Err(_) => {}
            Ok(signal) => kill(agent, signal)?,
        }
    }
}

/// Reaps all processes that have ended. Returns the agent's exit code if it is one of them.
fn reap(agent: Pid) -> io::Result<Option<i32>> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG))? {
            WaitStatus::StillAlive => return Ok(None),
            WaitStatus::Exited(ended, code) if ended == agent => return Ok(Some(code)),
            WaitStatus::Signaled(ended, signal, _) if ended == agent => return Ok(Some(SIGNALED + signal as i32)),
            _ => {}
        }
    }
}
