//! Memberlist: tracks who is in the pool and who is reachable, and spreads news about members.
//!
//! Each member probes another one every second, in a shuffled order. If that one does not answer, neither through other
//! members nor over TCP, it is suspected; if it does not refute that in time, it is declared dead. News is sent along
//! with probes and with gossip to a few random members. From time to time two members exchange their full state (SWIM,
//! Lifeguard, and the additional rules of Consul).
//!
//! Reading order: `message`, `roster`, `rules` (what news does to a member), `probe` and `relay`, `suspicion` and
//! `awareness`, `gossip` (packets), `exchange` (streams).
//!
//! Invariants: only the member itself raises its incarnation; news of an incarnation below the one that is known
//! changes nothing; every table and queue is bounded by [`message::MEMBERS_MAX`] or a bound of its own; the same seed
//! and the same inputs give the same outputs.
//!
//! Not here: framing and encryption (`envelope`), sockets (`net`), what members mean (the [`Delegate`]).

mod awareness;
mod broadcast;
pub mod budget;
mod claims;
mod config;
mod exchange;
mod gossip;
mod journal;
pub mod message;
mod probe;
mod relay;
mod roster;
mod rules;
mod strangers;
mod suspicion;
mod versions;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use self::awareness::Awareness;
use self::broadcast::BroadcastQueue;
use self::claims::Claims;
pub use self::config::{Config, PROTOCOL, PROTOCOL_MAX, PROTOCOL_MIN};
use self::exchange::Exchanges;
pub use self::exchange::{JoinId, Joined};
use self::journal::Journal;
use self::message::{META_MAX, Packet};
use self::probe::Probe;
use self::relay::Relays;
use self::roster::Roster;
use self::strangers::Strangers;
use self::suspicion::Suspicion;
use crate::delegate::{Delegate, Node, NodeState};
use crate::io::{ExchangeId, Input, Level, Now, Output, Peer};

/// Identifies a broadcast about ourselves, so that a caller can wait until it was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AnnouncementId(u64);

/// Why a message was not sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SendError {
    UnknownMember,
    /// More than a packet holds.
    TooLong {
        length: usize,
        max: usize,
    },
    /// Too many exchanges are under way.
    Busy,
}

/// One member's memberlist state machine, including its view of the pool.
///
/// It starts with the first call that passes a delegate, and adds itself to the members then. The
/// [`Memberlist::deadline`] of a new one is zero, so this happens at once.
#[derive(Debug)]
pub struct Memberlist {
    config: Config,
    rng: SmallRng,
    begun: bool,
    /// Whether we have announced that we are leaving.
    leaving: bool,
    /// Our last announced incarnation.
    incarnation: u32,
    /// Some members may not know that incarnation yet.
    has_own_news: bool,
    seq_no: u32,
    roster: Roster,
    claims: Claims,
    /// The last list of another member had our name at another address.
    is_name_taken: bool,
    strangers: Strangers,
    /// The last member of another pool that a packet has reported.
    refused: Option<Node>,
    suspicions: BTreeMap<String, Suspicion>,
    news: BroadcastQueue,
    tells: u64,
    awareness: Awareness,
    /// One bit for each of the last answered probes. It is set if the direct ack has not come in time.
    late_probes: u32,
    lacks_udp: bool,
    probe: Option<Probe>,
    relays: Relays,
    exchanges: Exchanges,
    journal: Journal,
    probe_at: Now,
    gossip_at: Now,
    push_pull_at: Now,
    check_queue_at: Now,
}

/// The context of one call: the layer above, the time, and the outputs.
struct Turn<'a, D> {
    delegate: &'a mut D,
    now: Now,
    outputs: &'a mut Vec<Output>,
}

impl<D> Turn<'_, D> {
    fn count(&mut self, name: &'static str, by: u64) {
        self.outputs.push(Output::Count { name, by });
    }

    fn sample(&mut self, name: &'static str, value: f64) {
        self.outputs.push(Output::Sample { name, value });
    }
}

impl Memberlist {
    #[must_use]
    pub fn new(config: Config, seed: u64, now: Now) -> Memberlist {
        let mut rng = SmallRng::seed_from_u64(seed);
        // Members that were started together should not act together.
        let mut stagger = |interval: Duration| now + interval.mul_f64(rng.random::<f64>());
        Memberlist {
            probe_at: stagger(config.probe_interval) + config.probe_interval,
            gossip_at: stagger(config.gossip_interval) + config.gossip_interval,
            push_pull_at: stagger(config.push_pull_interval) + config.push_pull_interval,
            check_queue_at: now + config.queue_check_interval,
            rng,
            begun: false,
            leaving: false,
            incarnation: config.last_incarnation,
            has_own_news: false,
            seq_no: 0,
            roster: Roster::default(),
            claims: Claims::default(),
            is_name_taken: false,
            strangers: Strangers::default(),
            refused: None,
            suspicions: BTreeMap::new(),
            news: BroadcastQueue::default(),
            tells: 0,
            awareness: Awareness::new(config.awareness_max_multiplier),
            late_probes: 0,
            lacks_udp: false,
            probe: None,
            relays: Relays::default(),
            exchanges: Exchanges::default(),
            journal: Journal::default(),
            config,
        }
    }

    /// Processes an input, then does everything that is due.
    pub fn handle<D: Delegate>(&mut self, delegate: &mut D, now: Now, input: Input, outputs: &mut Vec<Output>) {
        let turn = &mut Turn { delegate, now, outputs };
        self.begin(turn);
        match input {
            Input::Packet { from, messages } => {
                for message in &messages {
                    match Packet::decode(message) {
                        Ok(packet) => self.take_packet(turn, from, packet),
                        Err(error) => self.complain(turn, Level::Error, || format!("{error} from={from}")),
                    }
                }
            }
            Input::Stream { stream, from, message } => self.take_stream(turn, stream, from, &message),
            Input::Exchanged { exchange, result } => self.take_exchanged(turn, exchange, result),
            Input::Tick => {}
        }
        self.do_what_is_due(turn);
    }

    /// When [`Input::Tick`] is due if nothing happens before.
    #[must_use]
    pub fn deadline(&self) -> Now {
        if !self.begun {
            return Now::ZERO;
        }
        // The next probe waits for the current one.
        let probe = self.probe.as_ref().map_or(self.probe_at, Probe::deadline);
        let regular = probe.min(self.gossip_at).min(self.push_pull_at).min(self.check_queue_at);
        let suspicion = self.suspicions.values().map(Suspicion::expires).min();
        [self.relays.deadline(), suspicion].into_iter().flatten().fold(regular, Now::min)
    }

    /// Exchanges the full state with each of `peers`, one after another. [`Memberlist::take_joined`] has the result.
    pub fn join<D: Delegate>(
        &mut self,
        delegate: &mut D,
        now: Now,
        peers: &[Peer],
        outputs: &mut Vec<Output>,
    ) -> JoinId {
        let turn = &mut Turn { delegate, now, outputs };
        self.begin(turn);
        self.start_join(turn, peers)
    }

    /// Takes the result of a join; `None` while the join is running.
    pub fn take_joined(&mut self, join: JoinId) -> Option<Joined> {
        self.exchanges.take_joined(join)
    }

    /// Announces that we are leaving. Gossip continues until the driver stops us: see [`Memberlist::told`].
    pub fn leave<D: Delegate>(&mut self, delegate: &mut D, now: Now, outputs: &mut Vec<Output>) -> AnnouncementId {
        let turn = &mut Turn { delegate, now, outputs };
        self.begin(turn);
        let tell = self.next_tell();
        if !self.leaving {
            self.leaving = true;
            self.announce_leave(turn, tell);
        }
        tell
    }

    /// Announces that another member has left, unless its name has moved. A member that still gossips refutes that.
    pub fn evict<D: Delegate>(
        &mut self,
        delegate: &mut D,
        now: Now,
        name: &str,
        address: SocketAddr,
        outputs: &mut Vec<Output>,
    ) {
        let turn = &mut Turn { delegate, now, outputs };
        self.begin(turn);

        if let Some(known) = self.roster.get(name).filter(|known| known.node.address == address) {
            let dead = message::Dead { incarnation: known.incarnation, node: name.to_owned(), from: name.to_owned() };
            self.take_dead(turn, dead, None);
        }
    }

    /// Takes another member for dead, and does not announce that.
    pub fn give_up<D: Delegate>(&mut self, delegate: &mut D, now: Now, name: &str, outputs: &mut Vec<Output>) {
        self.suspicions.remove(name);

        if let Some(known) = self.roster.get_mut(name).filter(|known| !known.gone()) {
            known.node.state = NodeState::Dead;
            known.changed = now;
            delegate.left(now, &known.node, outputs);
        }
    }

    /// Announces our current metadata.
    pub fn update_node<D: Delegate>(
        &mut self,
        delegate: &mut D,
        now: Now,
        outputs: &mut Vec<Output>,
    ) -> AnnouncementId {
        let turn = &mut Turn { delegate, now, outputs };
        self.begin(turn);
        let tell = self.next_tell();
        if !self.leaving {
            self.announce_alive(turn, Some(tell));
        }
        tell
    }

    /// Whether this broadcast was sent often enough, or no other member is alive.
    #[must_use]
    pub fn told(&self, tell: AnnouncementId) -> bool {
        !self.news.waits(tell) || !self.any_other_alive()
    }

    /// Sends a message of the layer above to one member, over UDP or, if `reliable`, over a stream.
    pub fn send_to(
        &mut self,
        node: &str,
        body: &[u8],
        reliable: bool,
        now: Now,
        outputs: &mut Vec<Output>,
    ) -> Result<(), SendError> {
        let node = &self.roster.get(node).ok_or(SendError::UnknownMember)?.node;
        if reliable {
            return self.exchanges.send_user(&self.config, now, peer_of(node), body, outputs);
        }
        let max = self.packet_room().saturating_sub(budget::USER_EACH);
        if body.len() > max {
            return Err(SendError::TooLong { length: body.len(), max });
        }
        let (to, checksum) = (peer_of(node), gossip::takes_checksum(node));
        outputs.push(Output::Packet { to, messages: vec![message::user(body)], checksum });
        Ok(())
    }

    /// All members, including ourselves, except for those that left or died.
    pub fn members(&self) -> impl Iterator<Item = &Node> {
        self.roster.iter().filter(|entry| !entry.gone()).map(|entry| &entry.node)
    }

    /// A member, even if it has left or died recently.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Node> {
        self.roster.get(name).map(|entry| &entry.node)
    }

    /// The incarnation that the member last announced.
    #[must_use]
    pub fn incarnation(&self, name: &str) -> Option<u32> {
        self.roster.get(name).map(|entry| entry.incarnation)
    }

    /// The number of known members, including those that left or died recently.
    #[must_use]
    pub fn known(&self) -> usize {
        self.roster.len()
    }

    /// The number of known members in this state.
    #[must_use]
    pub fn count(&self, state: NodeState) -> usize {
        self.roster.iter().filter(|entry| entry.node.state == state).count()
    }

    /// 0 if this member keeps up with the protocol, more if not.
    #[must_use]
    pub fn health_score(&self) -> u32 {
        self.awareness.score()
    }

    /// How many of the last 32 answered probes needed more than their first ping.
    #[must_use]
    pub fn late_probes(&self) -> u32 {
        self.late_probes.count_ones()
    }

    /// Whether the last answered probe has got its ack only over TCP.
    #[must_use]
    pub fn lacks_udp(&self) -> bool {
        self.lacks_udp
    }

    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    fn begin<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        if !self.begun {
            self.begun = true;
            self.announce_alive(turn, None);
        }
    }

    fn do_what_is_due<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) {
        let now = turn.now;
        self.end_relays(turn);
        self.continue_probe(turn);
        self.end_suspicions(turn);
        if self.probe.is_none() && now >= self.probe_at {
            self.probe_at = next_after(self.probe_at, self.config.probe_interval, now);
            self.start_probe(turn);
        }
        if now >= self.gossip_at {
            self.gossip_at = next_after(self.gossip_at, self.config.gossip_interval, now);
            self.settle_claims(turn);
            self.tell_small_pool(turn);
            self.gossip(turn);
        }
        if now >= self.push_pull_at {
            self.push_pull_at = now + self.push_pull_pace();
            self.push_pull(turn);
        }
        if now >= self.check_queue_at {
            self.check_queue_at = next_after(self.check_queue_at, self.config.queue_check_interval, now);
            turn.sample("memberlist.queue.broadcasts", f64::from(u32::try_from(self.news.len()).unwrap_or(u32::MAX)));
        }
    }

    fn next_tell(&mut self) -> AnnouncementId {
        self.tells += 1;
        AnnouncementId(self.tells)
    }

    fn next_seq_no(&mut self) -> u32 {
        self.seq_no = self.seq_no.wrapping_add(1);
        self.seq_no
    }

    fn any_other_alive(&self) -> bool {
        self.roster.iter().any(|entry| !entry.gone() && entry.node.name != self.config.name)
    }

    /// Our metadata from the layer above; `None` if it is too long.
    fn own_meta<D: Delegate>(&mut self, turn: &mut Turn<'_, D>) -> Option<Bytes> {
        let meta = turn.delegate.node_meta(META_MAX);
        if meta.len() <= META_MAX {
            return Some(meta);
        }
        let length = meta.len();
        self.complain(turn, Level::Error, || format!("our own metadata of {length} bytes is too long to announce"));
        None
    }

    fn complain<D>(&mut self, turn: &mut Turn<'_, D>, level: Level, line: impl FnOnce() -> String) {
        self.journal.line(turn.now, turn.outputs, level, line);
    }
}

fn peer_of(node: &Node) -> Peer {
    Peer { name: node.name.clone(), address: node.address }
}

/// The first of `at`, `at + interval`, … that is after `now`: rounds that were missed are not made up for.
fn next_after(at: Now, interval: Duration, now: Now) -> Now {
    let interval = interval.max(Duration::from_millis(1));
    let missed = now.saturating_sub(at).as_nanos() / interval.as_nanos();
    at + interval.saturating_mul(u32::try_from(missed).unwrap_or(u32::MAX)) + interval
}

#[cfg(test)]
mod tests;
