//! The bridge: a member of Consul's Raft cluster, which moves leadership from Consul to Curule and back.
//!
//! Its stable storage is the [`Journal`], which is part of Curule's replicated state. So whichever Curule server leads
//! can run the bridge, and continues where the last one stopped.
//!
//! Invariants:
//! - Curule acknowledges writes only while the bridge is Consul's only voter, by a committed configuration.
//! - The bridge decides with a majority of both the committed and the newest configuration. So it may change several
//!   votes in one entry.
//! - It gives up for a Consul leader only before `finish`, and only if that is a known server with the shared log.
//! - It raises Consul's term only if a majority has no leader, or if Consul's leader asks it to.
//!
//! Not here: sockets and clocks (`cluster::features::migration`), and what the entries mean (`replica::migration`).

mod configuration;
mod election;
mod feed;
mod follower;
mod journal;
mod leader;
pub mod message;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use crate::configuration::{Configuration, Identity};
use crate::election::Election;
use crate::feed::Feed;
pub use crate::feed::Progress;
pub use crate::journal::{Change, Entry, Journal, Phase, Position};
use crate::message::{Reply, Request};

/// Call [`Bridge::step`] at least this often.
pub const TICK: Duration = Duration::from_millis(50);

/// Something that has happened.
#[derive(Debug, Clone)]
pub enum Input {
    /// A Consul server has called. The caller chooses `number`, which names the call in [`Effects::replies`].
    Request {
        number: u64,
        from: Identity,
        request: Request,
    },
    /// Each of [`Effects::calls`] must come back once, even if it has failed.
    Answered(Call, Answer),
    Order(Order),
}

/// What an operator wants. An order that does not fit the phase is ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    TakeOver,
    RollBack,
    Finish,
    /// Replaces the state of the Consul server with this ID.
    Repair(String),
    /// Feeds a new Consul server. It replaces one that has the same address.
    Add(Identity),
    /// Forgets the Consul server with this ID, unless it is the last one.
    Remove(String),
}

/// A call to a Consul server.
#[derive(Debug, Clone)]
pub struct Call {
    pub to: Identity,
    pub question: Question,
}

#[derive(Debug, Clone)]
pub enum Question {
    /// For a snapshot, the caller adds the state at the journal's commit index, and its size.
    Raft(Request),
    /// The RPC method `Status.Leader`. It replaces the pre-vote, which Consul 1.16 lacks.
    Leader,
}

#[derive(Debug, Clone)]
pub enum Answer {
    Raft(Reply),
    /// The leader's address; empty if the server knows none.
    Leader(String),
    Failed,
}

/// The results of a step. Store the changes first. If that fails, send nothing and start a new [`Bridge`].
#[derive(Debug, Default)]
pub struct Effects {
    pub changes: Vec<Change>,
    /// A snapshot is acknowledged only after it was stored too: see [`Journal::install`].
    pub replies: Vec<(u64, Result<Reply, &'static str>)>,
    pub calls: Vec<Call>,
}

/// The last sign of life from a Consul leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contact {
    pub leader: Identity,
    pub at: Duration,
    /// The highest commit index that a leader has named.
    pub commit: u64,
}

/// What the bridge may forget in a crash.
#[derive(Debug)]
pub struct Bridge {
    /// The Curule server that runs it. For a while, it may act under the ID of an earlier one.
    own: Identity,
    contact: Option<Contact>,
    election: Election,
    feed: Feed,
    take_over_began: Duration,
}

/// One step: the journal with the changes so far, and the effects.
struct Step {
    now: Duration,
    journal: Journal,
    effects: Effects,
}

impl Step {
    fn change(&mut self, change: Change) {
        self.journal.change(change.clone());
        self.effects.changes.push(change);
    }

    fn call(&mut self, to: Identity, question: Question) {
        self.effects.calls.push(Call { to, question });
    }

    fn reply(&self, is_accepted: bool) -> Reply {
        Reply { term: self.journal.term(), last_index: self.journal.last().index, is_accepted }
    }
}

impl Bridge {
    /// `seed` varies the election timeouts.
    #[must_use]
    pub fn new(own: Identity, now: Duration, seed: u64) -> Self {
        Bridge { own, contact: None, election: Election::new(now, seed), feed: Feed::default(), take_over_began: now }
    }

    /// Handles the inputs and the passing of time. `journal` must be current: it must be read after the inputs have
    /// arrived, by a server that is sure to lead. If the step has changes, store them and take the next step at once.
    pub fn step(&mut self, now: Duration, journal: &Journal, inputs: impl IntoIterator<Item = Input>) -> Effects {
        let mut step = Step { now, journal: journal.clone(), effects: Effects::default() };
        for input in inputs {
            match input {
                Input::Request { number, .. } if step.journal.phase() == Phase::Abandoned => {
                    step.effects.replies.push((number, Err("the migration was abandoned")));
                }
                _ if step.journal.phase() == Phase::Abandoned => {}
                Input::Request { number, from, request } => self.serve(&mut step, number, from, request),
                Input::Answered(call, answer) => self.take_answer(&mut step, call, answer),
                Input::Order(order) => self.obey(&mut step, order),
            }
        }
        match step.journal.phase() {
            Phase::Abandoned => {}
            _ if step.journal.leads() => self.lead(&mut step),
            _ => self.follow(&mut step),
        }
        self.election.release_transfer(&mut step);
        step.effects
    }

    fn take_answer(&mut self, step: &mut Step, Call { to, question }: Call, answer: Answer) {
        match (question, answer) {
            (Question::Leader, Answer::Leader(leader)) => self.learn_leader(step, to, &leader),
            (Question::Raft(Request::Vote(vote)), Answer::Raft(reply)) => self.count_vote(step, to, &vote, reply),
            (Question::Raft(request @ (Request::Append(_) | Request::Snapshot(_))), answer) => {
                let reply = if let Answer::Raft(reply) = answer { Some(reply) } else { None };
                self.feed.take_reply(step, &to.id, &request, reply);
                reply.into_iter().for_each(|reply| self.notice_term(step, to.clone(), reply));
            }
            _ => {}
        }
    }

    fn obey(&mut self, step: &mut Step, order: Order) {
        match (order, step.journal.phase()) {
            (Order::TakeOver, Phase::Following | Phase::TakingOver) if !step.journal.leads() => {
                self.take_over_began = step.now;
                step.change(Change::Phase(Phase::TakingOver));
            }
            (Order::TakeOver, Phase::RollingBack) if step.journal.can_resume() => {
                step.change(Change::Phase(Phase::TakingOver))
            }
            (Order::RollBack, Phase::TakingOver | Phase::Leading) => step.change(Change::Phase(Phase::RollingBack)),
            (Order::Finish, Phase::Leading) => step.change(Change::Phase(Phase::Finishing)),
            (Order::Repair(id), Phase::Leading) => self.feed.repair(&id),
            (Order::Add(new), Phase::Leading | Phase::Finishing) if new.id != step.journal.bridge().id => {
                let others = step.journal.peers().filter(|old| old.id != new.id && old.address != new.address);
                let mut peers: Vec<_> = others.collect();
                peers.push(new);
                leader::set_peers(step, peers);
            }
            (Order::Remove(id), Phase::Leading) => {
                let peers = step.journal.peers().filter(|old| old.id != id).collect();
                leader::set_peers(step, peers);
            }
            _ => {}
        }
    }

    #[must_use]
    pub fn contact(&self) -> Option<&Contact> {
        self.contact.as_ref()
    }

    /// How far each Consul server has the log, by ID. Empty unless the bridge leads.
    pub fn progress(&self) -> impl Iterator<Item = (&str, &Progress)> {
        self.feed.progress()
    }
}
