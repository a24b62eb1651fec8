//! The metrics of a server. This file has the gauges that are set at intervals.
//!
//! Not here: the size of the state (`agent::features::telemetry`), and the log on disk (`disk`).

mod log_age;
mod messages;
mod probe;
mod requests;
mod saturation;
mod services;

use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::Instant;

use metrics::{Counter, Histogram, counter, gauge, histogram};
use net::meter::millis;
use parking_lot::Mutex;

pub(crate) use self::probe::ReplicaMeter;

pub(crate) use self::saturation::Saturation;
use crate::Server;

const NS_PER_MS: f64 = 1e6;

/// Shared by the token caches of servers and client agents.
pub static TOKENS: LazyLock<TokenMeter> = LazyLock::new(|| TokenMeter {
    resolve: histogram!("consul.acl.ResolveToken"),
    hits: counter!("consul.acl.token.cache_hit"),
    misses: counter!("consul.acl.token.cache_miss"),
});

pub struct TokenMeter {
    pub resolve: Histogram,
    pub hits: Counter,
    pub misses: Counter,
}

/// The meters that all threads of a server share.
#[derive(Default)]
pub(crate) struct Meters {
    pub requests: requests::RequestMeter,
    pub services: services::ServiceMeter,
    log_age: Mutex<log_age::LogAge>,
}

/// Records how long it took to load a whole state, from disk or from the leader.
pub(crate) fn record_restore(started: Instant) {
    let took = millis(started.elapsed());
    histogram!("consul.raft.fsm.restore").record(took);
    gauge!("consul.raft.fsm.lastRestoreDuration").set(took);
}

impl Server {
    /// Counts a health query that was answered without being run.
    pub fn count_health_query(&self, query: &state::catalog::ServiceQuery, is_empty: bool) {
        self.shared.meters.services.count_in("health", query, is_empty);
    }

    /// The sizes of the parts of this server that grow with use, each up to its limit.
    #[must_use]
    pub fn memory_by_part(&self) -> [(&'static str, usize); 5] {
        let (state, changes) = self.state_with_short_history();
        [
            ("responses", self.shared.answers.bytes()),
            ("tokens", self.shared.tokens.bytes()),
            ("changes", changes.bytes()),
            ("timelines", state.timeline_bytes()),
            ("receipts", state.receipt_bytes()),
        ]
    }

    /// Sets the gauges; call it in each interval of the metrics. `alive` has the node IDs of the servers that are alive
    /// in the gossip pool.
    pub async fn report(&self, alive: &[String]) {
        let (stats, meters) = (self.stats(), &self.shared.meters);
        meters.services.clear();
        self.shared.troubles.report();
        gauge!("curule.state.bytes").set(self.shared.state_bytes.load(Ordering::Relaxed) as f64);
        if let Some(quota) = self.shared.config.state_quota {
            gauge!("curule.state.quota_bytes").set(quota as f64);
        }
        gauge!("consul.server.isLeader").set(u8::from(self.is_leader()));
        gauge!("consul.raft.applied_index").set(stats.applied_index as f64);
        gauge!("consul.raft.last_index").set(stats.last_log_index as f64);
        let peers = self.raft_configuration();
        gauge!("consul.raft.peers").set(peers.len() as f64);
        gauge!("curule.raft.non_voters").set(peers.iter().filter(|peer| !peer.voter).count() as f64);
        gauge!("curule.raft.last_contact").set(millis(self.last_contact()));
        gauge!("consul.session_ttl.active").set(if self.is_leader() { stats.timed_sessions as f64 } else { 0.0 });
        gauge!("consul.rpc.queries_blocking").set(self.registry().parked() as f64);
        gauge!("curule.state.diverged").set(self.shared.digests.diverged() as f64);
        let log_age = meters.log_age.lock().sample(stats.first_log_index, stats.last_log_index, Instant::now());
        let (healthy, tolerance) = match self.servers_report().await {
            Ok(report) => {
                gauge!("consul.raft.leader.oldestLogAge").set(millis(log_age));
                let followers = report.servers.iter().filter(|server| !server.leader);
                for silent_ns in followers.filter_map(|follower| follower.last_contact) {
                    histogram!("consul.raft.leader.lastContact").record(silent_ns as f64 / NS_PER_MS);
                }
                (report.healthy, report.failure_tolerance as f64)
            }
            Err(_) => self.health_by_gossip(alive),
        };
        gauge!("consul.autopilot.healthy").set(u8::from(healthy));
        gauge!("consul.autopilot.failure_tolerance").set(tolerance);
    }

    /// Health and failure tolerance as a follower sees them. Alerts need these most when there is no leader.
    fn health_by_gossip(&self, alive: &[String]) -> (bool, f64) {
        if self.leader().is_none() {
            return (false, 0.0);
        }
        let servers = self.raft_configuration();
        let is_alive = |id: &str| alive.iter().any(|alive| alive.eq_ignore_ascii_case(id));
        let voters = || servers.iter().filter(|server| server.voter);
        let quorum = voters().count() / 2 + 1;
        let tolerance = voters().filter(|voter| is_alive(&voter.id)).count().saturating_sub(quorum);
        (servers.iter().all(|server| is_alive(&server.id)), tolerance as f64)
    }
}
