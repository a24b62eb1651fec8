//! Finds out that a client agent hears no server at all. A call needs half a minute for that: it tries each server in turn.
//!
//! Invariants: a slow answer is no reason. Each server must fail a ping, and send nothing else meanwhile.

use std::future::{pending, ready};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};

use super::Servers;
use crate::Route;
use crate::rpc::{self, RpcClient};

/// The pause before each round of pings.
const PATIENCE: Duration = Duration::from_secs(1);
/// With the pause, this is just under the 5 s after which most resolvers give up.
const PING_TIMEOUT: Duration = Duration::from_millis(3600);

/// The last round of pings.
#[derive(Debug, Clone, Copy)]
pub(super) struct Round {
    ended: Instant,
    is_cut_off: bool,
}

impl Route {
    /// Returns when this client agent hears no server, after 4.6 s at the earliest. On a server, it never returns.
    pub async fn until_cut_off(&self) {
        let Some(servers) = self.servers() else { return pending().await };
        // Refused pings end at once, but an answer from memory may still come.
        let earliest = Instant::now() + PATIENCE + PING_TIMEOUT;

        loop {
            sleep(PATIENCE).await;
            if Box::pin(servers.is_cut_off(&self.client)).await {
                return sleep_until(earliest).await;
            }
        }
    }
}

impl Servers {
    async fn is_cut_off(&self, client: &RpcClient) -> bool {
        let mut last = self.0.cut_off.lock().await;
        if let Some(round) = last.filter(|round| round.ended.elapsed() < PATIENCE) {
            return round.is_cut_off;
        }

        let servers = self.addresses(|_| true);
        let ping = |server| client.probe(server, &rpc::PING, PING_TIMEOUT);
        let pings: FuturesUnordered<_> = servers.iter().copied().map(ping).collect();
        let has_answer = pings.any(|answer| ready(answer.is_some())).await;

        // On a slow link, a large response delays the pings of its connection.
        let is_sending = |server| client.pool.silence(server).is_some_and(|silence| silence < PATIENCE);
        let is_cut_off = !has_answer && !servers.into_iter().any(is_sending);

        *last = Some(Round { ended: Instant::now(), is_cut_off });
        is_cut_off
    }
}
