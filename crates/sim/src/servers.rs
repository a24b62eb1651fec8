//! The calls of one client agent, with the production failure detector, verdicts and router.
//!
//! Its three servers freeze, die, lose their leader, or sit behind a firewall, and connections are reset. As with TCP, a
//! connection stays silent after a block for up to as long as the block has lasted.
//!
//! Not here: what servers do with a call (`routing.rs`).

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ::cluster::Error;
use ::cluster::route::router::{KnownServer, Patience, Plan, Router, Step, Target, View};
use ::cluster::route::servers::{
    Detector, Effect, FORWARD_TIMEOUT, PORT_TIMEOUT, PROBE_TIMEOUT, Probe, Reply, SLOW, Scope, Verdict, Waiting,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const SERVERS: usize = 3;
const STEP: Duration = Duration::from_millis(50);
const PHASES: usize = 8;
/// Enough to leave two bad servers, and to replace a connection.
const ANSWER_LIMIT: Duration = Duration::from_secs(7);
const CUT_OFF_LIMIT: Duration = Duration::from_millis(4600);
/// After this time without faults, the probes have ended.
const CALM: Duration = Duration::from_secs(10);

/// A part of the shell that is broken on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    SlowCallIsNotReported,
    StuckConnectionIsKept,
    ForwardingIsNotTested,
    SentWriteCountsAsUnsent,
    EndedCallIsNotReported,
    EachPortCountsAsOpen,
    FrozenPortCountsAsClosed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invariant {
    /// A call that may move gets its answer soon, if one server works.
    CallsAreAnswered,
    WriteWithoutIdentityStays,
    HealthyServersAreNotProbed,
    /// A waiting call learns soon that all ports are blocked or closed.
    CutOffIsNoticed,
    PauseIsNoCutOff,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Health {
    #[default]
    Up,
    Down,
    Frozen,
    Blocked,
    Leaderless,
    /// It names a leader, but cannot call it.
    CannotForward,
}

#[derive(Default)]
struct Server {
    health: Health,
    since: Duration,
    /// When each connection to it carries data again. The last one is in use.
    connections: Vec<Duration>,
}

struct Call {
    router: Router,
    has_identity: bool,
    began: Duration,
    attempt: Option<Attempt>,
}

#[derive(Clone, Copy)]
struct Attempt {
    server: usize,
    connection: usize,
    began: Duration,
    slow_since: Option<Duration>,
}

struct World {
    rng: StdRng,
    bug: Option<Bug>,
    now: Duration,
    servers: [Server; SERVERS],
    detector: Detector,
    next_tick: Option<Duration>,
    probes: Vec<(usize, Probe, Duration)>,
    calls: Vec<Call>,
    moves: u32,
}

/// Returns how often a call has moved, or the invariant that was broken first.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<u32, Invariant> {
    let mut world = World::new(seed, bug);
    for _ in 0..PHASES {
        world.change_faults();
        for _ in 0..1 << world.rng.random_range(3..10) {
            world.step()?;
        }
    }
    Ok(world.moves)
}

fn address(server: usize) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, server as u16))
}

fn require(holds: bool, invariant: Invariant) -> Result<(), Invariant> {
    if holds { Ok(()) } else { Err(invariant) }
}

fn router(has_identity: bool) -> Router {
    let hold = Duration::from_secs(7);
    let blocks = Duration::ZERO;
    Router::new(Plan { needs_leader: true, is_repeatable: false, has_identity, hold, blocks, patience: Patience::Full })
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut detector = Detector::new(Scope::Lan);
        detector.follow((0..SERVERS).map(|it| KnownServer::new(it.to_string(), address(it), true)).collect(), &mut rng);

        let servers = [(); SERVERS].map(|()| Server { connections: vec![Duration::ZERO], ..Server::default() });
        let now = Duration::ZERO;
        World { rng, bug, now, servers, detector, next_tick: None, probes: Vec::new(), calls: Vec::new(), moves: 0 }
    }

    fn change_faults(&mut self) {
        use Health::{Blocked, CannotForward, Down, Frozen, Leaderless, Up};
        let choose =
            |rng: &mut StdRng| [Up, Up, Up, Down, Frozen, Blocked, Leaderless, CannotForward].choose(rng).copied();
        let for_all = if self.rng.random_bool(0.3) { choose(&mut self.rng) } else { None };

        for server in &mut self.servers {
            if server.health == Blocked {
                let repeated_at = self.now + (self.now - server.since).mul_f64(self.rng.random());
                server.connections.iter_mut().for_each(|resumes| *resumes = repeated_at.max(*resumes));
            }
            server.health = for_all.or_else(|| choose(&mut self.rng)).unwrap_or_default();
            server.since = self.now;
        }
    }

    fn step(&mut self) -> Result<(), Invariant> {
        self.now += STEP;
        if self.calls.len() < 8 && self.rng.random_bool(0.05) {
            let has_identity = self.rng.random_bool(0.8);
            self.calls.push(Call { router: router(has_identity), has_identity, began: self.now, attempt: None });
        }

        for mut call in std::mem::take(&mut self.calls) {
            if self.advance(&mut call)? {
                self.calls.push(call);
            }
        }
        self.probe();
        self.check()
    }

    fn answers(&self, server: usize, connection: usize) -> bool {
        let Server { health, connections, .. } = &self.servers[server];
        !matches!(health, Health::Down | Health::Frozen | Health::Blocked) && connections[connection] <= self.now
    }

    fn connection(&self, server: usize) -> usize {
        self.servers[server].connections.len() - 1
    }

    /// Returns whether the call goes on.
    fn advance(&mut self, call: &mut Call) -> Result<bool, Invariant> {
        let now = self.now;
        let Some(attempt) = &mut call.attempt else {
            let step = call.router.next(View::Client(self.detector.servers()), now - call.began, || 0.5);
            let Step::Try(Target::There(chosen)) = step else { return Ok(false) };

            let server = usize::from(chosen.port());
            if self.servers[server].health == Health::Down {
                self.detector.failed(chosen);
                call.router.failed(Target::There(chosen), Error::Unreachable(String::new()), now - call.began);
            } else {
                call.attempt =
                    Some(Attempt { server, connection: self.connection(server), began: now, slow_since: None });
            }
            return Ok(true);
        };

        let server = address(attempt.server);
        let health = self.servers[attempt.server].health;
        let is_answered = health == Health::Up && self.answers(attempt.server, attempt.connection);
        let is_reset = health == Health::Down || self.rng.random_bool(0.001);
        if !is_answered && !is_reset {
            if matches!(self.verdict(attempt, &call.router), Verdict::Stay(_)) {
                return Ok(true);
            }
            require(call.has_identity, Invariant::WriteWithoutIdentityStays)?;
            self.moves += 1;
        }

        if attempt.slow_since.is_some() && self.bug != Some(Bug::EndedCallIsNotReported) {
            self.detector.end_waiting(server, true);
        }
        if !is_answered {
            self.detector.failed(server);
        }
        call.attempt = None;
        call.router = router(call.has_identity);
        Ok(!is_answered && call.has_identity)
    }

    fn verdict(&mut self, attempt: &mut Attempt, router: &Router) -> Verdict {
        let Attempt { server, began, .. } = *attempt;
        let server = address(server);
        let is_slow = self.now >= began + SLOW || self.detector.concerns(server, began);
        if !is_slow || self.bug == Some(Bug::SlowCallIsNotReported) {
            return Verdict::Stay(None);
        }

        let since = *attempt.slow_since.get_or_insert_with(|| {
            self.detector.begin_waiting(server, true, self.now);
            self.next_tick = Some(self.now);
            self.now
        });
        let sent_bytes = (self.bug != Some(Bug::SentWriteCountsAsUnsent)).then_some(100);
        let waiting = Waiting { server, began, since, sent_bytes, is_connected: true, has_fallback: false };
        waiting.verdict(router, View::Client(self.detector.servers()), &self.detector, self.now)
    }

    /// Like the shell, it ticks only after an input, or when the detector has asked for it.
    fn probe(&mut self) {
        for (server, probe, sent) in std::mem::take(&mut self.probes) {
            if let Some(reply) = self.reply(server, probe, self.now - sent) {
                self.detector.take_reply(address(server), reply, self.now);
                self.next_tick = Some(self.now);
            } else {
                self.probes.push((server, probe, sent));
            }
        }
        if self.next_tick.is_none_or(|next| self.now < next) {
            return;
        }

        let tick = self.detector.tick(self.now, |_| None);
        self.next_tick = tick.next;
        for effect in tick.effects {
            match effect {
                Effect::Send(server, probe) => self.probes.push((usize::from(server.port()), probe, self.now)),
                Effect::Reconnect(server) if self.bug != Some(Bug::StuckConnectionIsKept) => {
                    self.servers[usize::from(server.port())].connections.push(Duration::ZERO);
                }
                Effect::Reconnect(_) | Effect::Suspect(_) => {}
            }
        }
    }

    fn reply(&self, server: usize, probe: Probe, waited: Duration) -> Option<Reply> {
        let health = self.servers[server].health;
        let answers = self.answers(server, self.connection(server));
        let is_frozen_open = self.bug != Some(Bug::FrozenPortCountsAsClosed);

        match (probe, health) {
            (Probe::Ping, Health::Down) => Some(Reply::PingRefused),
            (Probe::Ping, _) if answers => {
                Some(Reply::Pong { leader: (health != Health::Leaderless).then(|| address(0)) })
            }
            (Probe::Ping, _) => (waited >= PROBE_TIMEOUT).then_some(Reply::PingTimedOut),
            (Probe::Forward, Health::Up) if answers => Some(Reply::Forward { has_answer: true }),
            (Probe::Forward, _) => {
                let has_answer = !answers || self.bug == Some(Bug::ForwardingIsNotTested);
                (waited >= FORWARD_TIMEOUT * if answers { 1 } else { 2 }).then_some(Reply::Forward { has_answer })
            }
            (Probe::Port, _) if self.bug == Some(Bug::EachPortCountsAsOpen) => Some(Reply::Port { is_open: true }),
            (Probe::Port, Health::Blocked) => (waited >= PORT_TIMEOUT).then_some(Reply::Port { is_open: false }),
            (Probe::Port, Health::Frozen) => Some(Reply::Port { is_open: is_frozen_open }),
            (Probe::Port, _) => Some(Reply::Port { is_open: health != Health::Down }),
            (Probe::NewConnection, Health::Frozen | Health::Blocked) if waited < PROBE_TIMEOUT => None,
            (Probe::NewConnection, _) => {
                Some(Reply::NewConnection { has_answer: waited < PROBE_TIMEOUT && health != Health::Down })
            }
        }
    }

    fn check(&self) -> Result<(), Invariant> {
        let unchanged_for = self.now - self.servers[0].since;
        let count = |health| self.servers.iter().filter(|server| server.health == health).count();
        let movable = self.calls.iter().filter(|call| call.has_identity);
        let longest_wait = movable.map(|call| self.now - call.began).max().unwrap_or_default().min(unchanged_for);

        require(count(Health::Up) == 0 || longest_wait < ANSWER_LIMIT, Invariant::CallsAreAnswered)?;

        let resumed = self.servers.iter().flat_map(|server| &server.connections).all(|at| *at + CALM <= self.now);
        let is_calm = count(Health::Up) == SERVERS && unchanged_for >= CALM && resumed;
        require(!is_calm || self.probes.is_empty(), Invariant::HealthyServersAreNotProbed)?;

        // After another fault, a probe may still be under way, or the servers may have been silent for long.
        let is_first_fault = self.servers[0].since.is_zero();
        let limit = if is_first_fault { CUT_OFF_LIMIT } else { CUT_OFF_LIMIT + PROBE_TIMEOUT };
        let is_cut_off = count(Health::Blocked) + count(Health::Down) == SERVERS && longest_wait >= limit;
        let says_so = self.detector.is_cut_off(self.now);
        require(says_so || !is_cut_off, Invariant::CutOffIsNoticed)?;
        require(!says_so || !is_first_fault || count(Health::Frozen) == 0, Invariant::PauseIsNoCutOff)
    }
}
