//! Finds Consul's leader, and tells Consul's autopilot about this server.

use std::net::SocketAddr;
use std::time::Duration;

use bridge::{Phase, Position};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::Migration;
use crate::rpc::{self, Fields};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often Consul's servers are asked for their leader, while one is known and while none is.
const PROBE_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(100));

impl Migration {
    /// The last contact and the end of the log, as Consul's autopilot may see them. `None` without a migration.
    ///
    /// Compat: autopilot promotes every healthy server. The term zero keeps this one unhealthy until a take-over. While
    /// it leads, Consul's servers compare their terms with it, and name only the healthy ones to peers and proxies.
    pub(crate) fn raft_stats_for_consul(&self) -> Option<(Duration, Position)> {
        let stage = self.server.stage()?;
        let last = self.journal().map(|journal| journal.last()).unwrap_or_default();
        let silence = self.report.lock().silence();
        Some(match (stage.phase.filter(|_| stage.is_bridge), silence) {
            (Some(Phase::TakingOver), Some(silence)) => (silence, last),
            (Some(Phase::Leading), _) => (Duration::ZERO, last),
            _ => (silence.unwrap_or_default(), Position { term: 0, ..last }),
        })
    }

    /// The address of the leader that this server knows; empty if it knows none.
    pub(super) async fn leader_known_to(&self, server: SocketAddr) -> Option<String> {
        self.server.client().leader_named_by(server, PROBE_TIMEOUT).await
    }

    /// The end of a Consul server's log.
    pub(super) async fn last_entry_of(&self, server: SocketAddr) -> Option<Position> {
        let stats = Fields::decode(&self.server.client().probe(server, &rpc::RAFT_STATS, PROBE_TIMEOUT).await?).ok()?;
        Some(Position { term: stats.get("LastTerm").ok()?, index: stats.get("LastIndex").ok()? })
    }

    pub(super) async fn track_consul_leader(&self) {
        let mut views = self.server.position();
        loop {
            let stage = views.borrow_and_update().stage;
            let is_wanted = stage.is_some_and(|stage| stage.relays() && !stage.bridge_leads);
            let leader = if is_wanted { self.find_consul_leader().await } else { None };
            self.server.set_consul_leader(leader);
            let pause = if is_wanted && leader.is_none() { PROBE_INTERVALS.1 } else { PROBE_INTERVALS.0 };
            if let Ok(Err(_)) = tokio::time::timeout(pause, views.changed()).await {
                return std::future::pending().await;
            }
        }
    }

    async fn find_consul_leader(&self) -> Option<SocketAddr> {
        let leads = |server: SocketAddr| async move {
            (self.leader_known_to(server).await? == server.to_string()).then_some(server)
        };
        let pool = self.pool();
        let mut answers: FuturesUnordered<_> = pool.consul.iter().map(|server| leads(server.address)).collect();
        while let Some(answer) = answers.next().await {
            if answer.is_some() {
                return answer;
            }
        }
        None
    }
}
