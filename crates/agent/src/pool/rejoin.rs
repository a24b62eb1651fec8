//! Decides whether a restarted client agent asks its old pool first, or its `retry_join`, which may lead to another cluster.
//!
//! Invariants: it declares no server dead. Silent servers decide only where this agent goes. The other agents follow
//! once their own gossip has given those servers up.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gossip::io::Peer;
use rand::seq::IteratorRandom as _;
use tokio::time::{Instant, sleep, timeout};

use super::JoinSettings;
use super::member::Pool;
use crate::Agent;

/// How long `retry_join` waits for the members from before a restart.
const REJOIN_MAX: Duration = Duration::from_millis(500);
const REJOIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Silent servers have this long to take a connection. That covers a slow link, and one lost packet.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// A server that takes connections has this long to answer a join. It may be frozen.
const RETURN_MAX: Duration = Duration::from_secs(5);
/// How long the members from before a restart wait for `retry_join`, if the last servers take no connection.
const MOVE_MAX: Duration = Duration::from_secs(2);

/// After a refused join, this agent ignores the other's probes, which then slow down. So the other first gets this long to
/// suspect its servers.
const NOTICE_TIME: Duration = Duration::from_secs(10);
const FETCH_INTERVAL: Duration = Duration::from_secs(3);
/// Even a large pool gives its servers up within this many intervals.
const FETCHES_MAX: usize = 40;

impl Pool {
    /// An agent that has not left is still a member of its cluster, so it asks there first. But if its servers have just
    /// been replaced, the other agents still list them as alive, and the new ones would refuse that pool.
    pub(super) async fn return_or_move(self, last_servers: Vec<SocketAddr>, settings: JoinSettings, agent: Agent) {
        if last_servers.is_empty() || self.missing().is_empty() {
            self.await_rejoin().await;
        } else if let Some(server) = first_to_listen(&last_servers).await {
            self.return_to(server).await;
        } else if self.finds_server(&settings).await {
            let fetching = self.stop_token().run_until_cancelled(self.fetch_left_behind(&last_servers));
            tokio::join!(self.clone().keep_joining(settings, agent), fetching);
            return;
        } else {
            self.await_rejoin().await;
        }

        self.keep_joining(settings, agent).await;
    }

    async fn await_rejoin(&self) {
        self.rejoin().await;

        let deadline = Instant::now() + REJOIN_MAX;
        while Instant::now() < deadline && self.is_rejoining().await {
            sleep(REJOIN_POLL_INTERVAL).await;
        }
    }

    /// Any member will do, which spares the servers. But the first one that is tried may be silent.
    async fn return_to(&self, server: SocketAddr) {
        self.await_rejoin().await;
        if !self.has_live_server().await {
            let _ = timeout(RETURN_MAX, self.join(&[server.to_string()])).await;
        }
    }

    /// `keep_joining` repeats this join, and logs its result.
    async fn finds_server(&self, settings: &JoinSettings) -> bool {
        let _ = timeout(MOVE_MAX, self.join_configured(&settings.addresses)).await;
        self.has_live_server().await
    }

    /// The agents that were not restarted know no new server. They refuse this join as long as one of theirs is alive.
    async fn fetch_left_behind(&self, last_servers: &[SocketAddr]) {
        if self.missing().iter().any(|(_, address)| last_servers.contains(address)) {
            sleep(NOTICE_TIME).await;
        }

        for _ in 0..FETCHES_MAX {
            let agents = self.missing().into_iter().filter(|(_, address)| !last_servers.contains(address));
            let Some((name, address)) = agents.choose(&mut rand::rng()) else { return };

            let _ = self.join_peers(vec![Peer { name, address }]).await;
            sleep(FETCH_INTERVAL).await;
        }
    }
}

async fn first_to_listen(servers: &[SocketAddr]) -> Option<SocketAddr> {
    let probe = async |server: SocketAddr| {
        net::dial::tcp(&server.to_string(), Some(CONNECT_MAX)).await.is_ok().then_some(server)
    };

    let probes: FuturesUnordered<_> = servers.iter().copied().map(probe).collect();
    probes.filter_map(std::future::ready).next().await
}
