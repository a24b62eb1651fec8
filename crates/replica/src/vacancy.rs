//! Hints from the leader's port. If it refuses connections, the election is early. If it answers, the election is late.
//!
//! Invariants: a refusal is no proof, since a firewall can cause it. A server neither asks for votes nor grants one before
//! its pledge to the leader has ended, and a majority must have got the hint.

use raft::eraftpb::Message;
use raft::{INVALID_ID, StateRole};

use crate::{Error, Moment, Peer, Replica, Turn};

/// The others may be bound a little longer. After this many tries, only the election timeout counts.
const TRIES_MAX: u8 = 3;
const RETRY_TICKS: i64 = 3;
/// By then, one heartbeat is missing.
const SILENT_TICKS: usize = 4;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Vacancy {
    term: u64,
    /// When this server asks for votes.
    due: Moment,
    tries: u8,
}

impl Vacancy {
    pub(crate) fn deadline(self) -> Option<Moment> {
        (self.tries < TRIES_MAX).then_some(self.due)
    }
}

impl Replica {
    /// The leader, once in each silence that may end in a quick election.
    pub(crate) fn silent_leader(&self) -> Option<Peer> {
        let raft = &self.node.raft;
        let is_due =
            raft.state == StateRole::Follower && raft.election_elapsed == SILENT_TICKS && !self.pace.is_patient();
        self.configuration().peers.get(&raft.leader_id).filter(|_| is_due).cloned()
    }

    /// Reports that a peer has answered on a new connection.
    pub fn peer_runs(&mut self, number: u64) {
        let raft = &mut self.node.raft;
        let is_silent = raft.leader_id == number && raft.election_elapsed >= SILENT_TICKS;
        if raft.state == StateRole::Follower && is_silent && !self.pace.is_patient() {
            // The short ticks so far count as one long tick.
            raft.election_elapsed = 1;
            self.pace.await_busy_leader();
        }
    }

    /// Reports that a peer has closed its connection, and takes no new one.
    pub fn peer_is_gone(&mut self, number: u64, now: Moment) {
        let raft = &self.node.raft;
        if raft.state != StateRole::Follower || raft.leader_id != number {
            return;
        }

        // The voters take turns, so that they do not split the votes.
        let earlier =
            self.configuration().peers.range(..self.me).filter(|(other, peer)| peer.voter && **other != number);
        let tick_ns = self.pace.tick_ns();
        let turn_ns = earlier.fold(tick_ns / 8, |wait, _| wait + tick_ns / 2);
        self.vacancy = Some(Vacancy { term: raft.term, due: self.silent_until.max(now).after_ns(turn_ns), tries: 0 });
    }

    /// Lets raft grant this request, although its election timeout is not over. Call it only after the pledge has ended.
    pub(crate) fn open_to_candidate(&mut self, request: &Message, now: Moment) {
        let raft = &mut self.node.raft;
        let Some(vacancy) = self.vacancy.as_mut().filter(|vacancy| vacancy.term == raft.term) else { return };

        raft.leader_id = INVALID_ID;
        if raft.raft_log.is_up_to_date(request.index, request.log_term) {
            vacancy.due = vacancy.due.max(now.after_ns(RETRY_TICKS * self.pace.tick_ns()));
        }
    }

    pub(crate) fn campaign_if_vacant(&mut self, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        let may_lead = self.node.raft.promotable() && self.repair.is_none() && !self.holds_back();
        self.vacancy.take_if(|vacancy| vacancy.term != self.node.raft.term || !may_lead);

        let is_due = |vacancy: &&mut Vacancy| vacancy.deadline().is_some_and(|due| due <= now);
        let Some(vacancy) = self.vacancy.as_mut().filter(is_due) else { return Ok(()) };
        vacancy.due = now.after_ns(RETRY_TICKS * self.pace.tick_ns());
        vacancy.tries += 1;

        // Raft may have been started again since the hint.
        if now < self.silent_until { Ok(()) } else { self.campaign(now, turn) }
    }
}
