//! What the leader of Curule's servers does by itself during a migration.

use std::time::Duration;

use acl::Secret;
use bridge::{Journal, Phase};
use replica::migration::Step;
use tokio::time::{Instant, sleep};
use wire::rpc::Empty;

use crate::endpoint::{Endpoint as _, RaftRemove};
use crate::{Error, LocalServer};

const TIDY_INTERVAL: Duration = Duration::from_secs(1);
/// Consul's leader needs a moment to add the bridge again.
const REMOVAL_PAUSE: Duration = Duration::from_secs(5);
/// If Consul has no leader for this long, the next Curule server becomes the bridge.
const LEADERLESS_MAX: Duration = Duration::from_secs(30);
/// The first comparison of a leader, and the shortest time between two.
const COMPARISON_INTERVALS: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(600));
/// The next comparison waits this many times as long as the last one took.
const PAUSE_FACTOR: u32 = 100;
/// Consul's servers keep a token for their own calls under this key of the system metadata.
const SERVER_TOKEN: &str = "server-management-token";

impl LocalServer {
    pub(super) async fn keep_migration_tidy(&self) {
        let mut led_at = Instant::now();
        loop {
            sleep(TIDY_INTERVAL).await;
            let Ok(journal) = self.journal() else { continue };
            if self.consul_leader().is_some() || journal.leads() {
                led_at = Instant::now();
            }
            if let Err(error) = self.tidy(journal, led_at.elapsed()).await {
                tracing::debug!(target: "agent.server.migration", %error, "a step of the migration failed");
            }
        }
    }

    async fn tidy(&self, journal: Journal, leaderless: Duration) -> Result<(), Error> {
        let pool = self.pool();
        // A server that has just started may not know the pool yet.
        let knows_pool = self.state().live_members().all(|name| pool.alive.contains(name));
        match journal.phase() {
            Phase::Finishing if knows_pool && pool.consul.iter().all(|server| !server.is_alive) => {
                self.store_step(&Step::End).await?;
                tracing::info!(target: "agent.server.migration", "Consul's servers have stopped: the migration is finished");
            }
            // The bridge cannot move here, and Consul's servers call only its address.
            Phase::Following | Phase::TakingOver | Phase::RollingBack
                if journal.bridge().id != self.node_id() && !journal.leads() =>
            {
                self.hand_over(Some(&journal.bridge().id)).await?;
            }
            // Consul may have promoted a former bridge just when that crashed, and may now need its vote.
            Phase::Following | Phase::TakingOver
                if leaderless > LEADERLESS_MAX && journal.has_begun_take_over() && !journal.bridge_votes() =>
            {
                let next = pool.curule.keys().find(|id| id.as_str() > self.node_id()).or(pool.curule.keys().next());
                self.hand_over(next.map(String::as_str)).await?;
            }
            Phase::Following if !journal.leads() => self.remove_surplus(&journal).await?,
            _ => {}
        }
        Ok(())
    }

    /// Removes a former bridge from Consul's configuration. A bridge that has kept its vote after a failed take-over is
    /// removed too, because Consul cannot demote a server. It then adds the bridge again as a non-voter.
    async fn remove_surplus(&self, journal: &Journal) -> Result<(), Error> {
        let own = self.position().borrow().configuration.clone();
        let is_surplus = |id: &str, votes| if id == self.node_id() { votes } else { own.peer(id).is_some() };
        let surplus = journal.configuration().members().find(|(server, votes)| is_surplus(&server.id, *votes));
        let (Some((server, _)), Some(leader)) = (surplus, self.consul_leader()) else { return Ok(()) };
        tracing::info!(target: "agent.server.migration", server = server.address, "removing a server from Consul's configuration");
        let request = RaftRemove { id: server.id, address: String::new() };
        let removed: Result<Empty, Error> =
            self.remote(leader, &self.server_token()).ask(&RaftRemove::SPEC, &request).await;
        self.migration().reminders.send_modify(|count| *count = count.wrapping_add(1));
        sleep(REMOVAL_PAUSE).await;
        removed.map(drop)
    }

    pub(super) async fn keep_comparing(&self) {
        sleep(COMPARISON_INTERVALS.0).await;
        loop {
            let began = Instant::now();
            let is_ready = self.journal().is_ok_and(|journal| {
                journal.phase() == Phase::Leading
                    || journal.phase() == Phase::Following && self.has_caught_up_with_consul(&journal)
            });
            let is_busy =
                self.migration().operation.lock().as_ref().is_some_and(|operation| !operation.status.has_ended);
            if !is_ready || is_busy {
                sleep(COMPARISON_INTERVALS.0).await;
                continue;
            }
            for server in self.servers_to_compare() {
                if let Err(error) = self.compare_records(&server, &self.server_token()).await {
                    tracing::warn!(target: "agent.server.migration", "{error}");
                }
            }
            sleep(COMPARISON_INTERVALS.1.max(began.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    fn server_token(&self) -> Secret {
        Secret::new(self.state().system_metadata(SERVER_TOKEN).unwrap_or_default())
    }
}
