//! A simulated pool of members, with its network and clock.
//!
//! Invariants: events happen in the order of their times, and simultaneous ones in the order in which they were
//! caused; a run depends only on its seed and on the actions of the test.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use gossip::delegate::NodeState;
use gossip::io::{ExchangeError, ExchangeId, Input, Now, Output, Peer, StreamId};
use gossip::memberlist::message::Packet;
use gossip::memberlist::{Config, budget};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::network::{MemberIndex, Network};
use super::process::{ListMember, Process, SerfMember};
use super::witness::Sighting;

/// How many messages the socket of a stopped process keeps.
const BACKLOG_MAX: usize = 512;
/// The time limit for newly started members to find each other.
const SETTLING: Duration = Duration::from_secs(600);

pub struct World<P = ListMember> {
    pub now: Now,
    pub network: Network,
    pub members: Vec<Member<P>>,
    configure: fn(&mut Config),
    rng: SmallRng,
    events: BTreeMap<(Now, u64), Event>,
    caused: u64,
    streams: BTreeMap<StreamId, OpenStream>,
    /// Exchanges that have not ended yet.
    exchanges: BTreeSet<(MemberIndex, u32, ExchangeId)>,
    /// Packets sent, and their bytes.
    pub packets: u64,
    pub bytes: u64,
}

pub struct Member<P> {
    pub process: P,
    state: Running,
    /// Counts the starts of the process.
    life: u32,
    tick_at: Option<Now>,
    /// How far its clock is ahead of the world's.
    ahead: Duration,
}

impl<P> Member<P> {
    fn new(process: P, life: u32) -> Member<P> {
        Member { process, state: Running::Up, life, tick_at: None, ahead: Duration::ZERO }
    }
}

#[derive(Debug)]
enum Running {
    Up,
    Paused {
        backlog: Vec<Input>,
    },
    /// Its timers run, and no message gets in or out.
    Clogged {
        backlog: Vec<Input>,
        held: Vec<Output>,
        waits: bool,
    },
    Down,
}

enum Event {
    Tick {
        place: MemberIndex,
    },
    Input {
        place: MemberIndex,
        life: u32,
        input: Input,
    },
    /// Ends an exchange, if it has not ended otherwise.
    End {
        place: MemberIndex,
        life: u32,
        exchange: ExchangeId,
        result: Result<Option<Bytes>, ExchangeError>,
    },
}

struct OpenStream {
    from: MemberIndex,
    life: u32,
    exchange: ExchangeId,
    to: MemberIndex,
}

/// The declaration that a member is dead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Death {
    pub at: Now,
    pub observer: MemberIndex,
    pub subject: MemberIndex,
}

#[must_use]
pub fn name(place: MemberIndex) -> String {
    format!("member-{place}")
}

fn place(name: &str) -> MemberIndex {
    name.rsplit('-').next().and_then(|number| number.parse().ok()).expect("all members are named by `name`")
}

fn is_ping(output: &Output) -> bool {
    let Output::Packet { messages, .. } = output else { return false };
    messages.first().is_some_and(|message| matches!(Packet::decode(message), Ok(Packet::Ping(_))))
}

fn address(place: MemberIndex) -> SocketAddr {
    let [.., high, middle, low] = (place as u64).to_be_bytes();
    ([10, high, middle, low], 7946).into()
}

fn place_of(address: SocketAddr) -> Option<MemberIndex> {
    match address.ip() {
        std::net::IpAddr::V4(ip) => {
            let [_, high, middle, low] = ip.octets();
            Some(usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low))
        }
        std::net::IpAddr::V6(_) => None,
    }
}

impl World {
    /// New memberlists that do not know each other.
    #[must_use]
    pub fn new(seed: u64, members: usize, configure: fn(&mut Config)) -> World {
        World::started(seed, members, configure)
    }

    /// Memberlists that know each other, over a good network.
    #[must_use]
    pub fn settled(seed: u64, members: usize, configure: fn(&mut Config)) -> World {
        let mut world = World::new(seed, members, configure);
        world.settle(seed);
        world
    }
}

impl World<SerfMember> {
    /// Serf members that know each other, over a good network.
    #[must_use]
    pub fn pool(seed: u64, members: usize) -> World<SerfMember> {
        let mut world = World::started(seed, members, |_| {});
        world.settle(seed);
        world
    }

    /// Makes a member fire a user event.
    pub fn fire(&mut self, place: MemberIndex, event: &str) {
        self.act(place, |process, now, outputs| process.fire(now, event, outputs));
    }
}

impl<P: Process> World<P> {
    fn started(seed: u64, members: usize, configure: fn(&mut Config)) -> World<P> {
        let mut world = World {
            now: Duration::ZERO,
            network: Network::default(),
            members: Vec::new(),
            configure,
            rng: SmallRng::seed_from_u64(seed),
            events: BTreeMap::new(),
            caused: 0,
            streams: BTreeMap::new(),
            exchanges: BTreeSet::new(),
            packets: 0,
            bytes: 0,
        };
        for place in 0..members {
            let mut outputs = Vec::new();
            let (config, seed) = world.setup(place);
            let process = P::start(config, seed, world.now, &mut outputs);
            world.members.push(Member::new(process, 0));
            world.perform(place, outputs);
            world.input(place, Input::Tick);
        }
        world
    }

    fn settle(&mut self, seed: u64) {
        for place in 1..self.members.len() {
            self.join(place, place - 1);
            self.run_for(Duration::from_millis(20));
        }
        // What gossip has missed is exchanged by the regular push/pull.
        assert!(self.run_until(SETTLING, World::all_agree), "seed {seed}: not all have met");
        self.members.iter_mut().for_each(|member| member.process.forget());
    }

    fn setup(&mut self, place: MemberIndex) -> (Config, u64) {
        let mut config = Config::lan(name(place), address(place));
        (self.configure)(&mut config);
        (config, self.rng.random())
    }

    /// Lets a member act at the time of its own clock.
    fn act(&mut self, place: MemberIndex, act: impl FnOnce(&mut P, Now, &mut Vec<Output>)) {
        let mut outputs = Vec::new();
        let Member { process, ahead, .. } = &mut self.members[place];
        act(process, self.now + *ahead, &mut outputs);
        self.perform(place, outputs);
    }

    pub fn join(&mut self, place: MemberIndex, peer: MemberIndex) {
        let peer = Peer { name: String::new(), address: address(peer) };
        self.act(place, |process, now, outputs| process.join(now, peer, outputs));
    }

    pub fn leave(&mut self, place: MemberIndex) {
        self.act(place, P::leave);
    }

    /// Ends the process without a leave.
    pub fn crash(&mut self, place: MemberIndex) {
        self.members[place].state = Running::Down;
        self.members[place].tick_at = None;
    }

    /// Restarts the process with its name and its disk.
    pub fn restart(&mut self, place: MemberIndex) {
        let life = self.members[place].life + 1;
        let (config, seed) = self.setup(place);
        let mut outputs = Vec::new();
        let process = P::start_again(&self.members[place].process, config, seed, self.now, &mut outputs);
        self.members[place] = Member::new(process, life);
        self.perform(place, outputs);
        self.input(place, Input::Tick);
    }

    /// Its clock steps forward, as after a suspension of the machine. A monotonic clock steps in no other direction.
    pub fn leap(&mut self, place: MemberIndex, by: Duration) {
        let Member { process, ahead, .. } = &mut self.members[place];
        *ahead += by;
        // The recorded events keep their place in the world's time.
        process.shift(by);
        if self.is_up(place) {
            self.input(place, Input::Tick);
        }
    }

    /// Stops the process for a while; its sockets keep incoming messages.
    pub fn pause(&mut self, place: MemberIndex) {
        if self.is_up(place) {
            self.members[place].state = Running::Paused { backlog: Vec::new() };
        }
    }

    pub fn resume(&mut self, place: MemberIndex) {
        let state = std::mem::replace(&mut self.members[place].state, Running::Up);
        let Running::Paused { backlog } = state else {
            self.members[place].state = state;
            return;
        };
        // The worst order: timers run first, before messages that arrived in time.
        self.input(place, Input::Tick);
        for input in backlog {
            self.input(place, input);
        }
    }

    /// Holds back the process's messages in both directions, as in the paper on Lifeguard. Its timers go on until it
    /// waits for a ping to be sent, as in Consul; so one probe starts and fails.
    pub fn clog(&mut self, place: MemberIndex) {
        if self.is_up(place) {
            let state = Running::Clogged { backlog: Vec::new(), held: Vec::new(), waits: false };
            self.members[place].state = state;
        }
    }

    pub fn unclog(&mut self, place: MemberIndex) {
        let state = std::mem::replace(&mut self.members[place].state, Running::Up);
        let Running::Clogged { backlog, held, .. } = state else {
            self.members[place].state = state;
            return;
        };
        self.perform(place, held);
        self.input(place, Input::Tick);
        for input in backlog {
            self.input(place, input);
        }
    }

    #[must_use]
    pub fn is_up(&self, place: MemberIndex) -> bool {
        matches!(self.members[place].state, Running::Up)
    }

    /// Sends a member a forged packet, from an unknown address.
    pub fn forge(&mut self, to: MemberIndex, packet: &Packet) {
        let from = ([192, 0, 2, 1], 7946).into();
        self.input(to, Input::Packet { from, messages: vec![packet.encode()] });
    }

    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(entry) = self.events.first_entry() {
            if entry.key().0 > end {
                break;
            }
            let ((at, _), event) = entry.remove_entry();
            self.now = at;
            self.happen(event);
        }
        self.now = end;
    }

    /// Runs until `done` is true, for at most `most`. Returns whether it became true.
    pub fn run_until(&mut self, most: Duration, done: impl Fn(&World<P>) -> bool) -> bool {
        self.run_until_by(Duration::from_millis(100), most, done)
    }

    /// The same, checking `done` once per `grain`.
    pub fn run_until_by(&mut self, grain: Duration, most: Duration, done: impl Fn(&World<P>) -> bool) -> bool {
        let end = self.now + most;
        while !done(self) {
            if self.now >= end {
                return false;
            }
            self.run_for(grain);
        }
        true
    }

    fn cause(&mut self, after: Duration, event: Event) {
        self.caused += 1;
        self.events.insert((self.now + after, self.caused), event);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Tick { place } => {
                let member = &mut self.members[place];
                let runs = matches!(member.state, Running::Up | Running::Clogged { waits: false, .. });
                if member.tick_at == Some(self.now) && runs {
                    self.input(place, Input::Tick);
                }
            }
            Event::Input { place, life, input } => {
                if self.members[place].life == life {
                    self.arrive(place, input);
                }
            }
            Event::End { place, life, exchange, result } => {
                if self.exchanges.remove(&(place, life, exchange)) && self.members[place].life == life {
                    self.arrive(place, Input::Exchanged { exchange, result });
                }
            }
        }
    }

    fn arrive(&mut self, place: MemberIndex, input: Input) {
        match &mut self.members[place].state {
            Running::Up => self.input(place, input),
            Running::Paused { backlog } | Running::Clogged { backlog, .. } => {
                if backlog.len() < BACKLOG_MAX {
                    backlog.push(input);
                }
            }
            Running::Down => {}
        }
    }

    fn input(&mut self, place: MemberIndex, input: Input) {
        self.act(place, |process, now, outputs| process.handle(now, input, outputs));
    }

    fn perform(&mut self, place: MemberIndex, mut outputs: Vec<Output>) {
        if let Running::Clogged { held, waits, .. } = &mut self.members[place].state {
            *waits |= outputs.iter().any(is_ping);
            held.append(&mut outputs);
        }
        for output in outputs {
            match output {
                Output::Packet { to, messages, .. } => self.send(place, &to, messages),
                Output::Exchange { exchange, to, message, reply, timeout } => {
                    self.exchange(place, exchange, &to, message, reply, timeout);
                }
                Output::Answer { stream, message } => self.answer(stream, Ok(Some(message))),
                Output::Hangup { stream } => {
                    self.answer(stream, Err(ExchangeError::Refused("EOF".to_owned())));
                }
                Output::Log { .. } | Output::Count { .. } | Output::Sample { .. } => {}
            }
        }
        let Member { process, ahead, .. } = &self.members[place];
        if process.has_ended() {
            self.crash(place);
            return;
        }
        let at = process.deadline().saturating_sub(*ahead).max(self.now + Duration::from_micros(1));
        if self.members[place].tick_at.is_none_or(|tick| tick != at) {
            self.members[place].tick_at = Some(at);
            self.cause(at - self.now, Event::Tick { place });
        }
    }

    fn send(&mut self, from: MemberIndex, to: &Peer, messages: Vec<Bytes>) {
        let length: usize = messages.iter().map(|message| message.len() + budget::COMPOUND_EACH).sum();
        let length = length + budget::COMPOUND_HEADER;
        assert!(length <= budget::PACKET_MAX, "a packet of {length} bytes to {}", to.name);
        assert!(!messages.is_empty(), "an empty packet to {}", to.name);
        self.packets += 1;
        self.bytes += length as u64;
        let Some(to) = place_of(to.address).filter(|to| *to < self.members.len()) else { return };
        let life = self.members[to].life;
        for after in self.network.carry(&mut self.rng, from, to) {
            let input = Input::Packet { from: address(from), messages: messages.clone() };
            self.cause(after, Event::Input { place: to, life, input });
        }
    }

    fn exchange(
        &mut self,
        from: MemberIndex,
        exchange: ExchangeId,
        to: &Peer,
        message: Bytes,
        reply: bool,
        timeout: Duration,
    ) {
        let life = self.members[from].life;
        self.exchanges.insert((from, life, exchange));
        let late = Err(ExchangeError::TimedOut);
        self.cause(timeout, Event::End { place: from, life, exchange, result: late });
        let Some(to) = place_of(to.address).filter(|to| *to < self.members.len()) else { return };
        let Some(after) = self.network.stream(&mut self.rng, from, to) else { return };
        let target = &self.members[to];
        if matches!(target.state, Running::Down) {
            let result = Err(ExchangeError::Unreachable("connection refused".to_owned()));
            self.cause(2 * after, Event::End { place: from, life, exchange, result });
            return;
        }
        let target_life = target.life;
        self.caused += 1;
        let stream = StreamId(self.caused);
        self.streams.insert(stream, OpenStream { from, life, exchange, to });
        let input = Input::Stream { stream, from: address(from), message };
        self.cause(after, Event::Input { place: to, life: target_life, input });
        if !reply {
            self.cause(2 * after, Event::End { place: from, life, exchange, result: Ok(None) });
        }
    }

    fn answer(&mut self, stream: StreamId, result: Result<Option<Bytes>, ExchangeError>) {
        let Some(OpenStream { from, life, exchange, to }) = self.streams.remove(&stream) else { return };
        if let Some(after) = self.network.stream(&mut self.rng, to, from) {
            self.cause(after, Event::End { place: from, life, exchange, result });
        }
    }

    /// The members that this one considers alive, itself included.
    #[must_use]
    pub fn view(&self, place: MemberIndex) -> Vec<MemberIndex> {
        let view = self.members[place].process.view();
        let mut view: Vec<MemberIndex> = view.map(|(name, _)| self::place(name)).collect();
        view.sort_unstable();
        view
    }

    /// Whether all running members see exactly the running members, and suspect none.
    #[must_use]
    pub fn all_agree(&self) -> bool {
        let up = (0..self.members.len()).filter(|place| self.is_up(*place)).count();
        (0..self.members.len()).filter(|place| self.is_up(*place)).all(|observer| {
            let mut seen = 0;
            self.members[observer].process.view().all(|(name, state)| {
                seen += 1;
                state == NodeState::Alive && self.is_up(place(name))
            }) && seen == up
        })
    }
}

impl World {
    /// The state that a member has recorded for another one, if any.
    #[must_use]
    pub fn opinion(&self, observer: MemberIndex, subject: MemberIndex) -> Option<NodeState> {
        self.members[observer].process.machine.member(&name(subject)).map(|node| node.state)
    }

    /// All declarations of death by all members, in order.
    #[must_use]
    pub fn deaths(&self) -> Vec<Death> {
        let mut deaths = Vec::new();
        for (observer, member) in self.members.iter().enumerate() {
            let dead = |sighting: &&Sighting| sighting.state == NodeState::Dead;
            deaths.extend(member.process.witness.sightings.iter().filter(dead).map(|sighting| Death {
                at: sighting.at.saturating_sub(member.ahead),
                observer,
                subject: place(&sighting.subject),
            }));
        }
        deaths.sort_by_key(|death| (death.at, death.observer, death.subject));
        deaths
    }
}
