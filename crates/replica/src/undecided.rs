//! The proposals of a deposed leader. The next leader commits or replaces them, so they wait a moment for that result.
//!
//! Invariants: a proposal is refused only if an entry of a later term is committed at its index or before it.

use std::collections::BTreeMap;

use raft::{INVALID_ID, StateRole};
use serde::{Deserialize, Serialize};

use crate::history::epoch_of;
use crate::{Error, Moment, OWN, ProposalId, Replica, SnapshotMeta, Turn};

/// After this time, the outcome is reported as unknown.
pub const UNDECIDED_NS: i64 = 1_500_000_000;

/// The last committed entry of a term. The entry after it is committed too, and has a later term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TermEnd {
    pub term: u64,
    pub(crate) index: u64,
    /// Tells apart histories that repeat a term.
    pub(crate) epoch: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Undecided {
    term: u64,
    /// By their index in the log.
    proposals: BTreeMap<u64, ProposalId>,
    until: Moment,
    /// Set if a peer has told us where the term has ended.
    last_index: Option<u64>,
}

impl Undecided {
    pub(crate) fn deadline(&self) -> Option<Moment> {
        (!self.proposals.is_empty()).then_some(self.until)
    }

    /// Takes the proposal that this committed entry carries, and refuses those that it rules out.
    pub(crate) fn decide(&mut self, entry: SnapshotMeta, turn: &mut Turn) -> Option<ProposalId> {
        if entry.term > self.term {
            self.refuse_from(entry.index, turn);
        }
        self.proposals.remove(&entry.index).filter(|_| entry.term == self.term)
    }

    fn refuse_from(&mut self, index: u64, turn: &mut Turn) {
        let replaced = self.proposals.split_off(&index).into_values();
        turn.answers.extend(replaced.map(|id| (id, Err(Error::NotLeader))));
    }

    pub(crate) fn give_up(&mut self, turn: &mut Turn) {
        let unknown = std::mem::take(&mut self.proposals).into_values();
        turn.answers.extend(unknown.map(|id| (id, Err(Error::Lost))));
    }
}

impl Replica {
    /// The term whose proposals wait for their result. If the next leader cannot reach this server, only
    /// [`Replica::learn_term_end`] brings it.
    #[must_use]
    pub fn undecided_term(&self) -> Option<u64> {
        self.undecided.deadline().map(|_| self.undecided.term)
    }

    /// Takes [`crate::Stats::term_end`] of a peer in this cluster.
    pub fn learn_term_end(&mut self, end: TermEnd) {
        let is_ours = self.undecided_term() == Some(end.term) && end.epoch == epoch_of(&self.state, end.term);
        let raft = &mut self.node.raft;
        if !is_ours || self.outage.is_some() || !matches!(raft.state, StateRole::Follower | StateRole::PreCandidate) {
            return;
        }

        // The entries may change the configuration, so an election must start again.
        if raft.state == StateRole::PreCandidate {
            raft.become_follower(raft.term, INVALID_ID);
        }
        raft.raft_log.maybe_commit(end.index, end.term);
        self.undecided.last_index = Some(end.index);
        self.settle();
    }

    /// Call it before an entry is applied.
    pub(crate) fn note_term_end(&mut self, next_term: u64) {
        let SnapshotMeta { index, term } = self.node.store().applied;
        if next_term > term {
            self.term_end = TermEnd { term, index, epoch: epoch_of(&self.state, term) };
        }
    }

    /// Call it when this server does not lead, before it applies entries of another leader.
    pub(crate) fn keep_undecided(&mut self, now: Moment, turn: &mut Turn) {
        let pending = std::mem::take(&mut self.pending);
        let Some(&(term, _)) = pending.values().next() else { return };

        let of_clients = pending.into_iter().map(|(index, (_, id))| (index, id)).filter(|(_, id)| id.0 < OWN);
        self.undecided.give_up(turn);
        self.undecided =
            Undecided { term, proposals: of_clients.collect(), until: now.after_ns(UNDECIDED_NS), last_index: None };
        turn.undecided_term = self.undecided_term();
    }

    /// Call it at the start of each turn.
    pub(crate) fn settle_undecided(&mut self, now: Moment, turn: &mut Turn) {
        if self.node.raft.state != StateRole::Leader {
            self.keep_undecided(now, turn);
        }
        if let Some(last_index) = self.undecided.last_index.take() {
            self.undecided.refuse_from(last_index.saturating_add(1), turn);
        }

        // A repair may bring the log of another history.
        if now >= self.undecided.until || self.repair.is_some() {
            self.undecided.give_up(turn);
        }
    }
}
