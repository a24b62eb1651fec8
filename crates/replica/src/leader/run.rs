//! Executes the actions of the leader's tasks on a replica.

use std::collections::BTreeMap;

use state::Command;
use state::timeline::{Author, Cause};
use wire::time::GoTime;

use super::{Action, ActionKind, Member, Progress, Report, Settings, Task, TaskContext, Tasks};
use crate::{Error, Moment, OWN, ProposalId, Replica, Turn, codec};

impl Replica {
    /// Configures the leader's tasks, starting with the next turn.
    pub fn set_tasks(&mut self, settings: Settings) {
        self.task_settings = settings;
    }

    /// Updates the list of gossip members.
    pub fn set_members(&mut self, members: Vec<Member>, now: Moment) {
        if self.members != members {
            self.tasks.meet(&self.members, &self.node.store().configuration);
            self.tasks.members_changed(members.len(), now);
            self.members = members;
            self.histories.hurry();
        }
    }

    /// Sets the wall-clock time, which is used for expiration times. Call before each turn.
    pub fn set_wall_clock(&mut self, wall: GoTime, now: Moment) {
        self.wall.read(wall, now);
    }

    /// Whether a new leader has finished its initial tasks. Always true on followers.
    #[must_use]
    pub fn has_settled(&self, now: Moment) -> bool {
        !self.is_leader() || self.outage.is_some() || self.tasks.are_done(now)
    }

    /// Reports the health of the servers; `None` unless this server is the leader.
    pub fn report(&mut self, now: Moment) -> Option<Report> {
        let progress = self.is_leader().then(|| self.all_progress(now))?;
        Some(self.tasks.report(&TaskContext {
            state: &self.state,
            servers: &self.node.store().configuration,
            members: &self.members,
            settings: &self.task_settings,
            progress: &progress,
            leader: self.me,
            last_term: self.node.raft.raft_log.last_term(),
            seed: self.settings.seed,
            now,
            wall: self.wall.now,
            steady: self.wall.steady,
        }))
    }

    /// Runs the tasks that are due.
    pub(crate) fn run_tasks(&mut self, now: Moment, turn: &mut Turn) {
        if !self.staged.is_empty() {
            self.tasks.hurry_epoch(now);
        }
        if self.tasks.deadline().is_none_or(|deadline| deadline > now) {
            return;
        }
        let progress = self.all_progress(now);
        let reconciles = self.tasks.is_due(Task::Catalog, now);
        if reconciles {
            self.probe.reconciling();
        }
        let (actions, notices) = self.tasks.due(&TaskContext {
            state: &self.state,
            servers: &self.node.store().configuration,
            members: &self.members,
            settings: &self.task_settings,
            progress: &progress,
            leader: self.me,
            last_term: self.node.raft.raft_log.last_term(),
            seed: self.settings.seed,
            now,
            wall: self.wall.now,
            steady: self.wall.steady,
        });
        if reconciles {
            self.probe.reconciled();
        }
        turn.notices.extend(notices);
        for action in actions {
            self.carry_out(action, now, turn);
        }
    }

    fn all_progress(&self, now: Moment) -> BTreeMap<u64, Progress> {
        let peers = self.configuration().peers.iter();
        let known = peers.filter_map(|(number, peer)| {
            let (last_index, answered) = self.progress(&peer.id, now)?;
            // Servers answer heartbeats, so nothing is overdue before the next one.
            let overdue = |answered| now.since_ns(answered).saturating_sub(self.settings.timing.heartbeat_ns()).max(0);
            // Followers may already have entries that the leader is still writing to its own disk.
            let is_own = *number == self.me;
            let last_index = if is_own { self.node.raft.raft_log.last_index() } else { last_index };
            let sender = self.addresses.last_sender(*number).and_then(|address| address.parse().ok());
            Some((*number, Progress { last_index, silent_ns: answered.map(overdue), sender }))
        });
        known.collect()
    }

    fn carry_out(&mut self, mut action: Action, now: Moment, turn: &mut Turn) {
        self.own_proposals += 1;
        let id = ProposalId(self.own_proposals);
        let notice = Tasks::describe(&action);
        let is_checked = action.task.is_some();
        let done = match &mut action.what {
            ActionKind::Write(command) => {
                if let Command::Deregister(request) = command {
                    request.author = Some(Author::of_removal(Cause::NodeLeft, ""));
                }
                command.set_author(&self.state, || self.wall.now, None);

                let checked = if is_checked { command.prepare(&self.state) } else { Ok(()) };
                let checked = checked.map_err(|error| Error::Unfit(error.to_string()));
                let encoded =
                    checked.and_then(|()| codec::encode(command).map_err(|error| Error::Unfit(error.to_string())));
                encoded.and_then(|data| self.propose(id, data)).inspect(|()| self.probe.task_proposed(id, command))
            }
            ActionKind::Change(change) => self.change(id, change),
            ActionKind::ForceLeave(name) => {
                turn.force_leave.push(std::mem::take(name));
                turn.notices.extend(notice);
                return;
            }
        };
        match done {
            Ok(()) => {
                if action.task == Some(Task::Epoch) {
                    // Clients may have proposed writes before this turn.
                    self.staged.rotate_right(1);
                }
                turn.notices.extend(notice);
                self.tasks.note_proposed(id.0, action);
            }
            Err(error) => turn.notices.extend(self.tasks.note_refused(action, &error, now)),
        }
    }

    /// Consumes the results of the tasks' own proposals, which callers do not need.
    pub(crate) fn take_own_answers(&mut self, now: Moment, turn: &mut Turn) {
        for (id, answer) in turn.answers.extract_if(.., |(id, _)| id.0 >= OWN) {
            self.probe.task_answered(id);
            turn.notices.extend(self.tasks.answered(id.0, answer.as_ref().map(Some), now));
        }
        for id in turn.confirmed.extract_if(.., |id| id.0 >= OWN) {
            turn.notices.extend(self.tasks.answered(id.0, Ok(None), now));
        }
    }
}
