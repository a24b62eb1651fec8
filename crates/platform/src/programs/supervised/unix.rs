//! A supervised program on Linux and macOS.
//!
//! Invariants: it reaps every child of this process, so this process must not wait for any other child. On Linux, the
//! program's orphans become such children, as they do in a container's first process.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgid};
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

use super::Event;
use super::processes::{self, Process};
use super::stop_order::{Progress, StopOrder};
use crate::signals::StopSignal;

/// Only the end of a child causes a signal. The other processes of the group are polled.
const GROUP_POLL: Duration = Duration::from_millis(100);
/// Linux has no more process IDs.
const CHILDREN_MAX: usize = 1 << 22;

#[derive(Debug)]
pub struct Supervised {
    program: Pid,
    group: Pid,
    origin: Origin,
    status: Option<ExitStatus>,
    /// The children that this process had before. A shell that executes it may leave some.
    strangers: Vec<Pid>,
    child_signals: unix::Signal,
}

#[derive(Debug)]
enum Origin {
    Started(Child),
    Orphan,
    /// It is no child, so its end causes no signal, and its exit code is unknown.
    Outside,
}

impl Supervised {
    /// Starts a program in a process group of its own, which Ctrl-C does not reach. Call it on a runtime.
    pub fn start(mut command: Command) -> io::Result<Supervised> {
        // If the kernel does not support this, orphans go to process 1.
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_child_subreaper(true);

        let child_signals = unix::signal(SignalKind::child())?;
        let strangers = processes::children();
        let child = command.process_group(0).as_std_mut().spawn()?;

        let program = Pid::from_raw(child.id().cast_signed());
        Ok(Supervised {
            program,
            group: program,
            origin: Origin::Started(child),
            status: None,
            strangers,
            child_signals,
        })
    }

    /// Reaps orphans while it waits. It can be cancelled.
    pub async fn next_event(&mut self) -> io::Result<Event> {
        loop {
            if let Some(event) = self.reap()? {
                return Ok(event);
            }

            if matches!(self.origin, Origin::Outside) {
                sleep(GROUP_POLL).await;
            } else {
                self.child_signals.recv().await;
            }
        }
    }

    /// The processes that the program has left behind. Only Linux knows them.
    #[must_use]
    pub fn orphans(&self) -> Vec<u32> {
        self.adopted().map(|id| id.as_raw().cast_unsigned()).collect()
    }

    /// Call it when the program has ended. If a successor listens on one of these TCP ports, it counts as the program
    /// from now on. That is an orphan, or a process that was told the program's ID, as with `haproxy -sf`. Returns its ID.
    pub fn follow_listener(&mut self, ports: &[u16]) -> Option<u32> {
        let has_failed = !matches!(self.origin, Origin::Outside) && !self.status?.success();
        if has_failed {
            return None;
        }

        let orphans = self.adopted().map(|id| (id, Origin::Orphan));
        let others = processes::naming(self.program).map(|id| (id, Origin::Outside));
        let (successor, origin) = orphans.chain(others).find(|(id, _)| processes::listens(*id, ports))?;

        // The group of a process from outside is ours to stop only if that process leads it.
        self.group = if matches!(origin, Origin::Outside) { successor } else { getpgid(Some(successor)).ok()? };
        self.program = successor;
        self.origin = origin;
        self.status = None;
        Some(successor.as_raw().cast_unsigned())
    }

    /// Signals the program, and then the rest of its group in the `StopOrder`. Returns when all have ended, so the
    /// caller sets the time limit. `ports` are the TCP ports of the program.
    pub async fn stop(&mut self, signal: StopSignal, ports: &[u16]) -> io::Result<ExitStatus> {
        let signal = signal.raw();
        let begin = Instant::now();
        let had_open_port = processes::is_any_open(ports);
        let at_begin = processes::group(self.group).unwrap_or_default();
        let mut order = StopOrder::new(signal, &at_begin, |id| processes::listens(id, ports));
        let mut is_group_signalled = false;

        self.reap()?;
        if self.status.is_none() {
            order.note(Duration::ZERO, self.program, &at_begin);
            send(self.program, signal);
        }

        loop {
            self.reap()?;
            let members = processes::group(self.group);
            if let Some(status) = self.status.filter(|_| self.has_group_ended(members.as_deref())) {
                return Ok(if matches!(self.origin, Origin::Outside) { exited_with(0) } else { status });
            }

            if let Some(members) = members {
                let progress = Progress {
                    has_program_ended: self.status.is_some(),
                    have_ports_closed: had_open_port && !processes::is_any_open(ports),
                };
                for member in order.take_due(begin.elapsed(), progress, &members) {
                    // A shell starts its background jobs with SIGINT and SIGQUIT ignored.
                    let is_deaf = member.ignores(signal) && !member.is_shell;
                    send(member.id, if is_deaf { Signal::SIGTERM } else { signal });
                }
            } else if self.status.is_some() && !is_group_signalled {
                is_group_signalled = true;
                let _ = killpg(self.group, signal);
            }
            let _ = timeout(GROUP_POLL, self.child_signals.recv()).await;
        }
    }

    /// Kills the program and its group, and waits for the program.
    pub async fn kill(&mut self) -> io::Result<ExitStatus> {
        // Signals fail only if the processes have just ended.
        let _ = killpg(self.group, Signal::SIGKILL);
        if self.status.is_none() {
            let _ = kill(self.program, Signal::SIGKILL);
        }

        loop {
            if let Event::Ended(status) = self.next_event().await? {
                return Ok(status);
            }
        }
    }

    fn adopted(&self) -> impl Iterator<Item = Pid> {
        processes::children().into_iter().filter(|id| !self.strangers.contains(id))
    }

    /// A zombie whose parent is outside of the group may never be reaped.
    fn has_group_ended(&self, members: Option<&[Process]>) -> bool {
        let has_only_zombies = members.is_some_and(|all| !all.is_empty() && all.iter().all(|one| one.is_zombie));
        has_only_zombies || killpg(self.group, None).is_err()
    }

    /// Reaps the children that have ended. Returns the latest event of the program.
    fn reap(&mut self) -> io::Result<Option<Event>> {
        if self.status.is_none() {
            self.status = match &mut self.origin {
                // `waitpid` of `nix` loses the status after a real-time signal, so the standard library asks first.
                Origin::Started(child) => child.try_wait()?,
                Origin::Orphan => None,
                Origin::Outside => (!processes::is_running(self.program)).then(|| exited_with(1)),
            };
        }

        let flags = WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED | WaitPidFlag::WCONTINUED;
        let mut event = None;
        for _ in 0..CHILDREN_MAX {
            match waitpid(None, Some(flags)) {
                Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => break,
                Ok(change) if change.pid() != Some(self.program) => {}
                Ok(WaitStatus::Exited(_, code)) => self.status = Some(exited_with(code)),
                Ok(WaitStatus::Signaled(_, signal, _)) => self.status = Some(ExitStatus::from_raw(signal as i32)),
                Ok(WaitStatus::Stopped(_, Signal::SIGTTIN | Signal::SIGTTOU)) => event = Some(Event::WantsTerminal),
                Ok(WaitStatus::Continued(_)) => event = Some(Event::Continued),
                Err(Errno::EINVAL) if self.status.is_none() && kill(self.program, None) == Err(Errno::ESRCH) => {
                    self.status = Some(exited_with(1));
                }
                Ok(_) | Err(Errno::EINVAL | Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(self.status.map(Event::Ended).or(event))
    }
}

fn exited_with(code: i32) -> ExitStatus {
    ExitStatus::from_raw(code << 8)
}

/// A suspended process handles a signal only after SIGCONT. Signals fail only if the process has just ended.
fn send(process: Pid, signal: Signal) {
    let _ = kill(process, signal);
    let _ = kill(process, Signal::SIGCONT);
}
