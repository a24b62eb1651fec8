//! Servers, network, clocks, clients and faults, in steps of a millisecond, from one seed.
//!
//! Invariants: a run depends only on its seed. The results of a server's turn take effect in the order of the real
//! server: messages before the append are sent, the append is written, the state is published, then requests are
//! answered.

mod clients;
mod ending;
mod faults;
mod kept_keys;
mod links;
mod losses;
mod servers;
pub mod slow_link;
mod versions;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::{Arc, Mutex};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use replica::{Lease, Moment, Outgoing, Peer, RaftMessage, Replica, SnapshotMeta, Turn};
use state::kv::Octets;
use state::{Command, Level, Limits, State};
use wire::time::GoTime;

use crate::cluster::chronicle::Chronicle;
use crate::cluster::disk::{Disk, Image};
use crate::cluster::figures::{Counter, Figures, Outcome};
use crate::cluster::invariants::acknowledged::Acknowledged;
use crate::cluster::invariants::kept_keys::KeptKeys;
use crate::cluster::invariants::linearizable::{Action, Linearizable, Operation};
use crate::cluster::invariants::locks::Locks;
use crate::cluster::invariants::sessions::Sessions;
use crate::cluster::invariants::stale::Stale;
use crate::cluster::invariants::watches::Watches;
use crate::cluster::invariants::{Verdict, leases};
use crate::cluster::plan::{Plan, Planted};

pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1000 * MILLISECOND;
/// The shortest and the longest time that a client waits for a response.
const REQUEST_TIMEOUT: std::ops::Range<u64> = 200 * MILLISECOND..3 * SECOND;
/// After the last fault, the cluster must recover within this time.
const QUIET: u64 = 10 * SECOND;
const TTL_NS: u64 = 2 * SECOND;
/// The number of keys used as locks.
const LOCKS: u64 = 3;
const LIMITS: Limits = Limits {
    session_ttl_min_ns: 1_000_000_000,
    mesh_enabled: true,
    peering_enabled: true,
    default_intention: state::intention::DefaultIntention::ALLOW,
};

/// A message of a server, and how many appends the server had made by then.
struct SentMessage {
    outgoing: Outgoing,
    appends: u64,
}

struct SimOutbox {
    said: Arc<Mutex<Vec<SentMessage>>>,
    disk: Disk,
}

/// Identifies a client's request. If the client no longer waits for it, the response is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ticket {
    client: usize,
    number: u64,
}

/// A client's request in a server's queue.
#[derive(Debug, Clone)]
struct QueuedRequest {
    ticket: Ticket,
    request: Request,
}

#[derive(Debug, Clone)]
enum Request {
    Read {
        consistent: bool,
    },
    /// `is_prepared`: the server has validated the command, which happens before the replica's thread gets it.
    Write {
        command: Box<Command>,
        is_prepared: bool,
    },
    Renew,
}

/// A pending request in the replica.
#[derive(Debug, Clone)]
enum Waiting {
    Write(Ticket),
    Read(Ticket),
    Nobody,
}

/// The results of a turn whose append is not complete yet.
struct Unpublished {
    at: u64,
    turn: Turn,
    state: State,
    has_caught_up: bool,
    leads: bool,
    heard: Option<Moment>,
}

/// A snapshot on its way to the disk.
struct Writing {
    done_at: u64,
    meta: SnapshotMeta,
    bytes: Vec<u8>,
    trailing: u64,
}

struct Server {
    id: String,
    disk: Disk,
    image: Option<Image>,
    /// Its disk has lost data, and it has not been repaired yet.
    has_lost_data: bool,
    /// It no longer has the disk with which it founded the cluster.
    is_replaced: bool,
    version: versions::Version,
    replica: Option<Replica>,
    said: Arc<Mutex<Vec<SentMessage>>>,
    lease: Lease,
    published: State,
    /// Whether the published state may be shown.
    has_caught_up: bool,
    /// The state at the last snapshot, for [`Planted::SnapshotsLie`].
    earlier: Option<State>,
    leads: bool,
    /// When it had contact with a leader, by its own clock.
    heard: Option<Moment>,
    /// When it really had contact with a leader, or held a lease itself, in the world's time.
    contact: u64,
    watches: Watches,
    /// The last entry that was compared with the chronicle, and how often the state has not been compared since.
    looked: u64,
    unseen_states: u32,
    /// The speed of its clock relative to the simulation's.
    rate: f64,
    leapt: f64,
    down_until: u64,
    paused_until: u64,
    /// The duration of an append.
    append_ns: u64,
    slow_until: u64,
    full_until: u64,
    unpublished: Option<Unpublished>,
    writing: Option<Writing>,
    inbox: VecDeque<(RaftMessage, Option<State>)>,
    asked: VecDeque<QueuedRequest>,
    waiting: BTreeMap<u64, Waiting>,
    next_id: u64,
}

impl Server {
    fn new(id: String, disk: Disk, level: Level, dice: &mut StdRng) -> Self {
        Server {
            id,
            disk,
            image: None,
            has_lost_data: false,
            is_replaced: false,
            version: versions::Version::of(level),
            replica: None,
            said: Arc::default(),
            lease: Lease::default(),
            published: State::new(LIMITS),
            has_caught_up: false,
            earlier: None,
            leads: false,
            heard: None,
            contact: 0,
            watches: Watches::default(),
            looked: 0,
            unseen_states: 0,
            rate: dice.random_range(0.953..1.047),
            leapt: dice.random_range(1.0..1e9),
            down_until: 0,
            paused_until: 0,
            append_ns: 0,
            slow_until: 0,
            full_until: 0,
            unpublished: None,
            writing: None,
            inbox: VecDeque::new(),
            asked: VecDeque::new(),
            waiting: BTreeMap::new(),
            next_id: 0,
        }
    }
}

/// The pending request of a client.
#[derive(Debug, Clone)]
struct Pending {
    number: u64,
    began: u64,
    gives_up: u64,
    what: RequestKind,
}

#[derive(Debug, Clone)]
enum RequestKind {
    /// Checked for linearizability.
    Key {
        key: String,
        action: Action,
    },
    Session,
    Renewal,
    Other,
}

/// A client's session.
#[derive(Debug)]
struct Held {
    id: String,
    is_confirmed: bool,
    renews_until: u64,
    next_renewal: u64,
}

#[derive(Debug, Default)]
struct Client {
    pending: Option<Pending>,
    /// The last value and index that it read, by key.
    known: BTreeMap<String, (Option<u64>, u64)>,
    session: Option<Held>,
}

struct Delivery {
    to: usize,
    from: usize,
    parcel: RaftMessage,
    state: Option<State>,
}

/// See [`crate::cluster::plan::Rates::lease_traps`].
struct Trap {
    leader: usize,
    between: usize,
    closes_at: u64,
}

struct World {
    plan: Plan,
    now: u64,
    dice: StdRng,
    servers: Vec<Server>,
    clients: Vec<Client>,
    links: BTreeMap<(usize, usize), links::Link>,
    due: BinaryHeap<Reverse<(u64, u64)>>,
    deliveries: BTreeMap<u64, Delivery>,
    next_delivery: u64,
    blocked: BTreeSet<(usize, usize)>,
    heals_at: u64,
    trap: Option<Trap>,
    next_value: u64,
    next_request: u64,
    generation: u64,
    /// No more faults.
    quiet: bool,
    clients_rest: bool,
    chronicle: Chronicle,
    linearizable: Linearizable,
    acknowledged: Acknowledged,
    sessions: Sessions,
    locks: Locks,
    kept_keys: KeptKeys,
    stale: Stale,
    breaches: Vec<String>,
    figures: Figures,
    trace: u64,
}

/// Runs a plan and returns its outcome.
#[must_use]
pub fn run(plan: Plan) -> Outcome {
    let mut world = World::new(plan);
    let end = plan.seconds * SECOND;
    while world.now < end && world.breaches.is_empty() {
        world.step();
    }
    world.check_recovery();
    Outcome { breaches: world.breaches, figures: world.figures, trace: world.trace }
}

fn peer(id: &str, voter: bool) -> Peer {
    Peer { id: id.to_owned(), address: format!("{id}:8300"), voter }
}

impl World {
    fn new(plan: Plan) -> Self {
        let mut dice = StdRng::seed_from_u64(plan.seed);
        let level = if plan.rates.version_changes > 0.0 { Level::FIRST } else { Level::LATEST };
        let servers = (0..plan.servers)
            .map(|at| Server::new(format!("server-{at}"), Disk::new(plan.planted.lie()), level, &mut dice))
            .collect();
        let mut world = World {
            plan,
            now: MILLISECOND,
            dice,
            servers,
            clients: (0..plan.clients).map(|_| Client::default()).collect(),
            links: BTreeMap::new(),
            due: BinaryHeap::new(),
            deliveries: BTreeMap::new(),
            next_delivery: 0,
            blocked: BTreeSet::new(),
            heals_at: 0,
            trap: None,
            next_value: 0,
            next_request: 0,
            generation: 0,
            quiet: false,
            clients_rest: false,
            chronicle: Chronicle::new(LIMITS),
            linearizable: Linearizable::default(),
            acknowledged: Acknowledged::default(),
            sessions: Sessions::new(TTL_NS),
            locks: Locks::default(),
            kept_keys: KeptKeys::default(),
            stale: Stale::default(),
            breaches: Vec::new(),
            figures: Figures::default(),
            trace: 0xcbf2_9ce4_8422_2325,
        };
        for at in 0..plan.servers {
            world.start(at);
        }
        world
    }

    /// Counts an event and adds it to the trace.
    fn note(&mut self, what: Counter, numbers: [u64; 2]) {
        self.figures.count(what);
        for number in [what as u64, self.now].into_iter().chain(numbers) {
            self.trace = (self.trace ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
        }
    }

    fn judge(&mut self, verdict: Verdict) {
        self.breaches.extend(verdict.err());
    }

    /// Returns the number in an invariant's result, or records the violation.
    fn judged(&mut self, verdict: Result<u64, String>) -> u64 {
        verdict.unwrap_or_else(|breach| {
            self.breaches.push(breach);
            0
        })
    }

    /// The time on a server's clock.
    fn local(&self, at: usize) -> Moment {
        let server = &self.servers[at];
        Moment((self.now as f64 * server.rate + server.leapt).max(1.0) as u64)
    }

    fn wall_clock(&self) -> GoTime {
        GoTime::from_unix_nanos(self.now.cast_signed())
    }

    fn is_up(&self, at: usize) -> bool {
        self.servers[at].replica.is_some() && self.servers[at].paused_until <= self.now
    }

    fn step(&mut self) {
        self.now += MILLISECOND;
        if !self.quiet {
            self.make_trouble();
        }
        self.transmit();
        self.deliver();
        for at in 0..self.servers.len() {
            self.run_server(at);
        }
        // No writes while a trap is set: the deaf server would miss entries, and could not be elected.
        if !self.clients_rest && self.trap.is_none() {
            for client in 0..self.clients.len() {
                self.run_client(client);
            }
        }
        let mut holders = Vec::new();
        for at in 0..self.servers.len() {
            if self.is_up(at) && self.servers[at].lease.holds(self.local(at)) {
                self.servers[at].contact = self.now;
                holders.push(at);
            }
        }
        self.figures.count_many(Counter::LeasesJudged, holders.len() as u64);
        self.judge(leases::look(&holders));
    }

    fn operation(&mut self, key: &str, began: u64, ended: Option<u64>, action: Action) {
        self.linearizable.add(key, Operation { began, ended, action });
    }

    fn is_planted(&self, planted: Planted) -> bool {
        self.plan.planted == planted
    }
}

/// The number that a client wrote; `None` for other values.
pub(crate) fn value_of(value: &Octets) -> Option<u64> {
    value.0.as_ref().try_into().ok().map(u64::from_be_bytes)
}
