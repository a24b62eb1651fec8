//! One request on its way through agents, with the production router at each of them.
//!
//! A client agent and two datacenters of three servers follow a random timeline of elections, crashes and freezes.
//! Each agent sees that timeline with a delay. Requests and responses get lost, and errors travel as text.
//!
//! The invariant: one attempt of a write is executed at most once, and not at all if its error says so. `receipt.rs` has
//! the repeats.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ::cluster::Error;
use ::cluster::route::router::{Contact, KnownServer, Leader, Patience, Plan, Router, Step, Target, View};
use ::cluster::rpc::limits::Exceeded;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// Servers 0 to 2 are in the datacenter of the client agent.
const SERVERS: usize = 6;
const PER_DATACENTER: usize = 3;
const PHASES: usize = 12;
const HOLD: Duration = Duration::from_secs(7);
const CALL_TIMEOUT: Duration = Duration::from_secs(40);
const LATENCY: Duration = Duration::from_millis(5);
/// How often a waiting call looks at its view.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// A request that takes more steps than this never ends.
const STEPS_MAX: u32 = 20_000;

/// A rule that is broken on purpose, to show that the invariant notices it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A write is declared as repeatable.
    RepeatableWrite,
    /// A server that has lost the connection to the leader says that there is no leader.
    InterruptionAsNoLeader,
    /// A leader that is deposed during a write says that there is no leader.
    DeposedAsNoLeader,
    /// A timeout counts as a server that could not be reached.
    TimeoutAsUnreachable,
}

/// What happened to the request of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    pub is_write: bool,
    pub result: Result<(), Error>,
    pub executions: u32,
    /// The attempts of all agents that followed a failed one.
    pub retries: u32,
    pub abandoned: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    Up,
    /// Refuses connections.
    Down,
    /// Accepts requests, and executes them when it thaws.
    Frozen,
}

struct Phase {
    until: Duration,
    health: [Health; SERVERS],
    leaders: [Option<usize>; 2],
}

struct World {
    rng: StdRng,
    phases: Vec<Phase>,
    /// How old the view of each server is. The last entry is for the client agent.
    lag: [Duration; SERVERS + 1],
    /// The datacenter that the request is for.
    datacenter: usize,
    bug: Option<Bug>,
    steps: u32,
    outcome: Outcome,
}

/// A result, and the time at which it is known.
type Ended = (Result<(), Error>, Duration);

/// Sends one request. Fails if it breaks the invariant.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<Outcome, String> {
    let mut world = World::new(seed, bug);
    let first = if world.rng.random_bool(0.6) { SERVERS } else { world.rng.random_range(0..SERVERS) };
    let (result, _) = world.call(first, Patience::Full, Duration::ZERO);
    let outcome = Outcome { result, ..world.outcome };
    let executions_allowed = match &outcome.result {
        _ if world.steps > STEPS_MAX => return Err("the request does not end".to_owned()),
        _ if !outcome.is_write => 0..=u32::MAX,
        Ok(()) => 1..=1,
        Err(Error::NoLeader | Error::DatacenterDown | Error::Unreachable(_) | Error::RateLimited(_)) => 0..=0,
        Err(_) => 0..=1,
    };
    if executions_allowed.contains(&outcome.executions) { Ok(outcome) } else { Err(format!("{outcome:?}")) }
}

fn address(server: usize) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, server as u16))
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> World {
        let (mut rng, mut until) = (StdRng::seed_from_u64(seed), Duration::ZERO);
        let mut phase = |_| {
            until += Duration::from_millis(1 << rng.random_range(3..14));
            let health = [(); SERVERS].map(|()| match rng.random_range(0..8) {
                0 => Health::Down,
                1 => Health::Frozen,
                _ => Health::Up,
            });
            let leader = |first| {
                let leader = first + rng.random_range(0..PER_DATACENTER);
                rng.random_bool(0.8).then_some(leader)
            };
            Phase { until, health, leaders: [0, PER_DATACENTER].map(leader) }
        };
        let phases = (0..PHASES).map(&mut phase).collect();
        let lag = [(); SERVERS + 1].map(|()| Duration::from_millis(1 << rng.random_range(0..13)));
        let outcome =
            Outcome { is_write: rng.random_bool(0.8), result: Ok(()), executions: 0, retries: 0, abandoned: 0 };
        World { datacenter: usize::from(rng.random_bool(0.4)), rng, phases, lag, bug, steps: 0, outcome }
    }

    /// The last phase lasts forever.
    fn phase(&self, at: Duration) -> &Phase {
        self.phases.iter().find(|phase| at < phase.until).unwrap_or(&self.phases[PHASES - 1])
    }

    fn view<T>(&self, agent: usize, at: Duration, look: impl FnOnce(View<'_>) -> T) -> T {
        // As in raft, a server knows of its own election at once. So requests are never forwarded in a circle.
        let (delayed, now) = (self.phase(at.saturating_sub(self.lag[agent])), self.phase(at));
        let mut unseen = self.phases.iter().filter(|phase| delayed.until < phase.until && phase.until <= now.until);
        let seen = unseen.rfind(|phase| phase.leaders.contains(&Some(agent))).unwrap_or(delayed);
        let known = |datacenter: usize| {
            (datacenter * PER_DATACENTER..).take(PER_DATACENTER).map(move |server| KnownServer {
                contact: if seen.health[server] == Health::Frozen { Contact::Silent } else { Contact::Unknown },
                // Only clients know it, and their knowledge lags behind.
                leads: agent == SERVERS && seen.leaders[datacenter] == Some(server),
                ..KnownServer::new(String::new(), address(server), seen.health[server] != Health::Down)
            })
        };
        if agent == SERVERS {
            return look(View::Client(&known(0).filter(|server| server.is_alive).collect::<Vec<_>>()));
        }
        if agent / PER_DATACENTER != self.datacenter {
            return look(View::Datacenter(&known(self.datacenter).collect::<Vec<_>>()));
        }
        let leader = match seen.leaders[self.datacenter] {
            None => Leader::Unknown,
            Some(leader) if leader == agent => Leader::This,
            Some(leader) => Leader::Other(address(leader)),
        };
        look(View::Server { leads: leader == Leader::This, leader, detour: None, has_left: false })
    }

    /// The loop of one agent.
    fn call(&mut self, agent: usize, patience: Patience, began: Duration) -> Ended {
        let is_repeatable = !self.outcome.is_write || self.bug == Some(Bug::RepeatableWrite);
        let mut router = Router::new(Plan {
            needs_leader: true,
            is_repeatable,
            has_identity: true,
            hold: HOLD,
            blocks: Duration::ZERO,
            patience,
        });
        let (mut now, mut has_failed) = (began, false);
        while self.steps <= STEPS_MAX {
            self.steps += 1;
            let dice = self.rng.random();
            let target = match self.view(agent, now, |view| router.next(view, now - began, || dice)) {
                Step::Try(target) => target,
                Step::Wait(pause) => {
                    now += pause;
                    continue;
                }
                Step::Fail(Error::Interrupted(_))
                    if self.bug == Some(Bug::InterruptionAsNoLeader) && patience == Patience::Forwarded =>
                {
                    return (Err(Error::NoLeader), now);
                }
                Step::Fail(error) => return (Err(error), now),
            };
            self.outcome.retries += u32::from(has_failed);
            let (result, ended) = match target {
                Target::Here => self.execute(agent, now),
                Target::There(server) => self.attempt(agent, &router, usize::from(server.port()), now),
            };
            let Err(error) = result else { return (Ok(()), ended) };
            (now, has_failed) = (ended, true);
            router.failed(target, error, now - began);
        }
        (Err(Error::TimedOut), now)
    }

    fn execute(&mut self, server: usize, now: Duration) -> Ended {
        let committed = now + 4 * LATENCY;
        let leads = |at| self.phase(at).leaders[self.datacenter] == Some(server);
        if !leads(now) {
            return (Err(Error::NoLeader), now);
        }
        let result = match (leads(committed), self.rng.random_range(0..20)) {
            (_, 0) => return (Err(Error::RateLimited(Exceeded::Leader)), now),
            (_, 1) => Err(Error::TimedOut),
            (true, _) => Ok(()),
            (false, _) if self.bug == Some(Bug::DeposedAsNoLeader) => Err(Error::NoLeader),
            // The next leader may commit the entry, so it counts as executed.
            (false, _) => Err(Error::LeadershipLost),
        };
        self.outcome.executions += 1;
        (result, committed)
    }

    /// Waits for a response until it arrives, the call times out, or the router gives up on the server.
    fn attempt(&mut self, agent: usize, router: &Router, server: usize, sent: Duration) -> Ended {
        let (result, arrives) = self.deliver(server, sent + LATENCY);
        let is_lost = |at| self.view(agent, at, |view| router.is_lost(view, address(server)));
        let timeout = sent + CALL_TIMEOUT;
        let looks = (0..).map(|look| sent + LOOK_INTERVAL * look);
        if let Some(lost) = looks.take_while(|at| *at < arrives.min(timeout)).find(|at| is_lost(*at)) {
            self.outcome.abandoned += 1;
            return (Err(Error::abandoned()), lost);
        }
        match self.bug {
            _ if arrives <= timeout => (result, arrives),
            Some(Bug::TimeoutAsUnreachable) => (Err(Error::Unreachable("i/o timeout".to_owned())), timeout),
            _ => (Err(Error::TimedOut), timeout),
        }
    }

    /// The network and the other server. They go on whether or not the caller still waits.
    fn deliver(&mut self, server: usize, at: Duration) -> Ended {
        let closed = || Err(Error::Interrupted("rpc error making call: EOF".to_owned()));
        let thawed = self
            .phases
            .iter()
            .find(|phase| at < phase.until && self.phase(phase.until).health[server] != Health::Frozen);
        let begins = match (self.phase(at).health[server], thawed) {
            (Health::Down, _) => return (Err(Error::Unreachable("connection refused".to_owned())), at),
            (Health::Frozen, None) => return (closed(), Duration::MAX),
            (Health::Frozen, Some(phase)) => phase.until,
            (Health::Up, _) => at,
        };
        let (result, ended) = match self.rng.random_range(0..20) {
            0 => return (closed(), begins),
            1 => (Err(Error::RateLimited(Exceeded::Server)), begins),
            _ => self.call(server, Patience::Forwarded, begins),
        };
        // Consul's servers add a prefix when they forward an error.
        let prefix = if self.rng.random() { "rpc error making call: " } else { "" };
        match (self.phase(ended).health[server], self.rng.random_range(0..20)) {
            (Health::Down, _) | (_, 0) => (closed(), ended),
            (Health::Frozen, _) | (_, 1) => (closed(), Duration::MAX),
            _ => (result.map_err(|error| Error::from_text(&format!("{prefix}{error}"))), ended + LATENCY),
        }
    }
}
