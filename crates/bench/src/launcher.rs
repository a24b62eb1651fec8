//! Starts every agent process of the benchmarks. An agent that panics or ends by itself fails the benchmark.
//!
//! Not here: the shell of `conformance::leash`. It would add to the measured time of a start.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::NamedTempFile;

const PANIC: &str = "panicked at";

/// An agent, or a member of `etcd`. It is killed and checked when this is dropped, so drop it before its directory.
pub(crate) struct Process {
    child: Child,
    /// Its standard error. An agent survives the panic of a task, so only this file shows it.
    errors: NamedTempFile,
    /// The signals that it got while it was running.
    signals: Vec<Signal>,
}

impl Process {
    pub(crate) fn launch(command: &mut Command) -> Result<Self> {
        let errors = NamedTempFile::new()?;
        let child = command.stdout(Stdio::null()).stderr(errors.reopen()?).spawn()?;

        Ok(Process { child, errors, signals: Vec::new() })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Does nothing if the process has ended, so a late signal excuses no exit.
    pub(crate) fn signal(&mut self, signal: Signal) -> Result<()> {
        if self.child.try_wait()?.is_none() {
            kill(Pid::from_raw(self.id().try_into()?), signal)?;
            self.signals.push(signal);
        }
        Ok(())
    }

    /// Returns at once, so that the caller can time what follows.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.signal(Signal::SIGKILL)
    }

    /// Kills the process and waits for it. Fails if it has panicked or ended by itself.
    pub(crate) fn end(&mut self) -> Result<()> {
        self.kill()?;
        let status = self.child.wait()?;

        let errors = std::fs::read(self.errors.path())?;
        let errors = String::from_utf8_lossy(&errors);
        ensure!(!errors.contains(PANIC), "a process has panicked; it said:\n{errors}");

        let was_killed = self.signals.contains(&Signal::SIGKILL) && status.signal() == Some(Signal::SIGKILL as i32);
        let was_asked = was_killed || self.signals.contains(&Signal::SIGTERM);
        ensure!(was_asked, "a process has ended by itself ({status}); it said:\n{errors}");
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let Err(fault) = self.end() else { return };
        eprintln!("{fault}");

        // `panic!` may load symbols for a backtrace, while the tests of `bodies` measure this process's memory.
        if !std::thread::panicking() {
            std::panic::resume_unwind(Box::new(fault.to_string()));
        }
    }
}

#[cfg(test)]
mod tests {
    use conformance::eventually;

    use super::{Command, Process, Signal};

    fn launch(script: &str) -> Process {
        Process::launch(Command::new("sh").args(["-c", script])).unwrap()
    }

    #[test]
    fn the_benchmark_may_end_a_process() {
        drop(launch("exec sleep 600"));

        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            let mut process = launch("exec sleep 600");
            process.signal(signal).unwrap();
            process.child.wait().unwrap();
        }
    }

    #[test]
    #[should_panic(expected = "has panicked")]
    fn a_panic_fails_the_benchmark_although_the_process_runs_on() {
        let process = launch("echo 'thread panicked at a.rs' >&2; exec sleep 600");

        eventually("it has written", || process.errors.as_file().metadata().ok().filter(|file| file.len() > 0));
    }

    #[test]
    #[should_panic(expected = "has ended by itself")]
    fn an_exit_fails_the_benchmark_although_a_signal_follows() {
        let mut process = launch("exit 0");
        process.child.wait().unwrap();

        process.signal(Signal::SIGTERM).unwrap();
    }

    #[test]
    #[should_panic(expected = "has ended by itself")]
    fn a_kill_from_elsewhere_fails_the_benchmark() {
        launch("kill -9 $$").child.wait().unwrap();
    }
}
