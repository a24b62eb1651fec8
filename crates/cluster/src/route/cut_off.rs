//! Keeps a leader that is cut off from saying that it leads. It steps down only seconds after the others have replaced it.
//!
//! Invariants: this changes only what an operator is told. A slow disk changes nothing, because the ports stay open.

use std::time::Duration;

use futures_util::future::join_all;

use crate::LocalServer;

/// The others wait a little longer before they elect a leader.
const SILENCE: Duration = Duration::from_millis(500);

impl LocalServer {
    /// Whether this server leads, but has no lease and cannot connect to a majority.
    pub async fn is_cut_off_leader(&self) -> bool {
        if !self.is_leader() || self.last_contact() < SILENCE {
            return false;
        }

        let voters: Vec<_> = self.raft_configuration().into_iter().filter(|peer| peer.voter).collect();
        let others =
            voters.iter().filter(|peer| peer.id != self.node_id()).filter_map(|peer| peer.address.parse().ok());
        let answers = join_all(others.map(|other| self.parts.pings.takes_connections(self.client(), other))).await;

        let reached = 1 + answers.into_iter().filter(|is_open| *is_open).count();
        2 * reached <= voters.len()
    }
}
