//! What the leader of Curule's servers does by itself during a migration.

use std::time::Duration;

use acl::Secret;
use bridge::{Identity, Journal, Order, Phase};
use replica::migration::Step;
use tokio::time::{Instant, sleep};
use wire::rpc::Empty;

use super::driver::Event;
use super::{ConsulServer, Migration};
use crate::Error;
use crate::features::raft::RaftRemove;
use crate::route::endpoint::Endpoint as _;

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

impl Migration {
    pub(super) async fn keep_migration_tidy(&self) {
        let mut led_at = Instant::now();
        loop {
            sleep(TIDY_INTERVAL).await;
            let Ok(journal) = self.journal() else { continue };
            if self.server.consul_leader().is_some() || journal.leads() {
                led_at = Instant::now();
            }
            if let Err(error) = self.tidy(journal, led_at.elapsed()).await {
                tracing::debug!(target: "agent.server.migration", %error, "a step of the migration failed");
            }
        }
    }

    async fn tidy(&self, journal: Journal, leaderless: Duration) -> Result<(), Error> {
        let pool = self.pool();
        match journal.phase() {
            Phase::Finishing if self.knows_pool() && pool.consul.iter().all(|server| !server.is_alive) => {
                self.server.store_step(&Step::End).await?;
                tracing::info!(target: "agent.server.migration", "Consul's servers have stopped: the migration is finished");
            }
            // The bridge cannot move here, and Consul's servers call only its address.
            Phase::Following | Phase::TakingOver | Phase::RollingBack
                if journal.bridge().id != self.server.node_id() && !journal.leads() =>
            {
                self.server.hand_over(Some(&journal.bridge().id)).await?;
            }
            // Consul may have promoted a former bridge just when that crashed, and may now need its vote.
            Phase::Following | Phase::TakingOver
                if leaderless > LEADERLESS_MAX && journal.has_begun_take_over() && !journal.bridge_votes() =>
            {
                let next =
                    pool.curule.keys().find(|id| id.as_str() > self.server.node_id()).or(pool.curule.keys().next());
                self.server.hand_over(next.map(String::as_str)).await?;
            }
            Phase::Following if !journal.leads() => self.remove_surplus(&journal).await?,
            Phase::Leading | Phase::Finishing => self.add_new_server(&journal).await?,
            _ => {}
        }
        Ok(())
    }

    /// A server that has just started may not know the pool yet.
    pub(super) fn knows_pool(&self) -> bool {
        let pool = self.pool();
        self.server.state().live_members().all(|name| pool.alive.contains(name))
    }

    /// Whether other servers have taken the place of all those that Curule has followed. They may have started empty.
    pub(super) fn has_lost_consul(&self, journal: &Journal) -> bool {
        let alive = self.pool().consul.iter().filter(|server| server.is_alive).count();
        journal.phase() == Phase::Following
            && journal.peers().next().is_some()
            && alive > 0
            && self.strays(journal).len() == alive
    }

    /// Consul's live servers that are not in its configuration.
    pub(super) fn strays(&self, journal: &Journal) -> Vec<ConsulServer> {
        let (pool, peers): (_, Vec<_>) = (self.pool(), journal.peers().collect());
        let is_stray = |server: &&ConsulServer| server.is_alive && peers.iter().all(|peer| peer.id != server.id);
        pool.consul.iter().filter(is_stray).cloned().collect()
    }

    /// Whether a server is empty, or has its log from the bridge. A wiped one is fed under its old ID until gossip shows
    /// the new one. One that has begun a cluster of its own would keep that log.
    async fn can_be_fed(&self, server: &ConsulServer, journal: &Journal) -> bool {
        let Some(last) = self.last_entry_of(server.address).await else { return false };
        let is_ours = last.term == journal.term() || journal.term_at(last.index) == Some(last.term);
        let has_no_other_leader = async || {
            let leader = self.leader_known_to(server.address).await;
            leader.is_some_and(|leader| leader.is_empty() || leader == journal.bridge().address)
        };
        last.index == 0 || (is_ours && has_no_other_leader().await)
    }

    async fn add_new_server(&self, journal: &Journal) -> Result<(), Error> {
        let Some(version) = self.server.state().migration().map(|migration| migration.version) else { return Ok(()) };
        for server in self.strays(journal) {
            if self.obstacle_of(&server, version).is_none() && self.can_be_fed(&server, journal).await {
                tracing::info!(target: "agent.server.migration", server = server.name, "feeding a new Consul server");
                let new = Identity { id: server.id, address: server.address.to_string() };
                return self.tell_bridge(Event::Order(Order::Add(new))).await;
            }
        }
        Ok(())
    }

    /// Removes a former bridge from Consul's configuration. A bridge that has kept its vote after a failed take-over is
    /// removed too, because Consul cannot demote a server. It then adds the bridge again as a non-voter.
    async fn remove_surplus(&self, journal: &Journal) -> Result<(), Error> {
        let own = self.server.position().borrow().configuration.clone();
        let is_surplus = |id: &str, votes| if id == self.server.node_id() { votes } else { own.peer(id).is_some() };
        let surplus = journal.configuration().members().find(|(server, votes)| is_surplus(&server.id, *votes));
        let (Some((server, _)), Some(leader)) = (surplus, self.server.consul_leader()) else { return Ok(()) };
        tracing::info!(target: "agent.server.migration", server = server.address, "removing a server from Consul's configuration");
        let request = RaftRemove { id: server.id, address: String::new() };
        let removed: Result<Empty, Error> =
            self.remote(leader, &self.server_token()).ask(&RaftRemove::SPEC, &request).await;
        self.reminders.send_modify(|count| *count = count.wrapping_add(1));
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
            let is_busy = self.operation.lock().as_ref().is_some_and(|operation| !operation.status.has_ended);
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
        Secret::new(self.server.state().system_metadata(SERVER_TOKEN).unwrap_or_default())
    }
}
