//! The interface between memberlist and the layer above it (Serf, or a test).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use crate::io::{Now, Output};

/// A member as memberlist knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub name: String,
    pub address: SocketAddr,
    /// Metadata from the layer above: Serf's encoded tags. At most 512 bytes.
    pub meta: Bytes,
    pub state: NodeState,
    /// Versions of the memberlist protocol (minimum, maximum, in use), then the same for the layer above.
    pub versions: [u8; 6],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum NodeState {
    Alive = 0,
    Suspect = 1,
    Dead = 2,
    Left = 3,
}

/// The layer above. Its methods are called from within the machine, so they must not block; actions for the driver are
/// added to `outputs`.
pub trait Delegate {
    /// Metadata of this node, at most `limit` bytes.
    fn node_meta(&self, limit: usize) -> Bytes;
    /// A user message, from a packet, a stream or the end of a compound.
    fn message(&mut self, now: Now, message: &[u8], outputs: &mut Vec<Output>);
    /// Returns user message bodies to piggyback. Each costs its length plus `overhead`, and all must fit in `limit`
    /// bytes.
    fn broadcasts(&mut self, overhead: usize, limit: usize) -> Vec<Bytes>;
    /// State of the layer above for a push/pull.
    fn local_state(&mut self, now: Now, join: bool) -> Bytes;
    /// Merges the state that the other side of a push/pull sent.
    fn merge_remote_state(&mut self, now: Now, state: &[u8], join: bool, outputs: &mut Vec<Output>);
    /// Decides whether this set of members may be merged with ours. The error says why not.
    fn allow_merge(&mut self, peers: &[Node]) -> Result<(), String>;
    /// Whether it is normal that another member's join is refused. That member logs the failure itself.
    fn expects_early_joins(&self) -> bool {
        false
    }
    /// Decides whether this member may be in the pool.
    fn allow_alive(&mut self, peer: &Node) -> Result<(), String>;
    /// The members of a push/pull that belong to another pool, by name. Fails if the sender itself does.
    fn foreign_members(&self, _peers: &[Node]) -> Result<BTreeSet<String>, String> {
        Ok(BTreeSet::new())
    }
    /// Fails if a member that a packet reports as alive belongs to another pool.
    fn allow_rumour(&self, _peer: &Node) -> Result<(), String> {
        Ok(())
    }
    /// Whether this claimant gets the name of a member that no longer answers at once. `answers` tells that by name.
    fn may_move_early(&self, _claimant: &Node, _answers: &dyn Fn(&str) -> bool) -> bool {
        false
    }
    /// Whether this claimant gets the name even from a member that answers.
    fn outranks_holder(&self, _claimant: &Node) -> bool {
        false
    }
    fn joined(&mut self, now: Now, node: &Node, outputs: &mut Vec<Output>);
    /// Died (`NodeState::Dead`) or left (`NodeState::Left`).
    fn left(&mut self, now: Now, node: &Node, outputs: &mut Vec<Output>);
    /// Metadata changed.
    fn updated(&mut self, now: Now, node: &Node, outputs: &mut Vec<Output>);
    /// Another address claims the name of `existing`.
    fn conflict(&mut self, now: Now, existing: &Node, other: &Node, outputs: &mut Vec<Output>);
    /// Sent with each ack to a ping over UDP.
    fn ack_payload(&mut self) -> Bytes;
    /// A ping over UDP was answered by `node` itself.
    fn ping_complete(&mut self, now: Now, node: &Node, rtt: Duration, payload: &[u8]);
}
