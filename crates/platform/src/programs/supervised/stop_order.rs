//! In which order the processes of a group get the signal to stop.
//!
//! A server stops its own workers, and its last requests may need its helpers. So a process gets the signal only once the
//! program and its own parent have ended. The exception is the command that a shell waits for: a shell runs its traps
//! only after that command, and bash ignores SIGQUIT.
//!
//! Invariants: no process is due twice.

use std::collections::BTreeMap;
use std::time::Duration;

use nix::unistd::Pid;

use super::processes::Process;

/// How long a shell has to react to its signal.
const SHELL_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct StopOrder {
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
    /// Records that a process gets the signal.
    pub(super) fn note(&mut self, now: Duration, id: Pid, members: &[Process]) {
        self.signalled.insert(id, Signalled { at: now, children: children(id, members).collect() });
    }

    /// The members that get the signal now.
    pub(super) fn take_due(&mut self, now: Duration, progress: Progress, members: &[Process]) -> Vec<Process> {
        let is_due = |member: &Process| match running(members).find(|parent| parent.id == member.parent) {
            Some(parent) => !progress.have_ports_closed && self.is_waiting_shell(now, parent, members),
            None => progress.has_program_ended,
        };
        let waiting = running(members).filter(|member| !self.signalled.contains_key(&member.id));
        let due: Vec<Process> = waiting.copied().filter(is_due).collect();

        for member in &due {
            self.note(now, member.id, members);
        }
        due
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

    use super::{Process, Progress, StopOrder};

    const PROGRAM: i32 = 10;

    fn process(id: i32, parent: i32) -> Process {
        let parent = Pid::from_raw(parent);
        Process { id: Pid::from_raw(id), parent, is_zombie: false, is_shell: false, ignored_signals: 0 }
    }

    fn shell(id: i32, parent: i32) -> Process {
        Process { is_shell: true, ..process(id, parent) }
    }

    fn after_signal(members: &[Process]) -> StopOrder {
        let mut order = StopOrder::default();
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
