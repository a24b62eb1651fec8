//! Chooses the server that answers a request, before the request is evaluated.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use crate::LocalServer;

/// The server that answers a request.
#[derive(Clone)]
pub enum Target {
    /// The server in this process.
    Here(LocalServer),
    /// A remote server, by its RPC address.
    There(SocketAddr),
}

impl LocalServer {
    /// The target for a request that only the leader, or any server, may answer; `None` while there is no leader.
    #[must_use]
    pub fn target(&self, needs_leader: bool) -> Option<Target> {
        if !needs_leader || self.is_leader() {
            return Some(Target::Here(self.clone()));
        }
        self.remote_leader().map(Target::There)
    }

    /// The leader's RPC address, unless this server is the leader.
    pub(crate) fn remote_leader(&self) -> Option<SocketAddr> {
        let leader = self.leader().filter(|leader| leader.id != self.node_id())?;
        self.address_of(&leader).parse().ok()
    }

    /// Notes that this server has left the cluster. Calls stop waiting for a leader here, so that their agents can repeat
    /// them at another server.
    pub fn mark_left(&self) {
        self.parts.has_left.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_left(&self) -> bool {
        self.parts.has_left.load(Ordering::Relaxed)
    }
}
