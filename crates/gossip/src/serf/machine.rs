//! A Serf member: [`Pool`] and memberlist together.
//!
//! Invariants: all outputs of a call are in `out` when it returns; a leave goes through its three phases in order and
//! ends in [`Output::Left`], whatever happens meanwhile.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rand::seq::SliceRandom as _;

use super::broadcast::BroadcastId;
use super::config::Config;
use super::coordinates::Coordinates;
use super::event::{IncomingQueryId, QueryId};
use super::events::EVENT_SIZE_MAX;
use super::key::{KeyAnswer, KeyOperation};
use super::lamport::LamportTime;
use super::member::{Member, MemberStatus, TAGS_MAX, Tags, encode_tags};
use super::message::{DIRECT, Leave, Message};
use super::pool::{GossipPace, Outbound, Pool, SerfState};
use super::query::{Purpose, QueryError, QueryParams, RespondError};
use super::snapshot::Replayed;
use super::{Admission, JoinId, KeyringChange, Output};
use crate::coordinate::Coordinate;
use crate::io::{self, Input, Level, Now, Peer};
use crate::keyring::Keyring;
use crate::machine::{Machine, Route};
use crate::memberlist::{self, AnnouncementId, Joined, Memberlist};

/// The supported Serf protocol versions.
pub const PROTOCOL_MIN: u8 = 2;
pub const PROTOCOL_MAX: u8 = 5;

pub struct Serf {
    pool: Pool,
    /// Probes members and gossips. It passes everything that concerns Serf to `pool`.
    list: Memberlist,
    /// Members that were alive before a restart and have not been tried yet; the last one is next.
    previous: Vec<Peer>,
    /// Joins under way.
    joins: BTreeMap<memberlist::JoinId, Joining>,
    /// Broadcasts that a caller waits for, and until when.
    waiting: BTreeMap<BroadcastId, Now>,
    /// Members that seemed alive when they were forced to leave.
    pending_force_leaves: BTreeMap<String, PendingForceLeave>,
    leaving: Option<Leaving>,
}

struct PendingForceLeave {
    /// A join intent after this time shows that the member was running.
    time: LamportTime,
    until: Now,
    prune: bool,
}

/// An operator may kill a member and force it to leave before any other member has noticed the failure. Noticing it
/// takes no longer than this.
const FORCED_LEAVE_WAITS: Duration = Duration::from_mins(2);
/// Longer than the default `retry_interval`.
const SEEDS_COUNT_FOR: Duration = Duration::from_secs(40);

/// Everything that a member needs to start.
pub struct Setup {
    pub config: Config,
    /// Its name and the versions of the layer above are taken from `config`.
    pub memberlist: memberlist::Config,
    pub admission: Box<dyn Admission>,
    /// The keys of an encrypted pool. They are only changed here; the driver encrypts and decrypts with them.
    pub keyring: Option<Keyring>,
    pub seed: u64,
    /// The state from before a restart; empty at the first start, `None` to keep no snapshot.
    pub snapshot: Option<Replayed>,
}

/// Why a join was started.
#[derive(Debug)]
enum Joining {
    Asked { join: JoinId, ignore_old: bool },
    Previous(Peer),
    Reconnect,
}

/// The phase of a graceful leave.
#[derive(Debug, Clone, Copy)]
enum Leaving {
    /// Broadcasting our leave intent.
    Announcing { broadcast: BroadcastId, until: Now },
    /// Broadcasting memberlist's leave message.
    Departing { tell: AnnouncementId, until: Now },
    /// Waiting for the leave to propagate, while still responding to members that have not received it.
    Lingering { until: Now },
}

impl Machine for Serf {
    type Output = Output;

    fn handle(&mut self, now: Now, input: Input, outputs: &mut Vec<Output>) {
        Serf::handle(self, now, input, outputs);
    }

    fn deadline(&self) -> Now {
        Serf::deadline(self)
    }

    fn route(output: Output) -> Route<Output> {
        match output {
            Output::Memberlist(output) => Route::Sockets(output),
            above => Route::Above(above),
        }
    }
}

impl Serf {
    /// A member that starts at `now`. It knows itself at once, and tries to join the members in the snapshot. The same
    /// setup and inputs give the same outputs.
    pub fn new(setup: Setup, now: Now, out: &mut Vec<Output>) -> Result<Serf, String> {
        let Setup { config, mut memberlist, admission, keyring, seed, snapshot } = setup;
        if !(PROTOCOL_MIN..=PROTOCOL_MAX).contains(&config.protocol) {
            let (which, protocol) = (if config.protocol < PROTOCOL_MIN { "low" } else { "high" }, config.protocol);
            return Err(format!(
                "Protocol version '{protocol}' too {which}. Must be in range: [{PROTOCOL_MIN}, {PROTOCOL_MAX}]"
            ));
        }
        if config.user_event_size_limit > EVENT_SIZE_MAX {
            return Err(format!("user event size limit exceeds limit of {EVENT_SIZE_MAX} bytes"));
        }
        check_tags(config.protocol, &config.tags)?;
        memberlist.name.clone_from(&config.name);
        memberlist.delegate_versions = [PROTOCOL_MIN, PROTOCOL_MAX, config.protocol];
        let pace =
            GossipPace { interval: memberlist.gossip_interval, retransmit_multiplier: memberlist.retransmit_mult };
        let name = config.name.clone();
        let mut pool = Pool::new(config, admission, keyring, pace, seed, now, snapshot.as_ref());
        let mut list_out = Vec::new();
        let mut list = Memberlist::new(memberlist, seed, now);
        // Memberlist starts with its first input. Pass one now, so that we know ourselves.
        list.handle(&mut pool, now, Input::Tick, &mut list_out);
        let mut previous: Vec<Peer> = snapshot
            .into_iter()
            .flat_map(|replayed| replayed.alive)
            .filter(|(known, _)| *known != name)
            .filter_map(|(name, address)| Some(Peer { name, address: address.parse().ok()? }))
            .collect();
        // In random order, so that not all members try the same one first.
        previous.shuffle(&mut pool.rng);
        let (joins, waiting, pending_force_leaves) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut serf = Serf { pool, list, previous, joins, waiting, pending_force_leaves, leaving: None };
        if !serf.pool.config.defers_rejoin {
            serf.try_previous(now, &mut list_out);
        }
        serf.settle(now, list_out, out);
        Ok(serf)
    }

    /// Tries the members from before a restart, if [`Config::defers_rejoin`] has held that back.
    pub fn rejoin(&mut self, now: Now, out: &mut Vec<Output>) {
        let mut list_out = Vec::new();
        if self.pool.standing == SerfState::Alive && !self.is_rejoining() {
            self.try_previous(now, &mut list_out);
        }
        self.settle(now, list_out, out);
    }

    pub fn handle(&mut self, now: Now, input: Input, out: &mut Vec<Output>) {
        let mut list_out = Vec::new();
        self.list.handle(&mut self.pool, now, input, &mut list_out);
        self.pool.tick(now);
        self.settle(now, list_out, out);
    }

    /// When to call [`Serf::handle`] with [`Input::Tick`] at the latest.
    #[must_use]
    pub fn deadline(&self) -> Now {
        let leaving = self.leaving.map(|phase| match phase {
            Leaving::Announcing { until, .. } | Leaving::Departing { until, .. } | Leaving::Lingering { until } => {
                until
            }
        });
        let waiting = self.waiting.values().min().copied();
        [leaving, waiting].into_iter().flatten().fold(self.pool.deadline().min(self.list.deadline()), Now::min)
    }

    /// Joins the pools of all `peers` that answer. [`Output::Joined`] has the result.
    pub fn join(
        &mut self,
        now: Now,
        peers: Vec<Peer>,
        ignore_old: bool,
        out: &mut Vec<Output>,
    ) -> Result<JoinId, String> {
        if self.pool.standing != SerfState::Alive {
            return Err("Serf can't Join after Leave or Shutdown".to_owned());
        }
        let join = JoinId(self.pool.next_id());
        self.pool.ignoring_old += usize::from(ignore_old);
        let mut list_out = Vec::new();
        self.start_join(now, peers, Joining::Asked { join, ignore_old }, &mut list_out);
        self.settle(now, list_out, out);
        Ok(join)
    }

    /// Leaves in three phases; [`Output::Left`] says that it is done.
    pub fn leave(&mut self, now: Now, out: &mut Vec<Output>) -> Result<(), String> {
        match self.pool.standing {
            SerfState::Alive => {}
            SerfState::Left => {
                out.push(Output::Left);
                return Ok(());
            }
            SerfState::Leaving => return Err("Leave already in progress".to_owned()),
            SerfState::Shutdown => return Err("Leave called after Shutdown".to_owned()),
        }
        self.pool.standing = SerfState::Leaving;
        self.pool.record_leave();

        // A leave carries only the name, so it would remove the member that holds it.
        if self.list.is_name_taken() {
            self.leaving = Some(Leaving::Lingering { until: now });
            self.settle(now, Vec::new(), out);
            return Ok(());
        }

        let name = self.pool.config.name.clone();
        let broadcast = self.announce_leave(now, name, false);
        let until = now + self.pool.config.broadcast_timeout;
        let mut list_out = Vec::new();
        match broadcast {
            Some(broadcast) => self.leaving = Some(Leaving::Announcing { broadcast, until }),
            None => self.depart(now, &mut list_out),
        }
        self.settle(now, list_out, out);
        Ok(())
    }

    /// Marks a failed member as left; with `prune` forgets it, too. If other members are alive, [`Output::Broadcast`]
    /// says whether the news was passed on in time. A member that seems alive is not changed yet. If it is running,
    /// it refutes the leave. If it fails without having done so, it is marked as left then.
    pub fn force_leave(&mut self, now: Now, node: &str, prune: bool, out: &mut Vec<Output>) -> Option<BroadcastId> {
        if self.pool.roster.get(node).is_some_and(|member| member.status == MemberStatus::Alive) {
            if node != self.pool.config.name {
                self.defer_force_leave(now, node, prune, out);
            }
            return None;
        }
        let broadcast = self.announce_leave(now, node.to_owned(), prune);
        if let Some(broadcast) = broadcast {
            self.waiting.insert(broadcast, now + self.pool.config.broadcast_timeout);
        }
        self.settle(now, Vec::new(), out);
        broadcast
    }

    /// Sends the leave intent only to the member itself, so that no other member shows it as leaving.
    fn defer_force_leave(&mut self, now: Now, node: &str, prune: bool, out: &mut Vec<Output>) {
        let time = self.pool.clock.stamp();
        let pending = PendingForceLeave { time, until: now + FORCED_LEAVE_WAITS, prune };
        self.pending_force_leaves.insert(node.to_owned(), pending);

        let leave = Message::Leave(Leave { time, node: node.to_owned(), prune: false }).encode();
        let mut list_out = Vec::new();
        // A packet may be lost, and a stream is dropped if too many are under way. So it goes both ways.
        for reliable in [false, true] {
            let _ = self.list.send_to(node, &leave, reliable, now, &mut list_out);
        }
        self.settle(now, list_out, out);
    }

    /// Announces that `node` leaves. Returns `None` if there is no other member to tell.
    fn announce_leave(&mut self, now: Now, node: String, prune: bool) -> Option<BroadcastId> {
        let leave = Leave { time: self.pool.clock.stamp(), node, prune };
        // Consul checks this afterwards, and so never tells the only other member that it is marked as leaving.
        let heard_by_others = self.pool.roster.any_alive_but(&self.pool.config.name);
        self.pool.leave_heard(now, &leave);
        if !heard_by_others {
            return None;
        }
        let broadcast = BroadcastId(self.pool.next_id());
        self.pool.queue(Outbound::Intents, Message::Leave(leave).encode(), Some(broadcast));
        Some(broadcast)
    }

    /// Fires a user event, delivering it locally first.
    pub fn user_event(
        &mut self,
        now: Now,
        name: &str,
        payload: Bytes,
        coalesce: bool,
        out: &mut Vec<Output>,
    ) -> Result<(), String> {
        let fired = self.pool.fire(now, name.to_owned(), payload, coalesce);
        self.settle(now, Vec::new(), out);
        fired
    }

    /// Sends one packet to a member that is alive, apart from the broadcasts. Consul would log it as an error.
    pub fn send_direct(&mut self, now: Now, name: &str, payload: &[u8], out: &mut Vec<Output>) {
        if let Some(member) = self.member(name).filter(|member| member.status == MemberStatus::Alive) {
            self.pool.send(member.address, name, [&[DIRECT], payload].concat().into());
        }
        self.settle(now, Vec::new(), out);
    }

    /// Like [`Serf::send_direct`], for a member that gets no UDP. The message is dropped if too many are under way.
    pub fn send_direct_by_tcp(&mut self, now: Now, name: &str, payload: &[u8], out: &mut Vec<Output>) {
        let mut list_out = Vec::new();
        if self.member(name).is_some_and(|member| member.status == MemberStatus::Alive) {
            let _ = self.list.send_to(name, &[&[DIRECT], payload].concat(), true, now, &mut list_out);
        }
        self.settle(now, list_out, out);
    }

    /// Describes the live agents that have had the name of another member, or this one's node ID, for some time.
    #[must_use]
    pub fn doubles(&self) -> Vec<String> {
        self.pool.doubles.lasting()
    }

    /// Sends a query to all members, including this one. Answers come as [`Output::Acked`] and [`Output::Responded`]
    /// until [`Output::QueryDone`].
    pub fn query(&mut self, now: Now, params: QueryParams, out: &mut Vec<Output>) -> Result<QueryId, QueryError> {
        let asked = self.pool.ask(now, params, Purpose::Told);
        self.settle(now, Vec::new(), out);
        asked
    }

    /// Answers a query that was delivered as an event.
    pub fn respond(
        &mut self,
        now: Now,
        asked: IncomingQueryId,
        payload: Bytes,
        out: &mut Vec<Output>,
    ) -> Result<(), RespondError> {
        let responded = self.pool.respond(now, asked, payload);
        self.settle(now, Vec::new(), out);
        responded
    }

    /// Runs an operation on the keyring of every member; listing takes no key. [`Output::KeysDone`] has the result.
    pub fn change_keys(
        &mut self,
        now: Now,
        operation: KeyOperation,
        key: &[u8],
        relay_factor: u8,
        out: &mut Vec<Output>,
    ) -> Result<QueryId, QueryError> {
        let answer = KeyAnswer::new(self.pool.reachable());
        let asked = self.pool.ask(now, operation.params(key, relay_factor), Purpose::Keys(answer));
        self.settle(now, Vec::new(), out);
        asked
    }

    /// Replaces the keys of this member only.
    pub fn replace_keyring(&mut self, keyring: Keyring, out: &mut Vec<Output>) {
        self.pool.keyring = Some(keyring.clone());
        out.push(Output::KeyringChanged { change: KeyringChange(self.pool.next_id()), keyring });
    }

    /// To be called when a changed keyring was written to its file, or could not be.
    pub fn keyring_persisted(
        &mut self,
        now: Now,
        change: KeyringChange,
        result: Result<(), String>,
        out: &mut Vec<Output>,
    ) {
        self.pool.keyring_persisted(now, change, result);
        self.settle(now, Vec::new(), out);
    }

    /// Declares a member failed without waiting for a suspicion, and frees its name.
    pub fn evict(&mut self, now: Now, name: &str, address: SocketAddr, out: &mut Vec<Output>) {
        let mut list_out = Vec::new();
        self.list.evict(&mut self.pool, now, name, address, &mut list_out);
        self.settle(now, list_out, out);
    }

    /// Call it before a join at these configured addresses. They count only briefly: the servers may later be recovered
    /// elsewhere, and the old ones may return.
    pub fn prefer_seeds(&mut self, now: Now, addresses: Vec<SocketAddr>) {
        self.pool.seeds = Some((addresses, now + SEEDS_COUNT_FOR));
    }

    /// Takes the other members for failed, without telling any member. The pool then merges with any cluster.
    pub fn give_up_members(&mut self, now: Now, out: &mut Vec<Output>) {
        let others = self.members().filter(|member| member.name != self.pool.config.name);
        let names: Vec<_> = others.map(|member| member.name.clone()).collect();

        let mut list_out = Vec::new();
        for name in names {
            self.list.give_up(&mut self.pool, now, &name, &mut list_out);
        }
        self.settle(now, list_out, out);
    }

    /// Changes the tags of this member.
    pub fn set_tags(&mut self, now: Now, tags: Tags, out: &mut Vec<Output>) -> Result<(), String> {
        check_tags(self.pool.config.protocol, &tags)?;
        self.pool.config.tags = tags;
        let mut list_out = Vec::new();
        self.list.update_node(&mut self.pool, now, &mut list_out);
        self.settle(now, list_out, out);
        Ok(())
    }

    /// Stops without a leave. The other members will find that this one failed.
    pub fn shut_down(&mut self) {
        self.pool.shut_down();
    }

    #[must_use]
    pub fn standing(&self) -> SerfState {
        self.pool.standing
    }

    /// Whether it is still trying the members from before a restart.
    #[must_use]
    pub fn is_rejoining(&self) -> bool {
        self.joins.values().any(|joining| matches!(joining, Joining::Previous(_)))
    }

    /// All known members, by name.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.pool.roster.members()
    }

    /// The agents that were lately refused, because a member at another address has their name.
    pub fn claimants(&self) -> impl Iterator<Item = Member> {
        self.list.claimants().map(Member::candidate)
    }

    /// The member to join instead of this failed one, whose address may serve another cluster by now.
    #[must_use]
    pub fn to_reconnect(&self, now: Now, failed: &Member) -> Member {
        self.pool.to_reconnect(now, failed).clone()
    }

    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.pool.roster.get(name)
    }

    /// This member as others know it.
    #[must_use]
    pub fn local_member(&self) -> Option<&Member> {
        self.member(&self.pool.config.name)
    }

    #[must_use]
    pub fn tags(&self) -> &Tags {
        &self.pool.config.tags
    }

    /// The keys, if the pool is encrypted.
    #[must_use]
    pub fn keyring(&self) -> Option<&Keyring> {
        self.pool.keyring.as_ref()
    }

    /// The compacted snapshot, to write its file again from the start.
    #[must_use]
    pub fn snapshot(&self) -> Option<String> {
        self.pool.snapshot_text()
    }

    /// The layer below, for metrics.
    #[must_use]
    pub fn memberlist(&self) -> &Memberlist {
        &self.list
    }

    /// The pool statistics shown by `consul info`.
    #[must_use]
    pub fn stats(&self) -> BTreeMap<&'static str, String> {
        let pool = &self.pool;
        let mut stats = BTreeMap::from([
            ("members", pool.roster.len().to_string()),
            ("failed", pool.roster.failed().to_string()),
            ("left", pool.roster.left().len().to_string()),
            ("health_score", self.list.health_score().to_string()),
            ("member_time", pool.clock.time().to_string()),
            ("event_time", pool.events.clock.time().to_string()),
            ("query_time", pool.queries.clock.time().to_string()),
            ("intent_queue", pool.queued(Outbound::Intents).to_string()),
            ("event_queue", pool.queued(Outbound::Events).to_string()),
            ("query_queue", pool.queued(Outbound::Queries).to_string()),
            ("encrypted", pool.keyring.is_some().to_string()),
        ]);
        if let Some(coordinates) = &pool.coordinates {
            stats.insert("coordinate_resets", coordinates.resets().to_string());
        }
        stats
    }

    /// The coordinate of this member; `None` if coordinates are off.
    #[must_use]
    pub fn coordinate(&self) -> Option<&Coordinate> {
        self.pool.coordinates.as_ref().map(Coordinates::ours)
    }

    /// The coordinate that a member had when it last answered a ping of ours.
    #[must_use]
    pub fn cached_coordinate(&self, name: &str) -> Option<&Coordinate> {
        self.pool.coordinates.as_ref()?.heard(name)
    }

    /// The round trip to expect between two members.
    #[must_use]
    pub fn rtt(&self, from: &str, to: &str) -> Option<Duration> {
        self.cached_coordinate(from)?.distance_to(self.cached_coordinate(to)?)
    }

    fn start_join(&mut self, now: Now, peers: Vec<Peer>, joining: Joining, list_out: &mut Vec<io::Output>) {
        let id = self.list.join(&mut self.pool, now, &peers, list_out);
        self.joins.insert(id, joining);
    }

    /// Tries to join the next member that was alive before a restart.
    fn try_previous(&mut self, now: Now, list_out: &mut Vec<io::Output>) {
        if let Some(peer) = self.previous.pop() {
            let line = format!("serf: Attempting re-join to previously known node: {}: {}", peer.name, peer.address);
            self.pool.log(Level::Info, line);
            self.start_join(now, vec![peer.clone()], Joining::Previous(peer), list_out);
        }
    }

    fn join_ended(&mut self, now: Now, joining: Joining, joined: Joined, list_out: &mut Vec<io::Output>) {
        let reached = joined.reached;
        match joining {
            Joining::Asked { join, ignore_old } => {
                self.pool.ignoring_old -= usize::from(ignore_old);
                if reached > 0 {
                    self.pool.announce(now, self.pool.clock.time());
                }
                self.pool.out.push(Output::Joined { join, joined });
            }
            Joining::Previous(peer) if reached > 0 => {
                self.previous.clear();
                let line = format!("serf: Re-joined to previously known node: {}: {}", peer.name, peer.address);
                self.pool.log(Level::Info, line);
            }
            Joining::Previous(_) if self.previous.is_empty() => {
                self.pool.log(Level::Warn, "serf: Failed to re-join any previously known node".to_owned());
            }
            Joining::Previous(_) => self.try_previous(now, list_out),
            Joining::Reconnect => {}
        }
    }

    /// Memberlist's part of a leave.
    fn depart(&mut self, now: Now, list_out: &mut Vec<io::Output>) {
        let until = now + self.pool.config.broadcast_timeout;
        let tell = self.list.leave(&mut self.pool, now, list_out);
        self.leaving = Some(Leaving::Departing { tell, until });
    }

    /// Continues a leave as far as possible now.
    fn go_on_leaving(&mut self, now: Now, list_out: &mut Vec<io::Output>) {
        if let Some(Leaving::Announcing { broadcast, until }) = self.leaving {
            let announced = self.pool.finished.contains(&broadcast);
            if now >= until && !announced {
                self.pool.log(Level::Warn, "serf: timeout while waiting for graceful leave".to_owned());
            }
            if announced || now >= until {
                self.depart(now, list_out);
            }
        }
        if let Some(Leaving::Departing { tell, until }) = self.leaving {
            let departed = self.list.told(tell);
            if now >= until && !departed {
                let line = "serf: timeout waiting for leave broadcast: timeout waiting for leave broadcast";
                self.pool.log(Level::Warn, line.to_owned());
            }
            if departed || now >= until {
                self.leaving = Some(Leaving::Lingering { until: now + self.pool.config.leave_propagate_delay });
            }
        }
        if let Some(Leaving::Lingering { until }) = self.leaving
            && now >= until
        {
            self.leaving = None;
            if self.pool.standing != SerfState::Shutdown {
                self.pool.standing = SerfState::Left;
            }
            self.pool.out.push(Output::Left);
        }
    }

    /// Marks members as left that were forced to leave shortly before their failure was noticed.
    fn apply_pending_force_leaves(&mut self, now: Now) {
        if self.pending_force_leaves.is_empty() {
            return;
        }

        let roster = &self.pool.roster;
        let is_refuted = |name: &str, pending: &PendingForceLeave| roster.status_time(name) > Some(pending.time);
        self.pending_force_leaves.retain(|name, pending| now < pending.until && !is_refuted(name, pending));

        let has_failed = |name: &str| roster.get(name).is_some_and(|member| member.status == MemberStatus::Failed);
        let failed: Vec<_> = self.pending_force_leaves.extract_if(.., |name, _| has_failed(name)).collect();
        for (name, pending) in failed {
            self.announce_leave(now, name, pending.prune);
        }
    }

    /// Called at the end of each call: handles messages to ourselves, finished joins and leaves, and adds all outputs
    /// to `out`.
    fn settle(&mut self, now: Now, mut list_out: Vec<io::Output>, out: &mut Vec<Output>) {
        self.pool.drain_loopback(now);
        // An ended join may start another, which may end at once.
        let ids: Vec<_> = self.joins.keys().copied().collect();
        for id in ids {
            if let Some(joined) = self.list.take_joined(id)
                && let Some(joining) = self.joins.remove(&id)
            {
                self.join_ended(now, joining, joined, &mut list_out);
            }
        }
        if let Some(peer) = self.pool.reconnect.take() {
            self.start_join(now, vec![peer], Joining::Reconnect, &mut list_out);
        }
        self.go_on_leaving(now, &mut list_out);
        self.apply_pending_force_leaves(now);
        for broadcast in std::mem::take(&mut self.pool.finished) {
            if self.waiting.remove(&broadcast).is_some() {
                self.pool.out.push(Output::Broadcast { broadcast, in_time: true });
            }
        }
        let late: Vec<_> = self.waiting.iter().filter(|(_, until)| now >= **until).map(|(id, _)| *id).collect();
        for broadcast in late {
            self.waiting.remove(&broadcast);
            self.pool.out.push(Output::Broadcast { broadcast, in_time: false });
        }
        out.append(&mut self.pool.out);
        out.extend(list_out.into_iter().map(Output::Memberlist));
    }
}

fn check_tags(protocol: u8, tags: &Tags) -> Result<(), String> {
    if encode_tags(protocol, tags).len() > TAGS_MAX {
        return Err(format!("Encoded length of tags exceeds limit of {TAGS_MAX} bytes"));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
