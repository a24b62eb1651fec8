//! Bootstraps the cluster, reports gossip members to the leader's tasks, and transfers leadership when a server leaves.
//!
//! Invariants: a server that already belongs to a cluster never bootstraps a new one.
//!
//! Not here: which servers join and vote (`server::leader`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster::Features;
use gossip::serf::consul;
use gossip::serf::identity::{Identity, Side};
use gossip::serf::member::{Member, MemberStatus};
use rand::RngExt as _;
use server::{BootstrapOutcome, ClusterView, Peer, Server};
use tokio::task::JoinSet;
use tokio::time::Instant;
use wire::duration::GoDuration;

use crate::Agent;
use crate::pool::server_versions::runs_consul;
use crate::role::membership::{Reporter, own_servers};
use crate::role::moves::Moves;

/// How often the member list is checked, even without a change.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Compat: how long a leaving server waits to be removed from the raft configuration.
const REMOVAL_MAX: Duration = Duration::from_secs(5);
/// How long a stopping server waits for another leader, and then for the writes that it has accepted.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);
const WRITES_MAX: Duration = Duration::from_secs(2);
/// It then still sends the last responses, and turns busy agents away.
const LINGER: Duration = Duration::from_millis(200);
/// The interval between bootstrap attempts, with 50% jitter.
const BOOTSTRAP_INTERVAL: Duration = Duration::from_millis(500);
/// A server whose Raft has a leader waits this long for gossip to find the others. It then joins them at this interval.
const LONELY_MAX: Duration = Duration::from_secs(2);
const JOIN_INTERVAL: Duration = Duration::from_secs(30);

impl Agent {
    /// Bootstraps the cluster or waits to be added, and reports members to the leader's tasks. Runs until the agent
    /// stops. `expect` is the number of servers needed to bootstrap; zero means wait to be added.
    pub async fn maintain_server_membership(self, features: Arc<Features>, expect: usize) {
        let server = features.server.clone();
        let (mut position, mut force_leaves) = (server.position(), server.force_leaves());
        let (mut reporter, mut told, mut up, mut led) = (Reporter::default(), String::new(), BTreeSet::new(), false);
        let (mut reminders, mut migration_knows) = (features.migration.migration_reminders(), Arc::default());
        let mut absent = self.watch_absent(Server::clone(&server));
        let mut cluster = None;
        let mut asking = JoinSet::new();
        let mut moves = Moves::default();
        let mut next_join = Instant::now() + LONELY_MAX;
        loop {
            let current = position.borrow_and_update().clone();
            let members = self.lan_view().unwrap_or_default();
            self.follow_migration(&features, &members, &mut migration_knows).await;
            if current.identity.cluster.is_some_and(|id| cluster.replace(id).is_some_and(|before| before != id)) {
                tokio::spawn(self.clone().join_pool_of(Arc::clone(&current)));
            }
            if !is_outside_of_pool(&current, &members) {
                next_join = Instant::now() + LONELY_MAX;
            } else if next_join <= Instant::now() {
                next_join = Instant::now() + JOIN_INTERVAL;
                tokio::spawn(self.clone().join_pool_of(Arc::clone(&current)));
            }

            moves.follow(&self, &server, &members, &current).await;
            self.note_servers_up(&mut up, own_servers(&members, false).map(|known| known.name).collect());
            ask_older_servers(&server, &members, &current, &mut asking);
            reporter.report(&server, &members, &current);
            if current.leads && !led {
                self.announce_leadership().await;
            }
            led = current.leads;
            let is_member = !current.configuration.peers.is_empty();
            let pause = if is_member || expect == 0 {
                POLL_INTERVAL
            } else {
                self.try_bootstrap(&server, expect, &mut told).await;
                BOOTSTRAP_INTERVAL.mul_f64(rand::rng().random_range(0.5..1.5))
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                changed = position.changed() => if changed.is_err() { return },
                changed = force_leaves.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let names = force_leaves.borrow_and_update().clone();
                    tokio::spawn(self.clone().force_out(names));
                }
                () = self.shared.servers_changed.notified() => {}
                () = reporter.answered() => {}
                Ok(()) = absent.changed() => reporter.set_absent(absent.borrow_and_update().clone()),
                _ = reminders.changed() => {}
                () = self.stopped() => return,
            }
        }
    }

    /// This server has gone over to another cluster, or was repaired, and is not in that pool yet. Raft knows no gossip
    /// ports, so it tries its own.
    async fn join_pool_of(self, view: Arc<ClusterView>) {
        let others = view.configuration.peers.values().filter_map(|peer| peer.address.parse::<SocketAddr>().ok());
        let members = self.lan_view().unwrap_or_default();
        let Some(own) = members.iter().find(|member| member.name == self.settings().node_name) else { return };

        let addresses: Vec<_> = others.map(|rpc| SocketAddr::new(rpc.ip(), own.address.port()).to_string()).collect();
        if let Err(error) = self.join(&addresses, false).await {
            tracing::warn!(target: "agent.server", %error, "failed to join the pool of the cluster: use `curule join`");
        }
    }

    /// Force-leaves the failed servers that the leader has decided to remove.
    async fn force_out(self, names: Vec<String>) {
        for name in names {
            if let Err(error) = self.force_leave(&name, false, false).await {
                tracing::warn!(target: "agent.server.autopilot", name, %error, "cannot force-leave a failed server");
            }
        }
    }

    /// Announces the new leader with a user event. This is only a hint: agents that miss it learn the leader by RPC.
    async fn announce_leadership(&self) {
        let name = self.settings().node_name.clone().into_bytes();
        if let Err(error) = self.gossip_event(consul::NEW_LEADER.to_owned(), name.into()).await {
            tracing::debug!(target: "agent.server", %error, "failed to announce the new leader");
        }
    }

    /// Once all expected servers are present, bootstraps the cluster or leaves that to another server.
    async fn try_bootstrap(&self, server: &Server, expect: usize, told: &mut String) {
        let mut tell = |text: String| {
            if *told != text {
                tracing::info!(target: "agent.server", "{text}");
                *told = text;
            }
        };
        let members = self.lan_view().unwrap_or_default();
        let servers: Vec<_> = own_servers(&members, server.stage().is_some()).collect();
        if let Some(other) = servers.iter().find(|other| other.expect != 0 && other.expect != expect as i64) {
            tell(format!(
                "Member has a conflicting expect value. All nodes should expect the same number. member={}",
                other.name
            ));
            return;
        }
        if let Some(other) = servers.iter().find(|other| other.bootstrap) {
            tell(format!("Member has bootstrap mode. Expect disabled. member={}", other.name));
            return;
        }
        let founders: Vec<_> = servers
            .iter()
            .filter(|server| server.expect != 0 && !server.read_replica)
            .map(|server| (server.id.clone(), server.address.to_string()))
            .collect();
        if founders.len() < expect {
            tell(format!("waiting for servers to bootstrap the cluster: found {} of {expect}", founders.len()));
            return;
        }
        match server.try_bootstrap_cluster(founders).await {
            Ok(BootstrapOutcome::Done) => tell("bootstrapped the cluster".to_owned()),
            Ok(BootstrapOutcome::LeftTo(id)) => tell(format!("server {id} will bootstrap the cluster")),
            Ok(BootstrapOutcome::Exists(id)) => {
                tell(format!("server {id} already belongs to a cluster; waiting to be added"));
            }
            Ok(BootstrapOutcome::NotYet(reason)) => tell(format!("cannot bootstrap the cluster yet: {reason}")),
            Err(error) => tell(format!("failed to bootstrap the cluster: {error}")),
        }
    }

    /// Transfers leadership before leaving, so that the others continue without an election. The new leader removes
    /// this server from the configuration when gossip reports that it has left.
    pub(crate) async fn leave_servers(&self) {
        let Some(server) = self.cluster().server() else { return };
        let view = server.position().borrow().clone();
        let is_one_of_several = view.leads_raft() && view.configuration.voters() > 1;
        if is_one_of_several && let Err(error) = server.transfer_leadership(None).await {
            tracing::warn!(target: "agent.server", %error, "leadership could not be handed over");
        }
    }

    /// Call it before a server stops. It hands over if it leads, and moves the writes of other agents to other servers.
    pub async fn step_aside(&self) {
        let Some(server) = self.cluster().server() else { return };
        if server.position().borrow().configuration.peers.len() < 2 {
            return;
        }

        server.announce_stop();
        // Raft may wait for a hung disk, or for servers that are stopping too.
        let _ = tokio::time::timeout(HAND_OVER_MAX, self.leave_servers()).await;
        server.mark_left();
        let _ = tokio::time::timeout(WRITES_MAX, server.finish_writes()).await;
        tokio::time::sleep(LINGER).await;
    }

    /// After leaving the pool, waits until this server is removed from the raft configuration. Its vote may be needed
    /// for that, or to remove another server that is leaving at the same time.
    pub(crate) async fn await_removal(&self) {
        let Some(server) = self.cluster().server() else { return };
        let mut position = server.position();
        let is_out = async {
            loop {
                let current = position.borrow_and_update().clone();
                let peers = &current.configuration.peers;
                if current.configuration.peer(server.node_id()).is_none() || peers.len() == 1 {
                    return;
                }
                if current.leads_raft() {
                    // Another leaving server may have transferred leadership to this one. A failed transfer is retried.
                    let _ = server.transfer_leadership(None).await;
                }
                let _ = tokio::time::timeout(POLL_INTERVAL, position.changed()).await;
            }
        };
        if tokio::time::timeout(REMOVAL_MAX, is_out).await.is_err() {
            tracing::warn!(
                target: "agent.server",
                "leaving while still in the raft configuration: the others need its vote"
            );
        }
    }

    /// Keeps a server that has left running for `time`, so that the calls of client agents finish or move to other
    /// servers. Returns at once if there are no client agents.
    pub async fn drain(&self, time: Duration) {
        let Some(server) = self.cluster().server() else { return };
        server.mark_left();
        let members = self.lan_view().unwrap_or_default();
        if members.iter().any(|member| member.status == MemberStatus::Alive && consul::server(member).is_none()) {
            tracing::info!(target: "agent.server", drain_time = %GoDuration::from(time), "Waiting to drain RPC traffic");
            tokio::time::sleep(time).await;
        }
    }

    /// The node names of the servers that gossip knows, by their node ids.
    #[must_use]
    pub fn server_names(&self) -> BTreeMap<String, String> {
        let members = self.lan_view().unwrap_or_default();
        // The live name of a renamed server comes last, and replaces the old one.
        let alive = members.iter().filter(|member| member.status == MemberStatus::Alive);
        let servers = members.iter().chain(alive).filter_map(consul::any_server).map(|server| (server.id, server.name));
        let settings = self.settings();
        servers.chain([(settings.node_id.clone(), settings.node_name.clone())]).collect()
    }
}

/// While this server has bootstrapped and has no data, asks the servers that announce no side for their cluster.
fn ask_older_servers(server: &Server, members: &[Member], view: &ClusterView, asking: &mut JoinSet<()>) {
    while asking.try_join_next().is_some() {}
    if !asking.is_empty() || view.identity.cluster.is_some() || view.configuration.voters() != 1 {
        return;
    }

    let alive = members.iter().filter(|member| member.status == MemberStatus::Alive && !runs_consul(member));
    let older = alive.filter(|member| Identity::read(&member.tags).side == Side::Unknown);

    for other in older.filter_map(consul::server).filter(|other| view.configuration.peer(&other.id).is_none()) {
        let server = server.clone();
        let peer = Peer { id: other.id, address: other.address.to_string(), voter: false };
        asking.spawn(async move { server.meet_older_server(peer).await });
    }
}

/// Whether Raft has found other servers, while gossip has never heard of another member.
fn is_outside_of_pool(view: &ClusterView, members: &[Member]) -> bool {
    let is_alone = matches!(members, [own] if own.status == MemberStatus::Alive);
    is_alone && view.leader.is_some() && view.configuration.voters() > 1
}
