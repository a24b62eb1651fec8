//! The operator's `join`. It wins over the guard that keeps two clusters apart, unless the own cluster has a leader.

use std::time::Duration;

use cluster::route::servers::ELECTION_MAX;
use futures_util::future::join_all;
use gossip::serf::consul;
use gossip::serf::member::MemberStatus;
use tokio::time::{Instant, sleep, timeout};

use crate::Agent;
use crate::pool::probe::{PROBE_INTERVAL, has_stopped};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Agent {
    /// Joins the LAN pool at this address.
    pub async fn join_by_order(&self, address: &str) -> Result<(), String> {
        match self.join_lan(address).await {
            Err(failure) if failure.is_other_cluster && self.stays_without_leader().await => {
                tracing::warn!(target: "agent", address, "this agent's cluster has no leader: joining the other one");
                self.change_cluster(address).await?;
            }
            joined => joined.map_err(|failure| failure.text)?,
        }

        if let Some(servers) = self.cluster().servers() {
            servers.obey_join();
        }
        Ok(())
    }

    /// It waits for an election, unless all servers have stopped.
    async fn stays_without_leader(&self) -> bool {
        let members = self.lan_view().unwrap_or_default();
        let alive = members.iter().filter(|member| member.status == MemberStatus::Alive);
        let servers: Vec<_> = alive.filter_map(consul::server).map(|server| server.address).collect();

        let prober = &self.cluster().prober();
        let has_leader = |server| async move {
            let named = timeout(PROBE_INTERVAL, prober.leader_named_by(server)).await;
            matches!(named, Ok(Ok(leader)) if !leader.is_empty())
        };

        let deadline = Instant::now() + ELECTION_MAX;
        while Instant::now() < deadline {
            if join_all(servers.iter().copied().map(has_leader)).await.contains(&true) {
                return false;
            }
            if !join_all(servers.iter().copied().map(has_stopped)).await.contains(&false) {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }
}
