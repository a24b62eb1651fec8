//! Exchanges over streams: push/pull, joins, pings, long messages.
//!
//! Invariants: at most [`EXCHANGES_MAX`] of our exchanges are running, and at most as many join results are kept. The
//! peers of a join are contacted one after another, so each gets what we learned from the ones before it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::message::{Ack, Ping, PushPull, PushedNode, Stream};
use super::{Config, ExchangeId, Level, Memberlist, SendError, Turn, peer_of};
use crate::delegate::{Delegate, Node, NodeState};
use crate::io::{ExchangeError, Now, Output, Peer, StreamId};

const EXCHANGES_MAX: usize = 1024;
/// Messages of the layer above must leave room for pings and joins.
const USER_EXCHANGES_MAX: usize = 32;
/// In pools with more members exchanges are rarer, so that their number does not grow with the square of the pool.
const SCALE_PUSH_PULL_ABOVE: usize = 32;
/// From this many members on, exchanging the full state is expensive enough to save work in joins.
const LARGE_POOL: usize = 256;
/// In a large pool, members that join within this time get the same reply. Gossip brings them the rest.
const JOIN_REPLY_LIFETIME: Duration = Duration::from_secs(1);

/// Identifies a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JoinId(pub u64);

/// The result of a join.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Joined {
    /// How many of the peers were reached. The join failed if none was.
    pub reached: usize,
    /// The peers that were not reached, each with an error to show.
    pub errors: Vec<(Peer, String)>,
    /// One of them belongs to another pool.
    pub has_met_other_pool: bool,
}

/// Why the state of another member was not merged.
#[derive(Debug)]
struct Unmerged {
    text: String,
    is_other_pool: bool,
}

impl From<String> for Unmerged {
    fn from(text: String) -> Self {
        Unmerged { text, is_other_pool: false }
    }
}

#[derive(Debug, Default)]
pub(super) struct Exchanges {
    running: BTreeMap<ExchangeId, Running>,
    started: u64,
    joins: BTreeMap<JoinId, Joining>,
    /// Oldest first.
    joined: VecDeque<(JoinId, Joined)>,
    /// The last reply to a join in a large pool, and when it expires.
    join_reply: Option<(Bytes, Now)>,
}

#[derive(Debug)]
struct Running {
    purpose: Purpose,
    to: Peer,
    since: Now,
}

#[derive(Debug, Clone, Copy)]
enum Purpose {
    Ping,
    PushPull,
    Join(JoinId),
    User,
}

#[derive(Debug)]
struct Joining {
    peers: VecDeque<Peer>,
    result: Joined,
}

impl Exchanges {
    fn start(&mut self, running: Running) -> Option<ExchangeId> {
        if self.running.len() >= EXCHANGES_MAX {
            return None;
        }
        self.started += 1;
        let exchange = ExchangeId(self.started);
        self.running.insert(exchange, running);
        Some(exchange)
    }

    /// Starts a TCP ping. Returns `None` if too many exchanges are in progress.
    pub(super) fn start_ping(
        &mut self,
        now: Now,
        to: Peer,
        message: Bytes,
        timeout: Duration,
        outputs: &mut Vec<Output>,
    ) -> Option<ExchangeId> {
        let exchange = self.start(Running { purpose: Purpose::Ping, to: to.clone(), since: now })?;
        outputs.push(Output::Exchange { exchange, to, message, reply: true, timeout });
        Some(exchange)
    }

    pub(super) fn send_user(
        &mut self,
        config: &Config,
        now: Now,
        to: Peer,
        body: &[u8],
        outputs: &mut Vec<Output>,
    ) -> Result<(), SendError> {
        if self.running.values().filter(|other| matches!(other.purpose, Purpose::User)).count() >= USER_EXCHANGES_MAX {
            return Err(SendError::Busy);
        }

        let running = Running { purpose: Purpose::User, to: to.clone(), since: now };
        let exchange = self.start(running).ok_or(SendError::Busy)?;
        let message = Stream::User(Bytes::copy_from_slice(body)).encode();
        outputs.push(Output::Exchange { exchange, to, message, reply: false, timeout: config.tcp_timeout });
        Ok(())
    }

    pub(super) fn take_joined(&mut self, join: JoinId) -> Option<Joined> {
        let place = self.joined.iter().position(|(id, _)| *id == join)?;
        self.joined.remove(place).map(|(_, joined)| joined)
    }

    fn keep_joined(&mut self, join: JoinId, joined: Joined) {
        if self.joined.len() >= EXCHANGES_MAX {
            self.joined.pop_front();
        }
        self.joined.push_back((join, joined));
    }
}

impl Memberlist {
    pub(super) fn start_join<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, peers: &[Peer]) -> JoinId {
        self.exchanges.started += 1;
        let join = JoinId(self.exchanges.started);
        let peers = peers.iter().cloned().collect();
        self.exchanges.joins.insert(join, Joining { peers, result: Joined::default() });
        self.continue_join(turn, join, None);
        join
    }

    /// Records the result for the last peer of a join, and contacts the next one.
    fn continue_join<D: Delegate>(
        &mut self,
        turn: &mut Turn<'_, D>,
        join: JoinId,
        mut last: Option<(Peer, Result<(), Unmerged>)>,
    ) {
        loop {
            let Some(joining) = self.exchanges.joins.get_mut(&join) else { return };
            match last.take() {
                None => {}
                Some((_, Ok(()))) => joining.result.reached += 1,
                Some((peer, Err(error))) => {
                    let line = format!("Failed to join {}: {}", peer.address, error.text);
                    joining.result.has_met_other_pool |= error.is_other_pool;
                    joining.result.errors.push((peer, line));
                }
            }
            let Some(peer) = joining.peers.pop_front() else {
                let result = self.exchanges.joins.remove(&join).map(|joining| joining.result);
                self.exchanges.keep_joined(join, result.unwrap_or_default());
                return;
            };
            // After one exchange, another member of the same pool has nothing new to tell.
            if joining.result.reached > 0 && self.roster.len() >= LARGE_POOL && self.is_alive_at(peer.address) {
                last = Some((peer, Ok(())));
                continue;
            }
            if self.start_push_pull(turn, peer.clone(), Purpose::Join(join)) {
                return;
            }
            last = Some((peer, Err("too many exchanges are under way".to_owned().into())));
        }
    }

    fn is_alive_at(&self, address: SocketAddr) -> bool {
        self.roster.iter().any(|entry| entry.node.address == address && entry.node.state == NodeState::Alive)
    }

    pub(super) fn push_pull_pace(&self) -> Duration {
        let mut factor = 1;
        let mut members = SCALE_PUSH_PULL_ABOVE;
        while members < self.roster.len() {
            members = members.saturating_mul(2);
            factor += 1;
        }
        self.config.push_pull_interval.saturating_mul(factor).max(Duration::from_millis(1))
    }

    /// Starts the periodic exchange, unless the last one is still running.
    pub(super) fn push_pull<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        if self.exchanges.running.values().any(|running| matches!(running.purpose, Purpose::PushPull)) {
            return;
        }
        let chosen = self.roster.sample(&mut self.rng, 1, |entry| {
            entry.node.state == NodeState::Alive && entry.node.name != self.config.name
        });
        if let Some(to) = chosen.first().map(|entry| peer_of(&entry.node)) {
            self.start_push_pull(turn, to, Purpose::PushPull);
        }
    }

    fn start_push_pull<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, to: Peer, purpose: Purpose) -> bool {
        let Some(exchange) = self.exchanges.start(Running { purpose, to: to.clone(), since: turn.now }) else {
            return false;
        };
        let message = self.state(turn, matches!(purpose, Purpose::Join(_)));
        turn.outputs.push(Output::Exchange { exchange, to, message, reply: true, timeout: self.config.tcp_timeout });
        true
    }

    /// Encodes our full state.
    fn state<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, join: bool) -> Bytes {
        let nodes = self.roster.iter().map(|entry| {
            let node = entry.node.clone();
            PushedNode {
                name: node.name,
                addr: Some(node.address.ip()),
                port: node.address.port(),
                meta: node.meta,
                incarnation: entry.incarnation,
                state: Some(node.state),
                vsn: Some(node.versions),
            }
        });
        let nodes = nodes.collect();
        let user_state = turn.delegate.local_state(turn.now, join);
        Stream::PushPull(PushPull { join, nodes, user_state }).encode()
    }

    /// Our state for a member that has sent its own. After a power cut, thousands join through the same few servers.
    fn reply<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, join: bool) -> Bytes {
        let recent = self.exchanges.join_reply.take().filter(|(_, expires)| turn.now < *expires);
        if !join || self.roster.len() < LARGE_POOL {
            return self.state(turn, join);
        }
        let reply = recent.unwrap_or_else(|| (self.state(turn, join), turn.now + JOIN_REPLY_LIFETIME));
        self.exchanges.join_reply.insert(reply).0.clone()
    }

    pub(super) fn take_stream<D: Delegate>(
        &mut self,
        turn: &mut Turn<'_, D>,
        stream: StreamId,
        from: SocketAddr,
        message: &Bytes,
    ) {
        let refused = match Stream::decode(message) {
            Ok(Stream::PushPull(theirs)) => {
                // Always send our state, even if we refuse theirs: the peer checks it itself.
                let message = self.reply(turn, theirs.join);
                turn.outputs.push(Output::Answer { stream, message });

                let level =
                    if theirs.join && turn.delegate.expects_early_joins() { Level::Debug } else { Level::Error };
                if let Err(Unmerged { text: error, .. }) = self.merge_state(turn, theirs) {
                    self.complain(turn, level, || format!("Failed push/pull merge: {error} from={from}"));
                }
                return;
            }
            Ok(Stream::Ping(ping)) if self.is_from_stranger(turn.now, &ping) => {
                turn.outputs.push(Output::Hangup { stream });
                return;
            }
            Ok(Stream::Ping(ping)) if ping.node.is_empty() || ping.node == self.config.name => {
                let message = Stream::Ack(Ack { seq_no: ping.seq_no, ..Ack::default() }).encode();
                turn.outputs.push(Output::Answer { stream, message });
                return;
            }
            Ok(Stream::Ping(ping)) => format!("Got ping for unexpected node {} from={from}", ping.node),
            Ok(Stream::User(body)) => {
                if !body.is_empty() {
                    turn.delegate.message(turn.now, &body, turn.outputs);
                }
                turn.outputs.push(Output::Hangup { stream });
                return;
            }
            Ok(Stream::Ack(_) | Stream::Error(_)) => format!("unsolicited response from={from}"),
            Err(error) => format!("{error} from={from}"),
        };
        turn.outputs.push(Output::Hangup { stream });
        self.complain(turn, Level::Error, || refused);
    }

    pub(super) fn take_exchanged<D: Delegate>(
        &mut self,
        turn: &mut Turn<'_, D>,
        exchange: ExchangeId,
        result: Result<Option<Bytes>, ExchangeError>,
    ) {
        let Some(Running { purpose, to, since }) = self.exchanges.running.remove(&exchange) else { return };
        let result = result.map_err(|error| match error {
            ExchangeError::Unreachable(error) | ExchangeError::Refused(error) => error,
            ExchangeError::TimedOut => "i/o timeout".to_owned(),
        });
        if let Purpose::User = purpose {
            if let Err(error) = result {
                self.complain(turn, Level::Error, || format!("Failed to send to {}: {error}", to.name));
            }
            return;
        }
        let reply = result.and_then(|reply| match reply {
            Some(reply) => Stream::decode(&reply).map_err(|error| error.to_string()),
            None => Err("EOF".to_owned()),
        });
        match purpose {
            Purpose::User => {}
            Purpose::Ping => {
                let acked = match reply {
                    Ok(Stream::Ack(ack)) => Some(ack.seq_no),
                    _ => None,
                };
                self.take_fallback(exchange, acked);
            }
            Purpose::PushPull => {
                let result = self.take_state(turn, reply, false, since);
                if let Err(Unmerged { text: error, .. }) = result {
                    self.complain(turn, Level::Error, || format!("Push/Pull with {} failed: {error}", to.name));
                }
            }
            Purpose::Join(join) => {
                let result = self.take_state(turn, reply, true, since);
                self.continue_join(turn, join, Some((to, result)));
            }
        }
    }

    fn take_state<D: Delegate>(
        &mut self,
        turn: &mut Turn<'_, D>,
        reply: Result<Stream, String>,
        join: bool,
        since: Now,
    ) -> Result<(), Unmerged> {
        let took = turn.now.saturating_sub(since);
        turn.sample("memberlist.pushPullNode", took.as_secs_f64() * 1000.0);
        match reply? {
            // Our request decides whether this is a join, not the flag in the response.
            Stream::PushPull(theirs) => self.merge_state(turn, PushPull { join, ..theirs }),
            Stream::Error(error) => Err(format!("remote error: {error}").into()),
            Stream::Ping(_) | Stream::Ack(_) | Stream::User(_) => {
                Err("the response is not a push/pull".to_owned().into())
            }
        }
    }

    fn merge_state<D: Delegate>(&mut self, turn: &mut Turn<'_, D>, mut theirs: PushPull) -> Result<(), Unmerged> {
        self.verify_versions(&theirs.nodes)?;
        let peers: Vec<Node> = theirs.nodes.iter().filter_map(|node| self.as_node(node)).collect();
        if theirs.join {
            turn.delegate.allow_merge(&peers)?;
        }

        let foreign = turn.delegate.foreign_members(&peers).inspect_err(|_| self.note_strangers(turn, &peers));
        let foreign = foreign.map_err(|text| Unmerged { text, is_other_pool: true })?;
        theirs.nodes.retain(|node| !foreign.contains(&node.name));

        self.merge(turn, theirs.nodes);
        if !theirs.user_state.is_empty() {
            turn.delegate.merge_remote_state(turn.now, &theirs.user_state, theirs.join, turn.outputs);
        }
        Ok(())
    }

    fn note_strangers<D: Delegate>(&mut self, turn: &Turn<'_, D>, peers: &[Node]) {
        let own: BTreeSet<_> =
            self.roster.iter().filter(|entry| !entry.gone()).map(|entry| entry.node.address).collect();
        let live = peers.iter().filter(|peer| matches!(peer.state, NodeState::Alive | NodeState::Suspect));
        let strangers = live.filter(|peer| !own.contains(&peer.address));

        let witness = strangers.clone().find(|peer| turn.delegate.allow_rumour(peer).is_err()).cloned();
        self.strangers.add(turn.now, strangers.map(|peer| peer.address), witness);
    }

    /// A stranger that sends packets may be a rebuilt server, which has merged with another member of our pool. In a small
    /// pool, only that member repeats the news, and it can be lost.
    pub(super) fn ask_about_strangers<D: Delegate>(&mut self, turn: &Turn<'_, D>) {
        if self.strangers.witness().is_some_and(|witness| turn.delegate.allow_rumour(witness).is_ok()) {
            self.push_pull_soon(turn.now);
        }
    }

    pub(super) fn push_pull_soon(&mut self, now: Now) {
        self.push_pull_at = self.push_pull_at.min(now + self.config.probe_interval);
    }

    fn is_from_stranger(&self, now: Now, ping: &Ping) -> bool {
        ping.source_addr.is_some_and(|ip| self.strangers.contains(now, (ip, ping.source_port).into()))
    }

    fn as_node(&self, node: &PushedNode) -> Option<Node> {
        let port = if node.port == 0 { self.config.address.port() } else { node.port };
        Some(Node {
            name: node.name.clone(),
            address: (node.addr?, port).into(),
            meta: node.meta.clone(),
            state: node.state?,
            versions: node.vsn.unwrap_or_default(),
        })
    }
}
