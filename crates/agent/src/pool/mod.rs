//! This agent's gossip pools: the LAN pool of its datacenter and, on servers, the WAN pool.
//!
//! The state machines are in `gossip` and the sockets in `net`. This module handles joining, leaving, keyrings, and the
//! member list that the rest of the agent reads.
//!
//! Invariants: reading the member list never blocks, and every member event updates it. A keyring change is written to
//! its file before it is acknowledged.

mod coordinates;
pub(crate) mod datacenters;
mod gateways;
mod join;
mod keys;
mod member;
mod migration;
pub(crate) mod pin;
pub(crate) mod probe;
mod record;
mod rejoin;
pub(crate) mod server_versions;
mod tags;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::route::servers::Pin;
use futures_util::FutureExt as _;
use go::Case as _;
use gossip::io::Peer;
use gossip::memberlist;
use gossip::serf::consul::{self, AgentTags, Migrating, PoolKind, ServerTags};
use gossip::serf::identity::Identity;
use gossip::serf::member::{MemberStatus, Tags};
use net::gateways::Gateways;
use state::coordinate::Coord;
use tokio::sync::{Notify, mpsc, watch};

use self::join::JoinFailure;
pub(crate) use self::join::resolve_servers;
pub use self::keys::{KeyringOperation, KeyringResponse};
pub(crate) use self::member::DirectPacket;
use self::member::Pool;
use self::migration::appearance;
use self::pin::Saved;
use self::tags::{adjusted, identity_of, set_identity, set_side};
use crate::Agent;

/// Maximum number of queued member and user events.
const EVENTS_MAX: usize = 4096;

const NO_POOL: &str = "this agent is not in a gossip pool";
/// How often to check that the LAN pool's servers are in the WAN pool. This is also checked on every change.
const FLOOD_INTERVAL: Duration = Duration::from_secs(30);
/// The interval while a server is missing from the WAN pool, since its first join may have failed.
const FLOOD_RETRY: Duration = Duration::from_secs(5);

/// A member of a pool, as the API shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub address: IpAddr,
    pub port: u16,
    pub tags: BTreeMap<String, String>,
    /// 0 none, 1 alive, 2 leaving, 3 left, 4 failed.
    pub status: u8,
    pub protocol_min: u8,
    pub protocol_max: u8,
    pub protocol_cur: u8,
    pub delegate_min: u8,
    pub delegate_max: u8,
    pub delegate_cur: u8,
}

impl Member {
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.status == 1
    }

    fn of(member: &gossip::serf::member::Member) -> Member {
        let [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur] = member.versions;
        Member {
            name: member.name.clone(),
            address: member.address.ip(),
            port: member.address.port(),
            tags: member.tags.clone(),
            status: member.status as u8,
            protocol_min,
            protocol_max,
            protocol_cur,
            delegate_min,
            delegate_max,
            delegate_cur,
        }
    }
}

/// Settings for one pool.
#[derive(Debug, Clone)]
pub struct PoolSettings {
    pub kind: PoolKind,
    /// Unique in the pool.
    pub name: String,
    pub bind: SocketAddr,
    /// How long failed members are remembered; `None` means three days.
    pub reconnect_timeout: Option<Duration>,
    pub rejoin_after_leave: bool,
    pub coordinates: bool,
    pub memberlist: memberlist::Config,
    pub join: JoinSettings,
    /// Set if the members of other datacenters are reached through mesh gateways.
    pub gateways: Option<Arc<Gateways>>,
}

/// Settings for joining at startup (`retry_join` and related keys).
#[derive(Debug, Clone, Default)]
pub struct JoinSettings {
    pub addresses: Vec<String>,
    pub interval: Duration,
    /// 0 for no limit.
    pub max_attempts: u64,
}

/// Gossip settings.
#[derive(Clone)]
pub struct GossipSettings {
    pub lan: PoolSettings,
    /// Servers only.
    pub wan: Option<PoolSettings>,
    /// The mesh gateways through which a server of a secondary datacenter joins the WAN pool.
    pub primary_gateways: JoinSettings,
    pub tags: AgentTags,
    /// A client agent asks the others to forget it after it has been unreachable for this long.
    pub advertise_reconnect_timeout: Option<Duration>,
    /// Absent for client agents.
    pub server: Option<ServerTags>,
    /// The base64-encoded key for a new keyring.
    pub encrypt: Option<String>,
    pub verify_incoming: bool,
    pub verify_outgoing: bool,
    /// `disable_keyring_file`
    pub keyring_file: bool,
    /// Where snapshots and keyrings are kept; `None` keeps nothing (-dev).
    pub data_dir: Option<PathBuf>,
}

/// The pools that this agent is in.
pub(crate) struct Pools {
    lan: Pool,
    wan: Option<Pool>,
    /// The LAN pool's tags without a migration and an identity.
    tags: Tags,
    migrating: watch::Sender<Option<Migrating>>,
    /// What a server announces.
    identity: watch::Sender<Identity>,
    /// What a client agent followed before its restart.
    saved: Pin,
    /// The gossip addresses of the servers that it used then.
    last_servers: Vec<SocketAddr>,
    /// No address of `retry_join` has answered yet.
    awaits_retry_join: AtomicBool,
    /// The operator has joined this server to another cluster. It announces none until it has a leader.
    hides_cluster: AtomicBool,
    /// The cluster that a `join` has made this client agent leave.
    left_behind: parking_lot::Mutex<Option<u64>>,
}

/// Events that the pools send to the agent.
pub(crate) enum PoolEvent {
    /// A member of this pool joined, left or changed.
    Members(PoolKind),
    User(gossip::serf::UserEvent),
}

impl Agent {
    /// Serf also joins the members from before a restart by itself, and other agents may join this one.
    fn announce_if_joined(&self) {
        let members = self.lan_view().unwrap_or_default();
        let own = &self.settings().node_name;
        if members.iter().any(|member| member.status == MemberStatus::Alive && member.name != *own) {
            self.shared.joined.notify_one();
        }
    }

    /// The key that encrypts LAN gossip now, as base64.
    pub(crate) fn gossip_key(&self) -> Option<acl::Secret> {
        self.pool(false)?.primary_key()
    }

    /// Replaces this agent's own keys of the LAN pool. Returns whether they have changed.
    pub(crate) async fn adopt_gossip_key(&self, base64: &str) -> bool {
        match (self.pool(false), gossip::keyring::Key::from_base64(base64)) {
            (Some(pool), Ok(key)) => pool.adopt_key(key).await,
            _ => false,
        }
    }

    /// Makes these this agent's own keys of the LAN pool.
    pub(crate) async fn set_gossip_keys(&self, keys: &state::member::GossipKeys) {
        let mut keys = keys.all().filter_map(|key| gossip::keyring::Key::from_base64(key.expose()).ok());
        let (Some(pool), Some(primary)) = (self.pool(false), keys.next()) else { return };

        let mut keyring = gossip::keyring::Keyring::new(primary);
        if keys.try_for_each(|key| keyring.install(key)).is_ok() {
            pool.set_keyring(keyring).await;
        }
    }

    /// Declares a member of the LAN pool failed.
    pub(crate) async fn evict(&self, member: &gossip::serf::member::Member) {
        if let Some(pool) = self.pool(false) {
            pool.evict(member).await;
        }
    }

    /// Starts gossip. Returns once the sockets are open; joining continues in the background.
    pub async fn start_gossip(&self, settings: GossipSettings) -> Result<(), String> {
        let (told, events) = mpsc::channel(EVENTS_MAX);
        let migrating = self.cluster().server().and_then(|server| appearance(server.stage(), 0));
        let Saved { pin: saved, servers: last_servers } =
            if settings.server.is_none() { self.load_pin().await } else { Saved::default() };
        let defers_rejoin = saved.cluster.is_some() && !settings.lan.join.addresses.is_empty();
        // The first gossip has the identity: client agents may know this server from another side.
        let identity = self.server_identity().unwrap_or_else(|| pin::announcement(saved));
        let tags = member::tags(&settings, PoolKind::Lan);
        let first_tags = adjusted(&tags, migrating, identity);
        let lan = Pool::enter(&settings, &settings.lan, first_tags, told.clone(), None, defers_rejoin).await?;
        let wan = match &settings.wan {
            Some(wan) => {
                let mut tags = member::tags(&settings, PoolKind::Wan);
                set_side(&mut tags, identity);
                Some(Pool::enter(&settings, wan, tags, told, Some(&lan), false).await?)
            }
            None => None,
        };
        let pools = Arc::new(Pools {
            lan,
            wan,
            tags,
            migrating: watch::Sender::new(migrating),
            identity: watch::Sender::new(identity),
            saved,
            last_servers: last_servers.clone(),
            left_behind: parking_lot::Mutex::default(),
            awaits_retry_join: AtomicBool::new(!settings.lan.join.addresses.is_empty()),
            hides_cluster: AtomicBool::new(false),
        });
        if self.shared.pools.set(Arc::clone(&pools)).is_err() {
            return Err("gossip has already been started".to_owned());
        }
        let flood = Arc::new(Notify::new());
        tokio::spawn(self.clone().handle_pool_events(events, Arc::clone(&flood)));
        tokio::spawn(self.clone().keep_flooding(flood));
        tokio::spawn(self.clone().keep_datacenters_current());
        tokio::spawn(self.clone().report_coordinates());
        // The addresses behind mesh gateways belong to other networks.
        if settings.wan.as_ref().is_some_and(|wan| wan.gateways.is_none()) {
            tokio::spawn(self.clone().watch_remote_sides());
        }
        tokio::spawn(self.clone().join_through_gateways(settings.primary_gateways));

        if defers_rejoin {
            tokio::spawn(pools.lan.clone().return_or_move(last_servers, settings.lan.join, self.clone()));
        } else if !settings.lan.join.addresses.is_empty() {
            tokio::spawn(pools.lan.clone().keep_joining(settings.lan.join, self.clone()));
        }

        let wan_join = settings.wan.map(|wan| wan.join).filter(|join| !join.addresses.is_empty());
        if let Some((wan, join)) = pools.wan.clone().zip(wan_join) {
            let agent = self.clone();
            tokio::spawn(async move {
                agent.may_join_wan().await;
                wan.keep_joining(join, agent).await;
            });
        }
        Ok(())
    }

    fn server_identity(&self) -> Option<Identity> {
        let view = self.cluster().server()?.position().borrow().clone();
        let identity = identity_of(&view);
        let Some(pools) = self.shared.pools.get() else { return Some(identity) };

        pools.hides_cluster.fetch_and(view.leader.is_none(), Ordering::Relaxed);
        Some(if pools.hides_cluster.load(Ordering::Relaxed) {
            Identity { cluster: None, ..identity }
        } else {
            identity
        })
    }

    /// What this client agent followed before its restart.
    pub(crate) fn saved_pin(&self) -> Pin {
        self.shared.pools.get().map(|pools| pools.saved).unwrap_or_default()
    }

    /// Changes this server's tags if its identity or the stage of its migration asks for that.
    pub(crate) async fn appear_as(&self, migrating: Option<Migrating>) {
        let Some(pools) = self.shared.pools.get() else { return };
        let identity = self.server_identity().unwrap_or_default();
        if *pools.migrating.borrow() == migrating && *pools.identity.borrow() == identity {
            return;
        }

        // Outside the WAN pool, this server has seen a rotation of the keys only in the LAN pool.
        let was_outside = pools.migrating.borrow().is_some_and(|before| !before.joins_wan);
        let enters = was_outside && migrating.is_some_and(|now| now.joins_wan);
        if let Some(wan) = pools.wan.as_ref().filter(|wan| enters && wan.view().len() == 1) {
            wan.copy_keys_of(&pools.lan).await;
        }

        if let Some(wan) = &pools.wan
            && let Err(error) = wan.edit_tags(move |tags| set_side(tags, identity)).await
        {
            tracing::debug!(target: "agent.server", error, "failed to change the tags in the WAN pool");
        }

        let wanted = adjusted(&pools.tags, migrating, identity);
        match pools.lan.edit_tags(|tags| *tags = wanted).await {
            Ok(()) => {
                pools.migrating.send_replace(migrating);
                pools.identity.send_replace(identity);
            }
            // A server's identity may change after it has left the pool.
            Err(_) if pools.lan.stop_token().is_cancelled() => {}
            Err(error) => tracing::error!(target: "agent.server", error, "failed to change the gossip tags"),
        }
    }

    /// Sets a client agent's tags with its cluster and its history.
    pub(crate) async fn gossip_identity(&self, identity: Identity) {
        let Some(lan) = self.pool(false) else { return };
        if let Err(error) = lan.edit_tags(move |tags| set_identity(tags, identity)).await {
            tracing::debug!(target: "agent", error, "failed to change the gossip tags");
        }
    }

    /// Sets a tag of this agent, unless it has this value. An empty one removes the tag.
    pub(crate) async fn set_own_tag(&self, tag: &'static str, value: String) {
        let Some(pools) = self.shared.pools.get() else { return };
        let (members, name) = (pools.lan.view(), &self.settings().node_name);
        if members.iter().any(|own| own.name == *name && own.tag(tag) != value) {
            let edit = move |tags: &mut Tags| {
                tags.remove(tag);
                tags.extend((!value.is_empty()).then(|| (tag.to_owned(), value)));
            };
            if let Err(error) = pools.lan.edit_tags(edit).await {
                tracing::warn!(target: "agent", error, tag, "failed to change the gossip tags");
            }
        }
    }

    /// Until a take-over begins, other datacenters must not send their requests to a migrating server.
    async fn may_join_wan(&self) {
        let Some(mut migrating) = self.shared.pools.get().map(|pools| pools.migrating.subscribe()) else { return };
        drop(migrating.wait_for(|migrating| migrating.is_none_or(|migrating| migrating.joins_wan)).await);
    }

    /// The LAN member to join instead of this failed one.
    pub(crate) async fn to_reconnect(
        &self,
        failed: &gossip::serf::member::Member,
    ) -> Option<gossip::serf::member::Member> {
        self.pool(false)?.to_reconnect(failed.clone()).await
    }

    fn pool(&self, wan: bool) -> Option<&Pool> {
        let pools = self.shared.pools.get()?;
        if wan { pools.wan.as_ref() } else { Some(&pools.lan) }
    }

    /// The members of a pool; `None` if this agent is not in it.
    #[must_use]
    pub fn members(&self, wan: bool) -> Option<Vec<Member>> {
        Some(self.pool(wan)?.view().iter().map(Member::of).collect())
    }

    /// The LAN pool's members as gossip knows them.
    pub(crate) fn lan_view(&self) -> Option<Arc<Vec<gossip::serf::member::Member>>> {
        Some(self.pool(false)?.view())
    }

    /// The members of the LAN pool from before the restart that gossip does not know now.
    pub(crate) fn missing_members(&self) -> Vec<(String, SocketAddr)> {
        self.pool(false).map(|lan| lan.missing()).unwrap_or_default()
    }

    /// How many of the last 32 answered probes in the LAN pool needed more than their first ping.
    pub(crate) async fn late_probes(&self) -> Option<u32> {
        self.pool(false)?.late_probes().await
    }

    /// Describes the agents that the LAN pool keeps out, because a member has their name or node ID.
    pub(crate) async fn doubles(&self) -> Vec<String> {
        match self.pool(false) {
            Some(pool) => pool.doubles().await,
            None => Vec::new(),
        }
    }

    /// The agents that the LAN pool has lately refused, because a member at another address has their name.
    pub(crate) async fn claimants(&self) -> Vec<gossip::serf::member::Member> {
        match self.pool(false) {
            Some(pool) => pool.claimants().await,
            None => Vec::new(),
        }
    }

    /// The WAN pool's members as gossip knows them.
    pub(crate) fn wan_view(&self) -> Option<Arc<Vec<gossip::serf::member::Member>>> {
        Some(self.pool(true)?.view())
    }

    /// Joins through these addresses (`host` or `host:port`); returns how many were reached.
    pub async fn join(&self, addresses: &[String], wan: bool) -> Result<usize, String> {
        let pool = self.pool(wan).ok_or(match wan {
            true if self.is_managed() => "the federation of a managed cluster is not supported yet",
            true => "WAN Federation is disabled",
            false => NO_POOL,
        })?;
        let reached = pool.join(addresses).await?;
        if !wan {
            self.shared.joined.notify_one();
        }
        Ok(reached)
    }

    /// Like [`Agent::join`] for the LAN pool, with the kind of the error.
    pub(crate) async fn join_lan(&self, address: &str) -> Result<(), JoinFailure> {
        let pool = self.pool(false).ok_or_else(|| JoinFailure::from(NO_POOL.to_owned()))?;
        pool.join_any(&[address.to_owned()], Vec::new()).await?;

        self.shared.joined.notify_one();
        Ok(())
    }

    /// Gives up the members of the own cluster, so that the one at this address accepts the join.
    pub(crate) async fn change_cluster(&self, address: &str) -> Result<(), String> {
        let pools = self.shared.pools.get().ok_or(NO_POOL)?;
        if self.cluster().server().is_some() {
            pools.hides_cluster.store(true, Ordering::Relaxed);
            let migrating = *pools.migrating.borrow();
            self.appear_as(migrating).await;
        }

        let before = pools.lan.view();
        pools.lan.give_up_members().await;
        let joined = self.join_lan(address).await;
        if joined.is_ok() && self.cluster().server().is_none() {
            let mut servers =
                before.iter().filter(|it| it.status == MemberStatus::Alive && consul::server(it).is_some());
            *pools.left_behind.lock() = servers.find_map(|server| Identity::read(&server.tags).cluster);
        }
        pools.hides_cluster.fetch_and(joined.is_ok(), Ordering::Relaxed);
        joined.map_err(|failure| failure.text)
    }

    /// Whether this member has stayed in the cluster that this agent was ordered to leave. Gossip lists it as failed.
    pub(crate) fn has_left_behind(&self, member: &gossip::serf::member::Member) -> bool {
        let left = self.shared.pools.get().and_then(|pools| *pools.left_behind.lock());
        member.status == MemberStatus::Failed && left.is_some() && Identity::read(&member.tags).cluster == left
    }

    /// Marks a failed member as left: in the WAN pool if `wan` is set, otherwise in both pools.
    pub async fn force_leave(&self, node: &str, prune: bool, wan: bool) -> Result<(), String> {
        let datacenter = &self.settings().datacenter;
        let is_full = wan || node.ends_with(&format!(".{datacenter}"));
        let there = if is_full { node.to_owned() } else { consul::wan_name(node, datacenter) };
        let here = self.pool(false).filter(|_| !wan).map(|pool| (pool, node.to_owned(), "LAN"));
        let mut found = false;
        let mut faults = String::new();
        for (pool, name, kind) in here.into_iter().chain(self.pool(true).map(|pool| (pool, there, "WAN"))) {
            // Compat: the lookup ignores case, but the removal is case-sensitive.
            if pool.view().iter().any(|member| member.name.lower_case() == name.lower_case()) {
                found = true;
                if let Err(error) = pool.force_leave(&name, prune).await {
                    faults.push_str(&format!("\t* could not remove failed node from {kind}: {error}\n"));
                }
            }
        }
        match (found, faults.matches('\n').count()) {
            // Compat: for the WAN pool, the error omits the name.
            (false, _) => Err(format!("agent: No node found with name '{}'", if wan { "" } else { node })),
            (true, 0) => Ok(()),
            (true, 1) => Err(format!("1 error occurred:\n{faults}\n")),
            (true, count) => Err(format!("{count} errors occurred:\n{faults}\n")),
        }
    }

    /// Leaves all pools. Returns `false` if gossip has not started.
    pub(crate) async fn leave_pools(&self) -> bool {
        let Some(pools) = self.shared.pools.get() else { return false };
        let wan = async {
            if let Some(wan) = &pools.wan {
                wan.leave().await;
            }
        };
        tokio::join!(wan, pools.lan.leave());
        true
    }

    /// Stops gossip without notifying the other members.
    pub fn stop_gossip(&self) {
        let Some(pools) = self.shared.pools.get() else { return };
        for pool in pools.wan.iter().chain([&pools.lan]) {
            pool.stop();
        }
    }

    /// Serf statistics.
    pub async fn pool_stats(&self, wan: bool) -> Option<BTreeMap<String, String>> {
        self.pool(wan)?.stats().await
    }

    /// Sets the gauges of the pools.
    pub(crate) async fn report_pools(&self) {
        for (wan, network) in [(false, "lan"), (true, "wan")] {
            if let Some(pool) = self.pool(wan) {
                pool.report(network).await;
            }
        }
    }

    /// This agent's network coordinate in the pool.
    pub async fn own_coordinate(&self, wan: bool) -> Option<Coord> {
        self.pool(wan)?.own_coordinate().await
    }

    /// This agent's WAN coordinate, and the known coordinates of other WAN members by name.
    pub(crate) async fn wan_coordinates(&self) -> Option<(Option<Coord>, BTreeMap<String, Coord>)> {
        self.pool(true)?.coordinates().await
    }

    /// Runs a keyring operation on all of this agent's pools, or only on the LAN pool if `local_only` is set.
    pub async fn keyring(
        &self,
        operation: KeyringOperation,
        relay_factor: u8,
        local_only: bool,
    ) -> Vec<KeyringResponse> {
        let Some(pools) = self.shared.pools.get() else { return Vec::new() };
        let mut answers = Vec::new();
        // The WAN pool first, as Consul lists them.
        for pool in pools.wan.iter().filter(|_| !local_only).chain([&pools.lan]) {
            answers.push(pool.keys(&operation, relay_factor, &self.settings().datacenter).await);
        }
        answers
    }

    /// Sends a user event to the LAN pool.
    pub(crate) async fn gossip_event(&self, name: String, payload: bytes::Bytes) -> Result<(), String> {
        let Some(pool) = self.pool(false) else { return Err(NO_POOL.to_owned()) };
        pool.user_event(name, payload).await
    }

    /// The packets that other agents send to this one. Only the first call gets them.
    pub(crate) fn take_direct_packets(&self) -> Option<mpsc::Receiver<bytes::Bytes>> {
        self.pool(false)?.take_direct_packets()
    }

    /// The same for the messages of `cluster::features::unsynced`.
    pub(crate) fn take_unsynced_packets(&self) -> Option<mpsc::Receiver<bytes::Bytes>> {
        self.pool(false)?.take_unsynced_packets()
    }

    /// Sends packets to members of the LAN pool. Returns this member's health score.
    pub(crate) async fn send_direct(&self, packets: Vec<(String, bytes::Bytes)>) -> Option<u32> {
        self.pool(false)?.send_direct(packets).await
    }

    /// Like [`Agent::send_direct`], for the few packets that must arrive although UDP is blocked.
    pub(crate) async fn send_insistently(&self, packets: Vec<DirectPacket>) {
        if let Some(pool) = self.pool(false) {
            pool.send_insistently(packets).await;
        }
    }

    async fn handle_pool_events(self, mut events: mpsc::Receiver<PoolEvent>, flood: Arc<Notify>) {
        loop {
            tokio::select! {
                told = events.recv() => match told {
                    Some(PoolEvent::Members(PoolKind::Lan)) => {
                        self.shared.servers_changed.notify_one();
                        self.shared.datacenters_changed.notify_one();
                        flood.notify_one();
                        self.announce_if_joined();
                    }
                    Some(PoolEvent::Members(PoolKind::Wan)) => self.shared.datacenters_changed.notify_one(),
                    Some(PoolEvent::User(event)) => self.take_user_event(&event),
                    None => return,
                },
                () = self.stopped() => return,
            }
        }
    }

    /// Runs as a separate task, since an unresponsive server blocks it.
    async fn keep_flooding(self, flood: Arc<Notify>) {
        let (mut pause, mut has_joined) = (FLOOD_INTERVAL, false);
        loop {
            tokio::select! {
                () = flood.notified() => {}
                () = tokio::time::sleep(pause) => {}
                () = self.stopped() => return,
            }
            if self.may_join_wan().now_or_never().is_none() {
                continue;
            }
            pause = if self.flood(&mut has_joined).await { FLOOD_INTERVAL } else { FLOOD_RETRY };
        }
    }

    /// Joins the servers of the LAN pool to the WAN pool, so that operators only need to join one pool. Returns `true`
    /// if they were all members already.
    ///
    /// Until one join has succeeded, this also joins servers that are already members. Gossip can tell a restarted
    /// server about one member, but only a join or a full sync gives it the whole list.
    async fn flood(&self, has_joined: &mut bool) -> bool {
        let (Some(lan), Some(wan)) = (self.pool(false), self.pool(true)) else { return true };
        let there = wan.view();
        let is_there = |name: &str| there.iter().any(|known| known.name == name && known.status == MemberStatus::Alive);
        let lan = lan.view();
        let alive = lan.iter().filter(|member| member.status == MemberStatus::Alive);
        let missing = alive.filter_map(consul::any_server).filter(|server| {
            let is_peer = server.wan_join_port != 0 && server.name != self.settings().node_name;
            is_peer && !(*has_joined && is_there(&consul::wan_name(&server.name, &server.datacenter)))
        });
        let peers: Vec<Peer> = missing
            .map(|server| Peer {
                name: consul::wan_name(&server.name, &server.datacenter),
                address: SocketAddr::new(server.address.ip(), server.wan_join_port),
            })
            .collect();
        if peers.is_empty() {
            return true;
        }
        match wan.join_peers(peers).await {
            Ok(joined) => {
                *has_joined |= joined.reached > 0;
                for (_, error) in joined.errors {
                    tracing::debug!(error, "failed to reach a local server in the WAN pool");
                }
            }
            Err(error) => tracing::debug!(error, "failed to join local servers to the WAN pool"),
        }
        false
    }
}
