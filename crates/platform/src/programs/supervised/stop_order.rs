//! In which order the processes of a group get the signal to stop.
//!
//! A server stops its own workers, and its last requests may need its helpers. So a process gets the signal only once the
//! program and its own parent have ended. The exception is the command that a shell waits for: a shell runs its traps
//! only after that command, and bash ignores SIGQUIT. The processes beside a server, such as `tee` in its pipeline, wait for
//! its end too.
//!
//! Invariants: no process is due twice.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::Pid;

use super::processes::Process;

/// How long a shell has to react to its signal.
const SHELL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct StopOrder {
    signal: Signal,
    /// The processes that listened on a port of the service, and their ancestors.
    servers: BTreeSet<Pid>,
    /// The processes that had a handler for the signal. A shell does not count, because `exec` also removes it.
    catchers: BTreeSet<Pid>,
    /// A trap may pass the signal on. Its effect shows only after a moment.
    has_trap: bool,
    signalled: BTreeMap<Pid, Signalled>,
}

#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub has_program_ended: bool,
    /// The server has got the signal then. A second one might end it at once.
    pub have_ports_closed: bool,
}

struct Signalled {
    at: Duration,
    /// Its children at that time.
    children: Vec<Pid>,
}

impl StopOrder {
    /// `members` is the group before the first signal.
    pub(super) fn new(signal: Signal, members: &[Process], listens: impl Fn(Pid) -> bool) -> StopOrder {
        let parent = |child: &&Process| members.iter().find(|member| member.id == child.parent);
        let listeners = members.iter().filter(|member| listens(member.id));
        let servers = listeners.flat_map(|listener| successors(Some(listener), parent).take(members.len()));
        let catchers = || members.iter().filter(|member| member.catches(signal));

        StopOrder {
            signal,
            servers: servers.map(|member| member.id).collect(),
            catchers: catchers().filter(|member| !member.is_shell).map(|member| member.id).collect(),
            has_trap: catchers().any(|member| member.is_shell),
            signalled: BTreeMap::new(),
        }
    }

    /// Records that a process gets the signal.
    pub(super) fn note(&mut self, now: Duration, id: Pid, members: &[Process]) {
        self.signalled.insert(id, Signalled { at: now, children: children(id, members).collect() });
    }

    /// The members that get the signal now.
    pub(super) fn take_due(&mut self, now: Duration, progress: Progress, members: &[Process]) -> Vec<Process> {
        let is_due = |member: &Process| match running(members).find(|parent| parent.id == member.parent) {
            Some(parent) => !progress.have_ports_closed && self.is_waiting_shell(now, parent, members),
            None => progress.has_program_ended && (!self.has_trap || now >= SHELL_TIMEOUT),
        };
        let is_server = |member: &Process| self.servers.contains(&member.id);
        let is_serving = running(members).any(|member| is_server(member) && !member.is_shell);

        let waiting =
            running(members).filter(|member| !self.has_got_signal(member) && (!is_serving || is_server(member)));
        let due: Vec<Process> = waiting.copied().filter(is_due).collect();

        for member in &due {
            self.note(now, member.id, members);
        }
        due
    }

    /// Many servers remove their handler at the first signal, so that a second one ends them at once.
    fn has_got_signal(&self, member: &Process) -> bool {
        let has_removed_handler = self.catchers.contains(&member.id) && !member.catches(self.signal);
        has_removed_handler || self.signalled.contains_key(&member.id)
    }

    /// A new child shows that the shell runs a trap.
    fn is_waiting_shell(&self, now: Duration, process: &Process, members: &[Process]) -> bool {
        let Some(signalled) = self.signalled.get(&process.id).filter(|_| process.is_shell) else { return false };
        now >= signalled.at + SHELL_TIMEOUT && children(process.id, members).all(|id| signalled.children.contains(&id))
    }
}

fn running(members: &[Process]) -> impl Iterator<Item = &Process> {
    members.iter().filter(|member| !member.is_zombie)
}

fn children(parent: Pid, members: &[Process]) -> impl Iterator<Item = Pid> {
    running(members).filter(move |member| member.parent == parent).map(|member| member.id)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use nix::unistd::Pid;

    use super::{Process, Progress, Signal, StopOrder};

    const PROGRAM: i32 = 10;

    fn process(id: i32, parent: i32) -> Process {
        let parent = Pid::from_raw(parent);
        Process {
            id: Pid::from_raw(id),
            parent,
            is_zombie: false,
            is_shell: false,
            ignored_signals: 0,
            caught_signals: 0,
        }
    }

    fn shell(id: i32, parent: i32) -> Process {
        Process { is_shell: true, ..process(id, parent) }
    }

    fn after_signal(members: &[Process]) -> StopOrder {
        let mut order = StopOrder::new(Signal::SIGTERM, members, |_| false);
        order.note(Duration::ZERO, Pid::from_raw(PROGRAM), members);
        order
    }

    fn due(order: &mut StopOrder, second: u64, members: &[Process]) -> Vec<i32> {
        let has_program_ended = members.iter().all(|member| member.id.as_raw() != PROGRAM);
        let progress = Progress { has_program_ended, have_ports_closed: false };
        let due = order.take_due(Duration::from_secs(second), progress, members);
        due.iter().map(|member| member.id.as_raw()).collect()
    }

    #[test]
    fn a_process_is_due_once_the_program_and_its_parent_have_ended() {
        let all = [process(PROGRAM, 1), process(11, PROGRAM), process(12, 11), process(13, 1)];
        let mut order = after_signal(&all);

        assert_eq!(due(&mut order, 5, &all), [0; 0]);
        assert_eq!(due(&mut order, 6, &[process(11, 1), process(12, 11), process(13, 1)]), [11, 13]);
        assert_eq!(due(&mut order, 9, &[process(11, 1), process(12, 11)]), [0; 0]);
        assert_eq!(due(&mut order, 9, &[process(12, 1)]), [12]);
    }

    #[test]
    fn the_command_of_a_shell_is_due_unless_a_trap_runs() {
        let waiting = [shell(PROGRAM, 1), process(11, PROGRAM), process(12, 11)];
        let in_trap = [shell(PROGRAM, 1), process(11, PROGRAM), process(20, PROGRAM)];
        let mut order = after_signal(&waiting);

        assert_eq!(due(&mut order, 0, &waiting), [0; 0]);
        assert_eq!(due(&mut order, 1, &in_trap), [0; 0]);
        assert_eq!(due(&mut order, 1, &waiting), [11]);
        assert_eq!(due(&mut order, 5, &waiting), [0; 0]);
    }

    #[test]
    fn a_server_that_has_closed_its_ports_gets_no_second_signal() {
        let members = [shell(PROGRAM, 1), process(11, PROGRAM)];
        let progress = Progress { has_program_ended: false, have_ports_closed: true };

        assert!(after_signal(&members).take_due(Duration::from_secs(5), progress, &members).is_empty());
    }
}
