//! The failure detector for one list of servers. It owns their order and their health, and says which probes to send.
//!
//! This module is pure: the time and the replies are arguments. `sim` runs it with faults.
//!
//! 1. A server is pinged while a slow call waits for it, after an election, and while it is suspect.
//! 2. It is suspect if it names no leader, cannot forward to its leader, or sends nothing after a ping. The other servers
//!    are then pinged too, so that its calls can move to a better one.
//! 3. A silent server is tried on a new connection. That tells a frozen process from a blocked port. If only the new
//!    connection answers, it replaces the old one: TCP may need as long to recover as the block has lasted.
//!
//! Invariants: a server has at most one ping and one other probe under way, however many calls wait. A mistake costs
//! only time, since no write depends on it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::Rng;

use super::order::Order;
use crate::route::router::{Contact, KnownServer};

/// A call or a ping that takes longer is slow.
pub const SLOW: Duration = Duration::from_millis(300);
/// The pause between the probes of one server. A new reason to ask shortens it to [`SLOW`].
const INTERVAL: Duration = Duration::from_secs(1);
const LAN_SILENCE: Duration = Duration::from_millis(600);
/// Enough for a connection with TLS around the world.
const WAN_SILENCE: Duration = Duration::from_secs(2);
/// A silent server whose port is open may only be paused, and still answer a caller that waits this long.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// An agent is busy while this many calls need the leader within one [`INTERVAL`].
pub(super) const BUSY_CALLS: u64 = 20;

/// Whose servers these are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Those of a client agent.
    Lan,
    /// Those of another datacenter.
    Wan,
    /// The peers of this server. Raft names their leader, so they are probed only while calls wait.
    Peers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// Asks for the leader, on the connection that calls use.
    Ping,
    /// A call that the server must pass on to its leader.
    Forward,
    /// Only connects.
    Port,
    /// A ping on a connection of its own.
    NewConnection,
}

/// The end of a [`Probe`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Pong { leader: Option<SocketAddr> },
    // The server that has answered the ping lacks this history.
    Stranger { expected: u64 },
    PingRefused,
    PingTimedOut,
    Forward { has_answer: bool },
    Port { is_open: bool },
    NewConnection { has_answer: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Send(SocketAddr, Probe),
    /// New calls and the running ping must leave the old connection.
    Reconnect(SocketAddr),
    /// The server in use has become suspect.
    Suspect(SocketAddr),
}

/// The result of [`Detector::tick`].
#[derive(Debug, Default)]
pub struct Tick {
    pub effects: Vec<Effect>,
    /// The next tick is due then, or after the next input.
    pub next: Option<Duration>,
    now: Duration,
}

impl Tick {
    /// If this time has not come, it asks for a tick then.
    fn is_due(&mut self, at: Duration) -> bool {
        if self.now < at {
            self.next = Some(self.next.map_or(at, |next| next.min(at)));
        }
        self.now >= at
    }
}

/// What is known of one server.
#[derive(Debug, Default)]
struct Health {
    contact: Contact,
    silent_since: Duration,
    slow_calls: usize,
    /// Those of them that need the leader.
    leader_calls: usize,
    needs_ping: bool,
    /// Set while a ping is under way.
    pinged_at: Option<Duration>,
    ping_ended_at: Option<Duration>,
    /// `None` if the last pong was late. On a congested link, all are, and no server is better.
    answered_at: Option<Duration>,
    leader: Option<SocketAddr>,
    last_ping: Duration,
    fastest_ping: Option<Duration>,
    /// Whether another probe is under way.
    is_probed: bool,
    next_probe_at: Duration,
    fails_to_forward: bool,
    new_connection_answered_at: Option<Duration>,
    reconnected_at: Option<Duration>,
}

/// Times count from any fixed moment.
#[derive(Debug)]
pub struct Detector {
    scope: Scope,
    order: Order,
    /// It also has the servers that gossip has given up, while calls wait for them.
    health: BTreeMap<SocketAddr, Health>,
    /// The last new reason to ask.
    asked_at: Duration,
    /// The leader that a server has named last.
    named_leader: Option<SocketAddr>,
    seeks_leader_until: Duration,
    calls_counted_at: Duration,
    /// It becomes the server in use if it answers its ping.
    candidate: Option<SocketAddr>,
    /// A peer that has passed a call on to its leader, which this server cannot reach.
    detour: Option<SocketAddr>,
    effects: Vec<Effect>,
    has_news: bool,
}

impl Detector {
    #[must_use]
    pub fn new(scope: Scope) -> Self {
        Detector {
            scope,
            order: Order::default(),
            health: BTreeMap::new(),
            asked_at: Duration::ZERO,
            named_leader: None,
            seeks_leader_until: Duration::ZERO,
            calls_counted_at: Duration::ZERO,
            candidate: None,
            detour: None,
            effects: Vec::new(),
            has_news: false,
        }
    }

    /// The servers, in the order in which calls try them.
    #[must_use]
    pub fn servers(&self) -> &[KnownServer] {
        self.order.servers()
    }

    #[must_use]
    pub fn contact(&self, server: SocketAddr) -> Contact {
        self.health.get(&server).map_or(Contact::Unknown, |health| health.contact)
    }

    /// The peer through which this server can call the leader. That is the `known` one, if Raft knows any.
    pub(crate) fn detour(&self, known: Option<SocketAddr>) -> Option<SocketAddr> {
        let peer = self.health.get(&self.detour?)?;
        let leader = peer.leader.filter(|leader| known.is_none_or(|known| known == *leader))?;
        if peer.contact == Contact::Responds && self.contact(leader) >= Contact::Silent { self.detour } else { None }
    }

    /// Whether no server can be expected to answer.
    #[must_use]
    pub fn is_cut_off(&self, now: Duration) -> bool {
        self.health.values().all(|health| match health.contact {
            Contact::Silent => now >= health.silent_since + PAUSE_MAX,
            contact => contact == Contact::Unreachable,
        })
    }

    /// Whether an attempt that `began` then needs a verdict, even if it is not slow.
    #[must_use]
    pub fn concerns(&self, server: SocketAddr, began: Duration) -> bool {
        self.contact(server).is_suspect() || self.has_reconnected(server, began)
    }

    /// Whether a server that is better than this one has answered since that time.
    pub(super) fn has_better(&self, server: SocketAddr, since: Duration) -> bool {
        let own = if self.is_given_up(server) { Contact::Unreachable } else { self.contact(server) };
        let is_better = |other: &Health| other.contact < own.min(Contact::Silent) && other.answered_at >= Some(since);
        own.is_suspect() && self.servers().iter().filter_map(|other| self.health.get(&other.address)).any(is_better)
    }

    pub(super) fn silent_since(&self, server: SocketAddr) -> Duration {
        self.health.get(&server).map_or(Duration::ZERO, |health| health.silent_since)
    }

    /// The slowest of the last pings to the servers that answer.
    pub(super) fn round_trip(&self) -> Duration {
        self.health.values().filter(|it| it.contact < Contact::Silent).map(|it| it.last_ping).max().unwrap_or_default()
    }

    pub(super) fn has_reconnected(&self, server: SocketAddr, since: Duration) -> bool {
        !self.is_given_up(server) && self.health.get(&server).is_some_and(|it| it.reconnected_at > Some(since))
    }

    fn is_given_up(&self, server: SocketAddr) -> bool {
        self.scope != Scope::Peers && self.order.get(server).is_none()
    }

    /// Whether the waiting calls should look again.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Updates the list from gossip. If gossip has changed its mind about a server, the last probe is outdated.
    pub fn follow(&mut self, known: Vec<KnownServer>, rng: &mut impl Rng) {
        let before = self.order.clone();
        self.order.follow(known, rng);
        if self.scope == Scope::Wan && self.servers().len() > before.servers().len() {
            // Otherwise all servers would use the one that joined the pool first.
            self.order.shuffle(rng);
        }

        for server in self.order.servers_mut() {
            let health = self.health.entry(server.address).or_default();
            let has_changed = before.get(server.address).is_none_or(|it| it.is_alive != server.is_alive);
            if has_changed && (server.is_alive || !health.contact.is_suspect()) {
                health.contact = Contact::Unknown;
            }
            server.contact = health.contact;
        }
        self.has_news |= before.servers() != self.servers();
    }

    /// A call has failed at this server, so the next ones try another first.
    pub fn failed(&mut self, server: SocketAddr) {
        self.order.failed(server);
    }

    /// Asks for a ping of this server.
    pub fn doubt(&mut self, server: SocketAddr, now: Duration) {
        self.health.entry(server).or_default().needs_ping = true;
        self.asked_at = now;
    }

    pub fn forget_leader(&mut self) {
        self.named_leader = None;
        self.order.set_leader(None);
    }

    /// Spreads agents over the servers.
    pub(super) fn rebalance(&mut self, now: Duration, rng: &mut impl Rng) {
        self.candidate = self.order.any_healthy(rng);
        if let Some(candidate) = self.candidate {
            self.doubt(candidate, now);
        }
    }

    /// Call it after each [`BUSY_CALLS`] calls that need the leader. Only a busy agent calls the leader itself. Otherwise
    /// that would have a connection to every agent of a fleet.
    pub(super) fn count_leader_calls(&mut self, now: Duration) {
        if now <= std::mem::replace(&mut self.calls_counted_at, now) + INTERVAL {
            self.seeks_leader_until = now + 2 * INTERVAL;
        }
    }

    /// For a server that gets no heartbeats, but can call its peers. A firewall in front of its port has that effect.
    pub(crate) fn seek_leader(&mut self, now: Duration) {
        self.seeks_leader_until = now + INTERVAL;
        self.asked_at = now;
    }

    /// A call at this server has become slow.
    pub fn begin_waiting(&mut self, server: SocketAddr, needs_leader: bool, now: Duration) {
        let health = self.health.entry(server).or_default();
        health.slow_calls += 1;
        health.leader_calls += usize::from(needs_leader);
        self.asked_at = now;
    }

    pub fn end_waiting(&mut self, server: SocketAddr, needs_leader: bool) {
        let health = self.health.entry(server).or_default();
        health.slow_calls -= 1;
        health.leader_calls -= usize::from(needs_leader);
    }

    pub fn take_reply(&mut self, server: SocketAddr, reply: Reply, now: Duration) {
        let health = self.health.entry(server).or_default();
        let pinged_at = health.pinged_at;
        if matches!(reply, Reply::Pong { .. } | Reply::Stranger { .. } | Reply::PingRefused | Reply::PingTimedOut) {
            health.pinged_at = None;
            health.ping_ended_at = (reply != Reply::PingTimedOut).then_some(now);
            health.new_connection_answered_at = None;
        } else {
            health.is_probed = false;
            health.next_probe_at = now + if matches!(reply, Reply::Port { .. }) { SLOW } else { INTERVAL };
        }

        // A pong may have overtaken the other probe.
        let is_silent = health.contact >= Contact::Silent;
        match reply {
            Reply::Pong { leader } => self.take_pong(server, leader, now - pinged_at.unwrap_or(now), now),
            Reply::Stranger { .. } => self.take_pong(server, None, now - pinged_at.unwrap_or(now), now),
            Reply::PingRefused => self.set_contact(server, Contact::Unreachable),
            Reply::Forward { has_answer } if !is_silent => {
                health.fails_to_forward = !has_answer;
                if has_answer && self.scope == Scope::Peers {
                    self.has_news |= self.detour.replace(server) != Some(server);
                }
                self.set_contact(server, if has_answer { Contact::Responds } else { Contact::Leaderless });
            }
            Reply::Port { is_open: false } if is_silent => self.set_contact(server, Contact::Unreachable),
            Reply::Port { is_open: true } if is_silent => {
                health.is_probed = true;
                self.effects.push(Effect::Send(server, Probe::NewConnection));
                self.set_contact(server, Contact::Silent);
            }
            Reply::NewConnection { has_answer: true } if is_silent => health.new_connection_answered_at = Some(now),
            _ => {}
        }
    }

    fn take_pong(&mut self, server: SocketAddr, leader: Option<SocketAddr>, took: Duration, now: Duration) {
        let may_be_detour = leader.is_some_and(|leader| leader != server && self.contact(leader) >= Contact::Silent);
        let health = self.health.entry(server).or_default();
        health.answered_at = (health.contact < Contact::Silent).then_some(now);
        health.leader = leader;
        health.last_ping = took;
        health.fastest_ping = Some(health.fastest_ping.map_or(took, |fastest| fastest.min(took)));

        let has_leader = leader.is_some() && !health.fails_to_forward;
        let tests_forwarding =
            health.fails_to_forward || if self.scope == Scope::Peers { may_be_detour } else { health.leader_calls > 0 };
        if leader.is_some() && tests_forwarding && !health.is_probed && now >= health.next_probe_at {
            health.is_probed = true;
            self.effects.push(Effect::Send(server, Probe::Forward));
        }
        self.set_contact(server, if has_leader { Contact::Responds } else { Contact::Leaderless });

        if self.candidate.take_if(|candidate| *candidate == server).is_some() && has_leader {
            self.order.prefer(server);
        }

        // Calls go straight to a server only if it says itself that it leads.
        let leads = leader == Some(server) && now < self.seeks_leader_until;
        if self.order.get(server).is_some_and(|known| known.leads != leads) {
            self.order.set_leader(leads.then_some(server));
            self.has_news |= self.scope == Scope::Peers;
        }
        self.named_leader = leader;

        let is_left = |(other, health): (&SocketAddr, &Health)| health.slow_calls > 0 && self.has_better(*other, now);
        self.has_news |= self.health.iter().any(is_left);
    }

    fn set_contact(&mut self, server: SocketAddr, contact: Contact) {
        let before = std::mem::replace(&mut self.health.entry(server).or_default().contact, contact);
        self.order.set_contact(server, contact);
        self.has_news |= before != contact;

        if contact.is_suspect() && !before.is_suspect() {
            if self.scope == Scope::Lan && matches!(self.servers(), [first, _, ..] if first.address == server) {
                self.effects.push(Effect::Suspect(server));
            }
            self.order.failed(server);
        }
    }

    /// Call it after each input. `heard_at` says when the last byte came from a server. A large response delays the ping on
    /// its connection, but is no silence.
    pub fn tick(&mut self, now: Duration, heard_at: impl Fn(SocketAddr) -> Option<Duration>) -> Tick {
        let mut tick = Tick { now, ..Tick::default() };
        if tick.is_due(self.seeks_leader_until) {
            self.order.set_leader(None);
        }

        self.health.retain(|server, it| {
            self.order.get(*server).is_some() || it.slow_calls > 0 || it.pinged_at.is_some() || it.is_probed
        });
        let servers = Vec::from_iter(self.health.keys().copied());

        // The pings show when a detour is no longer needed.
        self.detour = self.detour(None);
        let mut needs_alternative = self.detour.is_some();
        for &server in &servers {
            self.ping_if(self.needs_ping(server, now), server, &mut tick);

            // While an upload delays the ping, the responses to earlier writes show that it makes progress.
            let heard_at = heard_at(server).unwrap_or_default();
            let health = self.health.entry(server).or_default();
            if health.contact >= Contact::Silent {
                health.silent_since = health.silent_since.max(heard_at);
            }

            let Health { pinged_at, slow_calls, .. } = *health;
            let silent_since = pinged_at.map(|pinged_at| pinged_at.max(heard_at));
            let is_slow = silent_since.is_some_and(|since| self.judge_silence(server, since, &mut tick));
            let is_doubtful = is_slow || self.contact(server).is_suspect() || self.is_given_up(server);
            needs_alternative |= slow_calls > 0 && is_doubtful;
        }
        for server in servers {
            self.ping_if(needs_alternative && self.order.get(server).is_some(), server, &mut tick);
        }

        tick.effects.append(&mut self.effects);
        tick
    }

    fn needs_ping(&self, server: SocketAddr, now: Duration) -> bool {
        let health = &self.health[&server];
        let Some(known) = self.order.get(server) else { return health.slow_calls > 0 };
        let seeks_leader = now < self.seeks_leader_until;

        let named_leader = self.named_leader.and_then(|leader| self.order.get(leader)).filter(|it| it.is_healthy());
        let is_watched = match self.scope {
            Scope::Peers => seeks_leader,
            _ => !known.is_healthy() || seeks_leader && named_leader.or(self.servers().first()) == Some(known),
        };
        is_watched || health.needs_ping || health.slow_calls > 0
    }

    fn ping_if(&mut self, is_needed: bool, server: SocketAddr, tick: &mut Tick) {
        let health = self.health.entry(server).or_default();
        let pause = if health.ping_ended_at < Some(self.asked_at) { SLOW } else { INTERVAL };

        if is_needed && health.pinged_at.is_none() && health.ping_ended_at.is_none_or(|at| tick.is_due(at + pause)) {
            health.pinged_at = Some(tick.now);
            health.needs_ping = false;
            tick.effects.push(Effect::Send(server, Probe::Ping));
            tick.is_due(tick.now + SLOW);
        }
    }

    /// Rules 2 and 3, for a server with a ping under way. Returns whether that is slow.
    fn judge_silence(&mut self, server: SocketAddr, since: Duration, tick: &mut Tick) -> bool {
        let health = self.health.entry(server).or_default();
        let least = if self.scope == Scope::Wan { WAN_SILENCE } else { LAN_SILENCE };
        if !tick.is_due(since + least + 2 * health.fastest_ping.unwrap_or_default().min(least)) {
            return tick.is_due(since + SLOW);
        }

        match health.new_connection_answered_at {
            // A server that thaws answers both connections, in any order.
            Some(answered_at) if tick.is_due(answered_at + SLOW) => {
                health.new_connection_answered_at = None;
                health.reconnected_at = Some(tick.now);
                health.pinged_at = Some(tick.now);
                tick.effects.push(Effect::Reconnect(server));
                tick.is_due(tick.now + SLOW);
                self.has_news = true;
            }
            None if !health.is_probed && tick.is_due(health.next_probe_at) => {
                health.is_probed = true;
                tick.effects.push(Effect::Send(server, Probe::Port));
            }
            _ => {}
        }

        if health.contact < Contact::Silent {
            health.silent_since = since;
            self.set_contact(server, Contact::Silent);
        }
        true
    }
}
