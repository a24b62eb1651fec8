//! Tells this agent's callers that it is cut off. That changes only what it says, not where calls go.

use std::future::{pending, ready};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use net::rpc::Port;
use tokio::time::{Instant, sleep, sleep_until};

use super::servers::SLOW;
use crate::{LocalServer, Route};

/// Just under the 5 s after which most resolvers give up.
const LOOKUP_WAIT: Duration = Duration::from_millis(4600);
/// A link may have just become slow. Compat: with the wait for the doubt, this is the 2.5 s that a leader of Consul waits.
const PATIENCE: Duration = Duration::from_secs(2);
/// Probes of load balancers and of Kubernetes often give up after a second.
const WAIT_MAX: Duration = Duration::from_millis(900);
const PROBE_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Route {
    /// Returns when this client agent can reach no server, after 4.6 s at the earliest. On a server, it never returns.
    pub async fn until_cut_off(&self) {
        let Some(servers) = self.servers() else { return pending().await };
        sleep(LOOKUP_WAIT).await;

        while !servers.detector().is_cut_off(servers.now()) {
            sleep(SLOW).await;
        }
    }

    /// Returns when no server has sent this client agent a byte for this long. A call that waits keeps its server pinged.
    pub async fn until_silent_for(&self, silence: Duration) {
        let Some(servers) = self.servers() else { return pending().await };
        let mut since = Instant::now();

        while since.elapsed() < silence {
            sleep_until(since + silence).await;
            let heard = servers.addresses(|_| true).into_iter().filter_map(|server| self.client.pool.heard_at(server));
            since = heard.fold(since, Instant::max);
        }
    }
}

impl LocalServer {
    /// Whether this server leads, but hears no majority and cannot connect to one. It steps down only seconds later.
    /// Slow disks and links change nothing, because the ports of the followers still take connections.
    pub async fn is_cut_off_leader(&self) -> bool {
        let Some(doubted_for) = self.doubted_for() else { return false };
        let timeout = PATIENCE.saturating_sub(doubted_for).max(PROBE_MIN);

        let is_silent = tokio::select! {
            reaches = self.reaches_majority(timeout) => !reaches,
            () = self.until_undoubted() => false,
            () = sleep(WAIT_MAX) => true,
        };

        // The server may have stepped down meanwhile.
        !self.is_leader() || is_silent && self.doubted_for().is_some()
    }

    /// Callers that come together share the result.
    async fn reaches_majority(&self, timeout: Duration) -> bool {
        let mut last = self.parts.reached_majority.lock().await;
        if let Some((_, reaches)) = last.filter(|(at, _)| at.elapsed() < PROBE_MIN) {
            return reaches;
        }

        let voters: Vec<_> = self.raft_configuration().into_iter().filter(|peer| peer.voter).collect();
        let others =
            voters.iter().filter(|peer| peer.id != self.node_id()).filter_map(|peer| peer.address.parse().ok());
        let ports: FuturesUnordered<_> = others.map(|other| self.client().pool.port_of(other, timeout)).collect();

        let needed = voters.len() / 2;
        let reached = ports.filter(|port| ready(*port == Port::Open)).take(needed).count().await;
        last.insert((Instant::now(), reached == needed)).1
    }

    /// On a link that has become slow, the answers to earlier heartbeats arrive before that to a probe.
    async fn until_undoubted(&self) {
        while self.doubted_for().is_some() {
            sleep(POLL_INTERVAL).await;
        }
    }
}
