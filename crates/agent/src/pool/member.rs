//! One gossip pool: the handle to its state machine, pending requests, and the member list.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use gossip::coordinate::Coordinate;
use gossip::delegate::NodeState;
use gossip::envelope::Envelope;
use gossip::keyring::{Key, Keyring};
use gossip::memberlist::{Joined, budget};
use gossip::serf::consul::{self, LanAdmission, PoolKind, WanAdmission};
use gossip::serf::member::{Member, MemberStatus};
use gossip::serf::{Admission, BroadcastId, Config, Event, JoinId, KeyAnswer, Output, QueryId, Serf, Setup};
use net::gossip::{Clock, Handle, STREAM_TIMEOUT, bind, drive};
use parking_lot::Mutex;
use state::coordinate::Coord;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::keys::{KeyringOperation, Keyrings};
use super::record::Record;
use super::{GossipSettings, PoolEvent, PoolSettings};

/// Timeout for leaving the pool.
const LEAVE_MAX: Duration = Duration::from_secs(10);
/// The member list is refreshed this often, in case an event was lost.
const REFRESH: Duration = Duration::from_secs(10);
/// No event says that a leaving member is alive again. The leader adds a new server only when it is.
const REFRESH_WHILE_LEAVING: Duration = Duration::from_millis(200);
/// Copying the list takes a few microseconds per member. This pause after each copy limits that to a few percent of a core.
const PAUSE_PER_MEMBER: Duration = Duration::from_micros(100);
/// How many packets from other agents may wait.
const DIRECT_MAX: usize = 1024;

/// A packet for one member.
pub(crate) struct DirectPacket {
    pub to: String,
    pub payload: Bytes,
    /// UDP may not reach that member.
    pub needs_tcp: bool,
}

impl DirectPacket {
    pub(crate) fn new(to: String, payload: Bytes) -> Self {
        DirectPacket { to, payload, needs_tcp: false }
    }
}

/// A handle to a pool that this agent is in.
#[derive(Clone)]
pub(super) struct Pool {
    shared: Arc<Shared>,
}

struct Shared {
    envelope: Arc<ArcSwap<Envelope>>,
    kind: PoolKind,
    handle: Handle<Serf>,
    view: ArcSwap<Vec<Member>>,
    /// The names and addresses of the members that were alive when this agent last ran.
    remembered: BTreeMap<String, String>,
    changed: Arc<Notify>,
    waiting: Arc<Mutex<PendingRequests>>,
    /// Until its one reader has taken it.
    direct_packets: Mutex<Option<mpsc::Receiver<Bytes>>>,
    unsynced_packets: Mutex<Option<mpsc::Receiver<Bytes>>>,
    stop: CancellationToken,
}

/// Response channels of pending requests.
#[derive(Default)]
struct PendingRequests {
    joins: BTreeMap<JoinId, oneshot::Sender<Joined>>,
    broadcasts: BTreeMap<BroadcastId, oneshot::Sender<bool>>,
    keys: BTreeMap<QueryId, oneshot::Sender<KeyAnswer>>,
    left: Vec<oneshot::Sender<()>>,
}

impl Pool {
    /// The members from before the restart that are not in the pool.
    pub(super) fn missing(&self) -> Vec<(String, std::net::SocketAddr)> {
        let mut remembered = self.shared.remembered.clone();
        for member in self.view().iter() {
            remembered.remove(&member.name);
        }
        remembered.into_iter().filter_map(|(name, address)| Some((name, address.parse().ok()?))).collect()
    }

    pub(super) fn primary_key(&self) -> Option<acl::Secret> {
        Some(acl::Secret::new(self.shared.envelope.load().keyring.as_ref()?.primary().to_base64()))
    }

    /// Makes this the only key of this member, unless it is the primary one already. Returns whether it has changed.
    pub(super) async fn adopt_key(&self, key: Key) -> bool {
        let adopt = move |serf: &mut Serf, _, out: &mut Vec<Output>| {
            let differs = serf.keyring().is_some_and(|keyring| *keyring.primary() != key);
            if differs {
                serf.replace_keyring(Keyring::new(key), out);
            }
            differs
        };
        self.shared.handle.run(adopt).await.unwrap_or(false)
    }

    pub(super) async fn set_keyring(&self, keyring: Keyring) {
        let set = move |serf: &mut Serf, _, out: &mut Vec<Output>| {
            if serf.keyring() != Some(&keyring) {
                serf.replace_keyring(keyring, out);
            }
        };
        let _ = self.shared.handle.run(set).await;
    }

    /// Takes the keys of another pool of this agent. This one must have no other members.
    pub(super) async fn copy_keys_of(&self, other: &Pool) {
        let [own, wanted] = [self, other].map(|pool| pool.shared.envelope.load().keyring.clone());
        let (Some(own), Some(wanted)) = (own, wanted) else { return };
        let installs = wanted.keys().iter().map(|key| KeyringOperation::Install(key.to_base64()));
        let surplus = own.keys().iter().filter(|key| !wanted.keys().contains(key));
        let changes = installs
            .chain([KeyringOperation::Use(wanted.primary().to_base64())])
            .chain(surplus.map(|key| KeyringOperation::Remove(key.to_base64())));
        for change in changes.collect::<Vec<_>>() {
            let error = self.keys(&change, 0, "").await.error;
            if !error.is_empty() {
                return tracing::error!(target: "agent.server.migration", error, "failed to copy the gossip keys");
            }
        }
    }

    pub(super) async fn enter(
        all: &GossipSettings,
        settings: &PoolSettings,
        tags: gossip::serf::member::Tags,
        told: mpsc::Sender<PoolEvent>,
        lan: Option<&Pool>,
        defers_rejoin: bool,
    ) -> Result<Pool, String> {
        let sockets = bind(settings.bind).await.map_err(|error| {
            let (pool, address) = (name_of(settings.kind), settings.bind);
            let reason = go::reason(&error);
            let part = match all.server {
                Some(_) => format!("server: Failed to start {pool} Serf"),
                None => "client: Failed to start lan serf".to_owned(),
            };
            format!(
                "Failed to start Consul {part}: Failed to create memberlist: Could not set up network transport: failed \
                 to obtain an address: Failed to start TCP listener on {:?} port {}: listen tcp {address}: bind: {reason}",
                address.ip().to_string(),
                address.port()
            )
        })?;
        let keyrings = Keyrings::open(all, settings.kind).await?;
        let record = Record::open(all.data_dir.as_deref(), settings.kind, settings.rejoin_after_leave).await?;
        let keyring = keyrings.current();
        let envelope = |keyring| Envelope {
            keyring,
            verify_incoming: all.verify_incoming,
            verify_outgoing: all.verify_outgoing,
            ..Envelope::default()
        };
        let shown_envelope = Arc::new(ArcSwap::from_pointee(envelope(keyring.clone().map(Arc::new))));
        let mut memberlist = settings.memberlist.clone();
        memberlist.packet_overhead = budget::envelope(0, keyring.is_some());
        let clock = Clock::start();
        let mut outputs = Vec::new();
        let usual = Config::consul(&settings.name, tags);
        let setup = Setup {
            config: Config {
                reconnect_timeout: settings.reconnect_timeout.unwrap_or(usual.reconnect_timeout),
                rejoin_after_leave: settings.rejoin_after_leave,
                defers_rejoin,
                coordinates: settings.coordinates,
                ..usual
            },
            memberlist,
            admission: admission(all, settings, lan),
            keyring,
            seed: rand::random(),
            snapshot: record.replayed(),
        };
        let machine = Serf::new(setup, clock.now(), &mut outputs)?;
        let view = machine.members().cloned().collect();
        let (changed, waiting) = (Arc::new(Notify::new()), Arc::new(Mutex::new(PendingRequests::default())));
        let stop = CancellationToken::new();
        let remembered = record.replayed().map(|replayed| replayed.alive).unwrap_or_default();
        let record = record.keep();
        let (kept, mut changes) = mpsc::channel(16);
        let (direct, direct_packets) = mpsc::channel(DIRECT_MAX);
        let (unsynced, unsynced_packets) = mpsc::channel(DIRECT_MAX);
        let above = {
            let (told, is_lan) = (told.clone(), settings.kind == PoolKind::Lan);
            let (changed, waiting, sealing) = (Arc::clone(&changed), Arc::clone(&waiting), Arc::clone(&shown_envelope));
            let (verify_incoming, verify_outgoing) = (all.verify_incoming, all.verify_outgoing);
            move |output: Output| match output {
                // The state machine has already logged the event.
                Output::Event(Event::Members(_)) => changed.notify_one(),
                // User events are only used in the LAN pool.
                Output::Event(Event::User(event)) if is_lan => {
                    metrics::counter!(format!("consul.serf.events.{}", event.name), "network" => "lan").increment(1);
                    if told.try_send(PoolEvent::User(event)).is_err() {
                        tracing::warn!("dropping a user event: the queue is full");
                    }
                }
                // If the queue is full, the sender repeats it.
                Output::Direct(packet) if is_lan => {
                    let queue = if cluster::features::unsynced::Message::is_in(&packet) { &unsynced } else { &direct };
                    drop(queue.try_send(packet));
                }
                Output::Snapshot(write) => record.take(write),
                Output::KeyringChanged { change, keyring } => {
                    let keyring_now = Some(Arc::new(keyring.clone()));
                    let envelope =
                        Envelope { keyring: keyring_now, verify_incoming, verify_outgoing, ..Envelope::default() };
                    sealing.store(Arc::new(envelope));
                    // If the queue is full, the requester gets no response and retries.
                    let _ = kept.try_send((change, keyring));
                }
                Output::Joined { join, joined } => answer(waiting.lock().joins.remove(&join), joined),
                Output::Broadcast { broadcast, in_time } => {
                    answer(waiting.lock().broadcasts.remove(&broadcast), in_time);
                }
                Output::KeysDone { query, answer: keys } => answer(waiting.lock().keys.remove(&query), keys),
                Output::Left => {
                    for left in std::mem::take(&mut waiting.lock().left) {
                        let _ = left.send(());
                    }
                }
                Output::NameLost => tracing::error!("another member is using this node's name"),
                Output::Event(Event::Query(_) | Event::User(_))
                | Output::Direct(_)
                | Output::Acked { .. }
                | Output::Responded { .. }
                | Output::QueryDone { .. }
                | Output::Memberlist(_) => {}
            }
        };
        let member = net::gossip::Member {
            machine,
            outputs,
            clock,
            envelope: Arc::clone(&shown_envelope),
            above,
            stream_timeout: STREAM_TIMEOUT,
            network: if settings.kind == PoolKind::Lan { "lan" } else { "wan" },
            stop: stop.clone(),
        };
        let (handle, _task) = drive(sockets.through(settings.gateways.clone()), member);
        let shared = Shared {
            envelope: shown_envelope,
            kind: settings.kind,
            handle,
            view: ArcSwap::from_pointee(view),
            remembered,
            changed,
            waiting,
            direct_packets: Mutex::new(Some(direct_packets)),
            unsynced_packets: Mutex::new(Some(unsynced_packets)),
            stop,
        };
        let pool = Pool { shared: Arc::new(shared) };
        let keeper = pool.clone();
        tokio::spawn(async move {
            while let Some((change, keyring)) = changes.recv().await {
                let result = keyrings.write(keyring).await;
                let kept =
                    move |serf: &mut Serf, now, out: &mut Vec<Output>| serf.keyring_persisted(now, change, result, out);
                if keeper.shared.handle.run(kept).await.is_err() {
                    return;
                }
            }
        });
        tokio::spawn(pool.clone().follow(told));
        Ok(pool)
    }

    /// Keeps the view up to date.
    async fn follow(self, told: mpsc::Sender<PoolEvent>) {
        loop {
            tokio::select! {
                () = self.shared.changed.notified() => {}
                () = tokio::time::sleep(refresh_interval(&self.view())) => {}
                () = self.shared.stop.cancelled() => return,
            }
            let all = |serf: &mut Serf, _, _: &mut Vec<Output>| serf.members().cloned().collect::<Vec<_>>();
            let Ok(members) = self.shared.handle.run(all).await else { return };
            if **self.shared.view.load() == members {
                continue;
            }
            self.shared.view.store(Arc::new(members));
            if told.send(PoolEvent::Members(self.kind())).await.is_err() {
                return;
            }
            let pause = PAUSE_PER_MEMBER.mul_f64(self.view().len() as f64);
            // A timer cannot be shorter, and small pools need no pause.
            if pause > Duration::from_millis(1) {
                tokio::time::sleep(pause).await;
            }
        }
    }

    pub(super) fn view(&self) -> Arc<Vec<Member>> {
        self.shared.view.load_full()
    }

    pub(super) fn kind(&self) -> PoolKind {
        self.shared.kind
    }

    /// The port that this pool listens on.
    pub(super) fn port(&self) -> u16 {
        self.shared.handle.address().port()
    }

    pub(super) fn stop_token(&self) -> &CancellationToken {
        &self.shared.stop
    }

    pub(super) fn stop(&self) {
        self.shared.stop.cancel();
    }

    /// Joins through these peers. Returns once all of them have been tried.
    pub(super) async fn join_peers(&self, peers: Vec<gossip::io::Peer>) -> Result<Joined, String> {
        let (sender, joined) = oneshot::channel();
        let waiting = Arc::clone(&self.shared.waiting);
        let join = move |serf: &mut Serf, now, out: &mut Vec<Output>| {
            // Ignore events from before the join.
            let join = serf.join(now, peers, true, out)?;
            waiting.lock().joins.insert(join, sender);
            Ok::<_, String>(())
        };
        self.shared.handle.run(join).await.map_err(|stopped| stopped.to_string())??;
        joined.await.map_err(|_| "gossip has stopped".to_owned())
    }

    pub(super) async fn prefer_seeds(&self, peers: &[gossip::io::Peer]) {
        let addresses = peers.iter().map(|peer| peer.address).collect();
        let prefer = move |serf: &mut Serf, now, _: &mut Vec<Output>| serf.prefer_seeds(now, addresses);
        // If gossip has stopped, the join reports that.
        let _ = self.shared.handle.run(prefer).await;
    }

    pub(super) async fn force_leave(&self, node: &str, prune: bool) -> Result<(), String> {
        let (sender, passed_on) = oneshot::channel();
        let (waiting, node) = (Arc::clone(&self.shared.waiting), node.to_owned());
        let leave = move |serf: &mut Serf, now, out: &mut Vec<Output>| match serf.force_leave(now, &node, prune, out) {
            Some(broadcast) => {
                waiting.lock().broadcasts.insert(broadcast, sender);
            }
            // There are no other members to notify.
            None => answer(Some(sender), true),
        };
        self.shared.handle.run(leave).await.map_err(|stopped| stopped.to_string())?;
        self.shared.changed.notify_one();
        match passed_on.await {
            Ok(true) => Ok(()),
            _ => Err("timed out broadcasting node removal".to_owned()),
        }
    }

    pub(super) async fn evict(&self, member: &Member) {
        let name = member.name.clone();
        let address = member.address;
        let evict = move |serf: &mut Serf, now, out: &mut Vec<Output>| serf.evict(now, &name, address, out);
        let _ = self.shared.handle.run(evict).await;
    }

    pub(super) async fn give_up_members(&self) {
        let _ = self.shared.handle.run(Serf::give_up_members).await;
    }

    pub(super) async fn leave(&self) {
        let (sender, left) = oneshot::channel();
        let waiting = Arc::clone(&self.shared.waiting);
        let leave = move |serf: &mut Serf, now, out: &mut Vec<Output>| {
            waiting.lock().left.push(sender);
            serf.leave(now, out)
        };
        let is_alone = self.view().iter().filter(|member| member.status == MemberStatus::Alive).count() < 2;
        let leaving = self.shared.handle.run(leave).await;
        // Wait for the broadcast only if there are other members.
        if matches!(leaving, Ok(Ok(()))) && !is_alone {
            let _ = tokio::time::timeout(LEAVE_MAX, left).await;
        }
        self.stop();
    }

    /// Gossips the tags only if `edit` changes them.
    pub(super) async fn edit_tags(
        &self,
        edit: impl FnOnce(&mut gossip::serf::member::Tags) + Send + 'static,
    ) -> Result<(), String> {
        let change = move |serf: &mut Serf, now, out: &mut Vec<Output>| {
            let mut tags = serf.tags().clone();
            edit(&mut tags);
            if tags == *serf.tags() { Ok(()) } else { serf.set_tags(now, tags, out) }
        };
        self.shared.handle.run(change).await.map_err(|stopped| stopped.to_string())?
    }

    pub(super) async fn rejoin(&self) {
        let _ = self.shared.handle.run(Serf::rejoin).await;
    }

    /// The view may not have the members of a join yet.
    pub(super) async fn has_live_server(&self) -> bool {
        let is_live_server = |member: &Member| member.status == MemberStatus::Alive && consul::server(member).is_some();
        let look = move |serf: &mut Serf, _, _: &mut Vec<Output>| serf.members().any(is_live_server);
        self.shared.handle.run(look).await.unwrap_or(false)
    }

    pub(super) async fn is_rejoining(&self) -> bool {
        self.shared.handle.run(|serf: &mut Serf, _, _: &mut Vec<Output>| serf.is_rejoining()).await.unwrap_or(false)
    }

    pub(super) async fn to_reconnect(&self, failed: Member) -> Option<Member> {
        let choose = move |serf: &mut Serf, now, _: &mut Vec<Output>| serf.to_reconnect(now, &failed);
        self.shared.handle.run(choose).await.ok()
    }

    pub(super) async fn user_event(&self, name: String, payload: Bytes) -> Result<(), String> {
        let fire = move |serf: &mut Serf, now, out: &mut Vec<Output>| serf.user_event(now, &name, payload, false, out);
        self.shared.handle.run(fire).await.map_err(|stopped| stopped.to_string())?
    }

    pub(super) fn take_direct_packets(&self) -> Option<mpsc::Receiver<Bytes>> {
        self.shared.direct_packets.lock().take()
    }

    pub(super) fn take_unsynced_packets(&self) -> Option<mpsc::Receiver<Bytes>> {
        self.shared.unsynced_packets.lock().take()
    }

    /// Sends packets to members by name. Returns this member's health score, which rises when its probes fail.
    pub(super) async fn send_direct(&self, packets: Vec<(String, Bytes)>) -> Option<u32> {
        let send = move |serf: &mut Serf, now, out: &mut Vec<Output>| {
            for (name, packet) in packets {
                serf.send_direct(now, &name, &packet, out);
            }
            serf.memberlist().health_score()
        };
        self.shared.handle.run(send).await.ok()
    }

    /// Sends packets to members by name. While this member seems to lack UDP, all go over TCP too.
    pub(super) async fn send_insistently(&self, packets: Vec<DirectPacket>) {
        let send = move |serf: &mut Serf, now, out: &mut Vec<Output>| {
            for DirectPacket { to, payload, needs_tcp } in packets {
                serf.send_direct(now, &to, &payload, out);
                if needs_tcp || serf.memberlist().lacks_udp() {
                    serf.send_direct_by_tcp(now, &to, &payload, out);
                }
            }
        };
        let _ = self.shared.handle.run(send).await;
    }

    pub(super) async fn claimants(&self) -> Vec<Member> {
        let list = |serf: &mut Serf, _, _: &mut Vec<Output>| serf.claimants().collect();
        self.shared.handle.run(list).await.unwrap_or_default()
    }

    pub(super) async fn doubles(&self) -> Vec<String> {
        let list = |serf: &mut Serf, _, _: &mut Vec<Output>| serf.doubles();
        self.shared.handle.run(list).await.unwrap_or_default()
    }

    pub(super) async fn stats(&self) -> Option<BTreeMap<String, String>> {
        let stats = |serf: &mut Serf, _, _: &mut Vec<Output>| serf.stats();
        let stats = self.shared.handle.run(stats).await.ok()?;
        Some(stats.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    pub(super) async fn late_probes(&self) -> Option<u32> {
        let count = |serf: &mut Serf, _, _: &mut Vec<Output>| serf.memberlist().late_probes();
        self.shared.handle.run(count).await.ok()
    }

    /// Sets the gauges of this pool.
    pub(super) async fn report(&self, network: &'static str) {
        let report = move |serf: &mut Serf, _, _: &mut Vec<Output>| {
            let list = serf.memberlist();
            metrics::gauge!("consul.memberlist.health.score", "network" => network).set(list.health_score());
            for (state, name) in [
                (NodeState::Alive, "alive"),
                (NodeState::Suspect, "suspect"),
                (NodeState::Dead, "dead"),
                (NodeState::Left, "left"),
            ] {
                metrics::gauge!("consul.memberlist.node.instances", "network" => network, "node_state" => name)
                    .set(list.count(state) as f64);
            }
        };
        // A pool that has stopped has nothing to report.
        let _ = self.shared.handle.run(report).await;
    }

    pub(super) async fn own_coordinate(&self) -> Option<Coord> {
        let own = |serf: &mut Serf, _, _: &mut Vec<Output>| serf.coordinate().map(coord);
        self.shared.handle.run(own).await.ok()?
    }

    /// This member's coordinate, and the known coordinates of other members by name.
    pub(super) async fn coordinates(&self) -> Option<(Option<Coord>, BTreeMap<String, Coord>)> {
        let all = |serf: &mut Serf, _, _: &mut Vec<Output>| {
            let names = serf.members().map(|member| member.name.clone());
            let known = names.filter_map(|name| Some((serf.cached_coordinate(&name).map(coord)?, name)));
            (serf.coordinate().map(coord), known.map(|(coord, name)| (name, coord)).collect())
        };
        self.shared.handle.run(all).await.ok()
    }

    /// Sends a keyring operation to every member.
    pub(super) async fn change_keys(
        &self,
        operation: gossip::serf::KeyOperation,
        key: Vec<u8>,
        relay_factor: u8,
    ) -> Result<KeyAnswer, String> {
        let (sender, done) = oneshot::channel();
        let waiting = Arc::clone(&self.shared.waiting);
        let change = move |serf: &mut Serf, now, out: &mut Vec<Output>| {
            let query = serf.change_keys(now, operation, &key, relay_factor, out).map_err(|error| error.to_string())?;
            waiting.lock().keys.insert(query, sender);
            Ok::<_, String>(())
        };
        self.shared.handle.run(change).await.map_err(|stopped| stopped.to_string())??;
        done.await.map_err(|_| "gossip has stopped".to_owned())
    }
}

fn refresh_interval(members: &[Member]) -> Duration {
    if members.iter().any(|member| member.status == MemberStatus::Leaving) {
        REFRESH_WHILE_LEAVING + PAUSE_PER_MEMBER.mul_f64(members.len() as f64)
    } else {
        REFRESH
    }
}

fn answer<T>(waiting: Option<oneshot::Sender<T>>, value: T) {
    if let Some(waiting) = waiting {
        // The requester may have stopped waiting.
        let _ = waiting.send(value);
    }
}

fn coord(coordinate: &Coordinate) -> Coord {
    Coord {
        vec: coordinate.vec.to_vec(),
        error: coordinate.error,
        adjustment: coordinate.adjustment,
        height: coordinate.height,
    }
}

pub(super) fn name_of(kind: PoolKind) -> &'static str {
    match kind {
        PoolKind::Lan => "LAN",
        PoolKind::Wan => "WAN",
    }
}

pub(super) fn tags(all: &GossipSettings, kind: PoolKind) -> gossip::serf::member::Tags {
    match &all.server {
        Some(server) => consul::server_tags(&all.tags, server, kind),
        None => consul::client_tags(&all.tags, all.advertise_reconnect_timeout),
    }
}

fn admission(all: &GossipSettings, settings: &PoolSettings, lan: Option<&Pool>) -> Box<dyn Admission> {
    let (datacenter, node_id) = (all.tags.datacenter.clone(), all.tags.node_id.clone());
    let lan = lan.cloned();
    match settings.kind {
        PoolKind::Lan => Box::new(LanAdmission { datacenter, node_id, node_name: settings.name.clone() }),
        PoolKind::Wan => Box::new(WanAdmission {
            datacenter,
            node_id,
            name: settings.name.clone(),
            is_in_lan: Box::new(move |id| {
                lan.as_ref().is_some_and(|lan| lan.view().iter().any(|member| member.tag("id") == id))
            }),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::{Member, MemberStatus, refresh_interval};

    #[test]
    fn the_view_is_refreshed_within_a_second_while_a_member_is_leaving() {
        let seconds = |status| {
            let address = "10.0.0.1:8301".parse().unwrap();
            let member = Member { name: "m".into(), address, tags: Default::default(), status, versions: [0; 6] };
            refresh_interval(&[member]).as_secs()
        };

        assert_eq!([MemberStatus::Leaving, MemberStatus::Alive, MemberStatus::Left].map(seconds), [0, 10, 10]);
    }
}
