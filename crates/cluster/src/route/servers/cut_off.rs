//! Finds out that a client agent has heard no server for long. Each call would need half a minute for that: it tries each
//! server in turn.
//!
//! Invariants: a slow answer or a short pause is no reason. Each server must fail all pings for [`LASTING`], and send nothing
//! else meanwhile.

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
/// Servers that are silent for a shorter time may still answer a caller that waits.
const LASTING: Duration = Duration::from_secs(30);
/// There are rounds only while calls wait. After a longer pause, the last one says nothing.
const MEMORY: Duration = Duration::from_secs(60);

/// The last round of pings.
#[derive(Debug, Clone, Copy)]
pub(super) struct Round {
    ended: Instant,
    /// When the first of the failed rounds in a row began.
    silent_since: Option<Instant>,
}

impl Round {
    /// A round that no server has answered. `heard` is the last time that any server sent something.
    fn failed(last: Option<Round>, began: Instant, ended: Instant, heard: Option<Instant>) -> Round {
        let earlier = last.filter(|last| began < last.ended + MEMORY).and_then(|last| last.silent_since);
        let since = earlier.unwrap_or(began);

        // On a slow link, a large response delays the pings of its connection.
        Round { ended, silent_since: Some(heard.map_or(since, |heard| heard.max(since))) }
    }

    fn is_cut_off(self) -> bool {
        self.silent_since.is_some_and(|since| self.ended >= since + LASTING)
    }
}

impl Route {
    /// Returns when this client agent is cut off, after 4.6 s at the earliest. On a server, it never returns.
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

    /// Returns when no server has sent this client agent a byte for this long. A call that waits keeps pinging its server.
    pub async fn until_silent_for(&self, silence: Duration) {
        let Some(servers) = self.servers() else { return pending().await };
        let mut since = Instant::now();

        while since.elapsed() < silence {
            sleep_until(since + silence).await;
            since = servers.last_heard(&self.client).map_or(since, |heard| heard.max(since));
        }
    }
}

impl Servers {
    /// When any of them last sent a byte.
    fn last_heard(&self, client: &RpcClient) -> Option<Instant> {
        self.addresses(|_| true).into_iter().filter_map(|server| client.pool.heard_at(server)).max()
    }

    async fn is_cut_off(&self, client: &RpcClient) -> bool {
        let mut last = self.0.cut_off.lock().await;
        if let Some(round) = last.filter(|round| round.ended.elapsed() < PATIENCE) {
            return round.is_cut_off();
        }

        let began = Instant::now();
        let ping = |server| client.probe(server, &rpc::PING, PING_TIMEOUT);
        let pings: FuturesUnordered<_> = self.addresses(|_| true).into_iter().map(ping).collect();
        let has_answer = pings.any(|answer| ready(answer.is_some())).await;

        let ended = Instant::now();
        let heard = self.last_heard(client);

        let round =
            if has_answer { Round { ended, silent_since: None } } else { Round::failed(*last, began, ended, heard) };
        last.insert(round).is_cut_off()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Round};

    #[test]
    fn only_an_unbroken_silence_of_half_a_minute_counts() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let first = Round::failed(None, at(0), at(4), None);
        let is_cut_off_at = |second, heard| Round::failed(Some(first), at(second - 4), at(second), heard).is_cut_off();

        assert_eq!([9, 29, 30, 67, 68].map(|second| is_cut_off_at(second, None)), [false, false, true, true, false]);
        assert_eq!([10, 11].map(|heard| is_cut_off_at(40, Some(at(heard)))), [true, false]);
    }
}
