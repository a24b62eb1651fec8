//! Keeps a leader that is cut off from saying that it leads. It steps down only seconds after the others have replaced it.
//!
//! Invariants: this changes only the status and the readiness, not where calls go. Slow disks and links change nothing,
//! because the ports of the followers still take connections.

use std::future::ready;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use crate::LocalServer;

/// A link may have just become slow. Compat: with the wait for the doubt, this is the 2.5 s that a leader of Consul waits.
const PATIENCE: Duration = Duration::from_secs(2);
/// Probes of load balancers and of Kubernetes often give up after a second.
const WAIT_MAX: Duration = Duration::from_millis(900);
const PROBE_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl LocalServer {
    /// Whether this server leads, but hears no majority and cannot connect to one. It waits only in such a silence.
    pub async fn is_cut_off_leader(&self) -> bool {
        let Some(doubted_for) = self.doubted_for() else { return false };
        let timeout = PATIENCE.saturating_sub(doubted_for).max(PROBE_MIN);

        let voters: Vec<_> = self.raft_configuration().into_iter().filter(|peer| peer.voter).collect();
        let others = voters.iter().filter(|peer| peer.id != self.node_id());
        let addresses = others.filter_map(|peer| peer.address.parse().ok());
        let probes: FuturesUnordered<_> =
            addresses.map(|other| self.parts.pings.reaches_follower(self.client(), other, timeout)).collect();

        let needed = voters.len() / 2;
        let is_silent = tokio::select! {
            reached = probes.filter(|is_open| ready(*is_open)).take(needed).count() => reached < needed,
            () = self.until_undoubted() => false,
            () = sleep(WAIT_MAX) => true,
        };

        // The server may have stepped down meanwhile.
        !self.is_leader() || is_silent && self.doubted_for().is_some()
    }

    /// On a link that has become slow, the answers to earlier heartbeats arrive before that to a probe.
    async fn until_undoubted(&self) {
        while self.doubted_for().is_some() {
            sleep(POLL_INTERVAL).await;
        }
    }
}
