//! Hooks for metrics and for the history of changes. A replica has no clock, so it reports its steps and the observer
//! times them.

use raft::eraftpb::Message;
use state::{Applied, Command, State};

use crate::{Peer, ProposalId, Role};

/// Observes a replica; it cannot change anything.
pub trait Probe: Send {
    /// Reports raft's current role, whether or not it has changed.
    fn role(&mut self, _role: Role) {}
    /// A turn has ended. `leads`: this server leads and has applied the entries of all earlier terms.
    fn turned(&mut self, _leads: bool) {}
    /// This many entries are about to be stored.
    fn storing(&mut self, _entries: usize) {}
    fn stored(&mut self) {}
    /// Called before a command is applied.
    fn applying(&mut self, _command: &Command) {}
    fn applied(&mut self) {}
    /// A command has led to this state.
    fn changed(&mut self, _state: &State, _applied: &Applied) {}
    /// The state was loaded or replayed at startup, or replaced by a snapshot or an archive. `term` is that of its
    /// last entry.
    fn replaced(&mut self, _state: &State, _term: u64) {}
    /// The first entry of a term has led to this state.
    fn term_began(&mut self, _state: &State, _term: u64) {}
    /// A message of a peer is about to be passed to raft.
    fn received(&mut self, _message: &Message) {}
    fn sending(&mut self, _peer: &Peer, _message: &Message) {}
    /// The leader is about to compare the catalog with the members of the gossip pool.
    fn reconciling(&mut self) {}
    fn reconciled(&mut self) {}
    /// One of the leader's tasks has proposed a command.
    fn task_proposed(&mut self, _id: ProposalId, _command: &Command) {}
    fn task_answered(&mut self, _id: ProposalId) {}
}

/// A probe that records nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoProbe;

impl Probe for NoProbe {}
