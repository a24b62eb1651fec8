//! Simulates how clusters are created, from one seed: servers that see only some of the others ask each other for
//! promises, crash, and get messages late.
//!
//! There are too few servers for two clusters, so there must never be more than one. When the faults are over, all
//! servers see each other, and must all join that cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::{Arc, Mutex, PoisonError};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use replica::founding::{Attempt, BootstrapOutcome, BootstrapRequest, BootstrapStatus, Promise, Step};
use replica::{Change, Moment, NoProbe, Outbox, Outgoing, Peer, ProposalId, Replica, Settings, Timing, number_of};
use state::Limits;

use crate::cluster::disk::Disk;
use crate::cluster::figures::{Counter, Figures, Outcome};
use crate::cluster::invariants::one_cluster::OneCluster;
use crate::cluster::invariants::recovery;
use crate::cluster::plan::Planted;
use crate::cluster::world::{MILLISECOND, SECOND};

/// The world's time advances in steps of this.
const STEP: u64 = 5 * MILLISECOND;
/// How long a server waits for a response. The request may still arrive later.
const REQUEST_TIMEOUT: u64 = 2 * SECOND;
/// How often a server without a cluster looks for one.
const LOOK: u64 = 100 * MILLISECOND;
/// How many times a release is delivered.
const RELEASES: usize = 20;
/// How long faults go on.
const FAULTS: u64 = 20 * SECOND;
/// Faults end this long after a cluster was formed, at the latest: all delayed messages have arrived by then.
const LATE: u64 = 7 * SECOND;
/// After this, all servers must belong to one cluster.
const SETTLED: u64 = 60 * SECOND;

enum SimMessage {
    Raft(Box<Outgoing>),
    Ask(u64, BootstrapRequest),
    Answer(u64, BootstrapStatus),
}

struct SimOutbox(Arc<Mutex<Vec<Outgoing>>>);

impl Outbox for SimOutbox {
    fn send(&mut self, outgoing: Outgoing) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(outgoing);
    }
}

struct Trying {
    attempt: Attempt,
    /// The number of the pending request, and the time at which it expires.
    asked: Option<(u64, u64)>,
}

struct Server {
    id: String,
    disk: Disk,
    replica: Option<Replica>,
    said: Arc<Mutex<Vec<Outgoing>>>,
    /// The servers that it sees through gossip.
    sees: Vec<bool>,
    trying: Option<Trying>,
    next_look: u64,
    down_until: u64,
}

struct World {
    planted: Planted,
    now: u64,
    dice: StdRng,
    expect: usize,
    servers: Vec<Server>,
    due: BinaryHeap<Reverse<(u64, u64)>>,
    letters: BTreeMap<u64, (usize, usize, SimMessage)>,
    next_letter: u64,
    blocked: BTreeSet<(usize, usize)>,
    is_split: bool,
    /// No more faults.
    quiet: bool,
    /// When the first cluster was formed.
    founded_at: Option<u64>,
    one_cluster: OneCluster,
    breaches: Vec<String>,
    figures: Figures,
    trace: u64,
}

/// Whether two of five servers see each other in a split gossip pool. Either side could bootstrap a cluster, but both
/// need server 2.
fn meet(one: usize, other: usize) -> bool {
    [one, other].contains(&2) || one % 2 == other % 2 && one.max(other) > 2
}

/// Runs one seed and returns its outcome.
#[must_use]
pub fn run(seed: u64, planted: Planted) -> Outcome {
    let mut dice = StdRng::seed_from_u64(seed);
    // With a planted bug, use the case in which two sides could each create a cluster: it is the most likely to fail.
    let sizes = if planted == Planted::Nothing { &[(3, 3), (4, 3), (5, 3), (5, 5)][..] } else { &[(5, 3)] };
    let (count, expect) = sizes[dice.random_range(0..sizes.len())];
    let is_split = count == 5 && (planted != Planted::Nothing || dice.random_bool(0.5));
    let mut server = |at: usize| Server {
        id: format!("server-{at}"),
        disk: Disk::new(planted.lie()),
        replica: None,
        said: Arc::default(),
        sees: (0..count)
            .map(|other| at == other || if is_split { meet(at, other) } else { dice.random_bool(0.5) })
            .collect(),
        trying: None,
        next_look: 0,
        down_until: dice.random_range(0..3000) * MILLISECOND,
    };
    let servers = (0..count).map(&mut server).collect();
    let mut world = World {
        planted,
        now: STEP,
        dice,
        expect,
        servers,
        due: BinaryHeap::new(),
        letters: BTreeMap::new(),
        next_letter: 0,
        blocked: BTreeSet::new(),
        is_split,
        quiet: false,
        founded_at: None,
        one_cluster: OneCluster::default(),
        breaches: Vec::new(),
        figures: Figures::default(),
        trace: seed,
    };
    let is_late = |world: &World| world.founded_at.is_some_and(|at| at + LATE < world.now);
    while world.now < FAULTS && world.breaches.is_empty() && !is_late(&world) {
        world.make_trouble();
        world.step();
    }
    world.check_recovery();
    Outcome { breaches: world.breaches, figures: world.figures, trace: world.trace }
}

impl World {
    fn local(&self) -> Moment {
        Moment(self.now)
    }

    fn note(&mut self, what: Counter, number: u64) {
        self.figures.count(what);
        for number in [what as u64, self.now, number] {
            self.trace = (self.trace ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
        }
    }

    fn standing(&self, at: usize) -> BootstrapStatus {
        self.servers[at]
            .replica
            .as_ref()
            .map(|replica| BootstrapStatus::of(replica.configuration()))
            .unwrap_or_default()
    }

    fn happens(&mut self, per_second: f64) -> bool {
        self.dice.random_bool(per_second * STEP as f64 / SECOND as f64)
    }

    fn make_trouble(&mut self) {
        let count = self.servers.len();
        let (one, other) = (self.dice.random_range(0..count), self.dice.random_range(0..count));
        if self.happens(0.3) {
            let down = self.dice.random_range(20..1000) * MILLISECOND;
            self.crash(one, down);
        }
        let flips = if self.is_split { 0.2 } else { 3.0 };
        if self.happens(flips) {
            // Gossip may see a server come and go at any time.
            self.servers[one].sees[other] ^= one != other;
        }
        if self.happens(0.3) {
            self.figures.count(Counter::CutLinks);
            self.blocked.insert((one, other));
        }
        if self.happens(0.5) {
            self.blocked.clear();
        }
    }

    fn crash(&mut self, at: usize, down: u64) {
        self.note(Counter::Crashes, at as u64);
        let server = &mut self.servers[at];
        server.replica = None;
        server.trying = None;
        server.disk.crash();
        server.down_until = self.now + down;
    }

    fn step(&mut self) {
        self.now += STEP;
        while let Some(Reverse((_, number))) = self.due.peek().copied().filter(|Reverse((due, _))| *due <= self.now) {
            self.due.pop();
            if let Some((from, to, letter)) = self.letters.remove(&number) {
                self.read(from, to, letter);
            }
        }
        for at in 0..self.servers.len() {
            if self.servers[at].replica.is_none() && self.servers[at].down_until <= self.now {
                self.start(at);
            }
            self.turn(at);
            self.found(at);
        }
    }

    fn start(&mut self, at: usize) {
        let seed = self.dice.random();
        let now = self.local();
        let server = &mut self.servers[at];
        let (id, limits, timing) = (server.id.clone(), Limits::default(), Timing::of_multiplier(1));
        let settings = Settings { id, address: String::new(), limits, timing, seed, founding: None, asks_first: false };
        let store = server.disk.open();
        server.said = Arc::default();
        let post = Box::new(SimOutbox(Arc::clone(&server.said)));
        let opened = Replica::open(store, settings, now, Box::new(NoProbe), post);
        self.breaches.extend(recovery::started(at, opened.as_ref().map(drop)).err());
        server.replica = opened.ok().map(|(replica, _)| replica);
    }

    fn turn(&mut self, at: usize) {
        let now = self.local();
        let server = &mut self.servers[at];
        let Some(replica) = &mut server.replica else { return };
        if let Err(error) = replica.turn(now) {
            self.breaches.extend(recovery::fenced(at, &error).err());
        }
        let said = std::mem::take(&mut *server.said.lock().unwrap_or_else(PoisonError::into_inner));
        for outgoing in said {
            if let Some(to) = self.servers.iter().position(|server| number_of(&server.id) == outgoing.number) {
                self.send(at, to, SimMessage::Raft(Box::new(outgoing)));
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, letter: SimMessage) {
        if self.blocked.contains(&(from, to)) {
            return;
        }
        // A release from an old attempt is most dangerous when it arrives during the next one, so it is delivered many
        // times.
        if let (SimMessage::Ask(number, wish @ BootstrapRequest::Release(_)), false) = (&letter, self.quiet) {
            for _ in 0..RELEASES {
                let delay = self.dice.random_range(500..8000);
                self.post(from, to, SimMessage::Ask(*number, *wish), delay);
            }
        }
        let delay = match self.dice.random_range(0..100) {
            ..5 if !self.quiet => self.dice.random_range(500..6000),
            ..80 if !self.quiet => self.dice.random_range(50..900),
            _ => self.dice.random_range(0..20),
        };
        self.post(from, to, letter, delay);
    }

    fn post(&mut self, from: usize, to: usize, letter: SimMessage, delay_ms: u64) {
        self.next_letter += 1;
        self.letters.insert(self.next_letter, (from, to, letter));
        self.due.push(Reverse((self.now + delay_ms * MILLISECOND, self.next_letter)));
    }

    fn read(&mut self, from: usize, to: usize, letter: SimMessage) {
        let now = self.local();
        if self.servers[to].replica.is_none() {
            return;
        }
        match letter {
            SimMessage::Raft(outgoing) => {
                let Outgoing { parcel, state, .. } = *outgoing;
                if let Some(state) = &state {
                    let meta = parcel.message.get_snapshot().get_metadata();
                    let meta = replica::SnapshotMeta { index: meta.index, term: meta.term };
                    let bytes = crate::cluster::invariants::equal_states::bytes_of(state);
                    self.servers[to].disk.write_snapshot(meta, bytes);
                }
                let Some(replica) = &mut self.servers[to].replica else { return };
                if let Err(error) = replica.step(parcel, state, now) {
                    self.breaches.extend(recovery::fenced(to, &error).err());
                }
            }
            SimMessage::Ask(number, wish) => {
                let standing = self.grant(to, wish);
                self.send(to, from, SimMessage::Answer(number, standing));
                // Crash after a promise, so that a promise that was not stored is lost.
                let crashes = if self.planted == Planted::PromisesForgotten { 0.5 } else { 0.1 };
                if matches!(wish, BootstrapRequest::Promise(_)) && !self.quiet && self.dice.random_bool(crashes) {
                    self.crash(to, 20 * MILLISECOND);
                }
            }
            SimMessage::Answer(number, standing) => {
                let trying = self.servers[to].trying.as_mut();
                match trying.filter(|trying| trying.asked.is_some_and(|(asked, _)| asked == number)) {
                    Some(trying) => {
                        trying.asked = None;
                        trying.attempt.told(Ok(standing));
                    }
                    None => self.figures.count(Counter::LateAnswers),
                }
            }
        }
    }

    /// Grants a request if possible, and returns the server's resulting status.
    fn grant(&mut self, at: usize, wish: BootstrapRequest) -> BootstrapStatus {
        let BootstrapStatus { cluster, attempt, .. } = self.standing(at);
        let own = Promise { cluster, attempt };
        let Some(replica) = &mut self.servers[at].replica else { return BootstrapStatus::default() };
        // If the request was refused, the status shows it.
        let _ = match wish {
            BootstrapRequest::BootstrapStatus => Ok(()),
            BootstrapRequest::Promise(promise) => {
                if self.planted == Planted::PromisesTwice {
                    let _ = replica.release(own);
                }
                replica.promise(promise)
            }
            BootstrapRequest::Release(promise)
                if self.planted == Planted::ReleasesAnything && promise.cluster == cluster =>
            {
                replica.release(own)
            }
            BootstrapRequest::Release(promise) => replica.release(promise),
        };
        self.standing(at)
    }

    /// Starts or continues an attempt to create a cluster.
    fn found(&mut self, at: usize) {
        let Some(replica) = &self.servers[at].replica else { return };
        if !replica.configuration().peers.is_empty() {
            let takes_in = replica.is_leader() && self.now.is_multiple_of(LOOK);
            self.servers[at].trying = None;
            if takes_in {
                self.take_in(at);
            }
            return;
        }
        if self.servers[at].trying.is_none() && self.servers[at].next_look <= self.now {
            let seen = self.servers.iter().zip(&self.servers[at].sees).filter(|(_, sees)| **sees);
            let seen: Vec<_> = seen.map(|(server, _)| (server.id.clone(), server.id.clone())).collect();
            if seen.len() >= self.expect {
                // This bug needs the same ID in each attempt, as older founders have it.
                let random = if self.planted == Planted::ReleasesAnything { 0 } else { self.now as u32 };
                let attempt = Attempt::new(&self.servers[at].id, seen, random);
                self.servers[at].trying = Some(Trying { attempt, asked: None });
                self.figures.count(Counter::Attempts);
            }
        }
        while let Some(Trying { attempt, asked: None }) = &self.servers[at].trying {
            let step = attempt.step();
            self.follow(at, step);
        }
        self.give_up_waiting(at);
    }

    fn follow(&mut self, at: usize, step: Step) {
        let now = self.local();
        let answer = match step {
            Step::Ask { id, wish, .. } if id == self.servers[at].id => {
                let keeps = self.planted == Planted::PromisesForEver && matches!(wish, BootstrapRequest::Release(_));
                Ok(self.grant(at, if keeps { BootstrapRequest::BootstrapStatus } else { wish }))
            }
            Step::Ask { id, wish, .. } => {
                let to = self.servers.iter().position(|server| server.id == id).unwrap_or(at);
                self.next_letter += 1;
                let number = self.next_letter;
                self.send(at, to, SimMessage::Ask(number, wish));
                if let Some(trying) = &mut self.servers[at].trying {
                    trying.asked = Some((number, self.now + REQUEST_TIMEOUT));
                }
                return;
            }
            Step::Found(configuration) => {
                let Some(replica) = &mut self.servers[at].replica else { return };
                let founded = replica.found(&configuration, now).map(drop).map_err(|error| error.to_string());
                if founded.is_ok() {
                    self.founded_at.get_or_insert(self.now);
                    self.note(Counter::Founded, configuration.cluster);
                    self.breaches.extend(self.one_cluster.founded(&configuration).err());
                }
                founded.map(|()| self.standing(at))
            }
            Step::Over(founding) => {
                self.note(Counter::Answered, u64::from(founding == BootstrapOutcome::Done));
                self.servers[at].trying = None;
                self.servers[at].next_look = self.now + self.dice.random_range(LOOK / 2..LOOK * 3 / 2);
                return;
            }
        };
        if let Some(trying) = &mut self.servers[at].trying {
            trying.attempt.told(answer);
        }
    }

    fn give_up_waiting(&mut self, at: usize) {
        let (now, planted) = (self.now, self.planted);
        let Some(trying) = &mut self.servers[at].trying else { return };
        if trying.asked.take_if(|(_, until)| *until <= now).is_none() {
            return;
        }
        let answer = match trying.attempt.step() {
            Step::Ask { wish: BootstrapRequest::Promise(Promise { cluster, attempt }), .. }
                if planted == Planted::SilenceIsConsent =>
            {
                Ok(BootstrapStatus { is_member: false, cluster, attempt })
            }
            _ => Err("no answer".to_owned()),
        };
        trying.attempt.told(answer);
    }

    /// The leader adds a server without a cluster as a non-voter, and makes it a voter later.
    fn take_in(&mut self, leader: usize) {
        let (own, now) = (self.standing(leader).cluster, self.local());
        for at in 0..self.servers.len() {
            let is_free = self.servers[at].replica.is_some() && [0, own].contains(&self.standing(at).cluster);
            let id = self.servers[at].id.clone();
            let Some(replica) = &mut self.servers[leader].replica else { return };
            let known = replica.configuration().peer(&id).map(|peer| peer.voter);
            // Promote it once it has part of the log.
            let is_ready = known.is_none() || replica.progress(&id, now).is_some_and(|(matched, _)| matched > 0);
            if is_free && is_ready && known != Some(true) {
                let peer = Peer { id: id.clone(), address: id, voter: known.is_some() };
                // One at a time; the others come next.
                let _ = replica.change(ProposalId(self.now), &Change::Put(peer));
                return;
            }
        }
    }

    fn check_recovery(&mut self) {
        self.quiet = true;
        self.blocked.clear();
        for server in &mut self.servers {
            server.down_until = 0;
            server.sees.fill(true);
        }
        let end = self.now + SETTLED;
        while self.now < end && self.breaches.is_empty() && !self.is_settled() {
            self.step();
        }
        if self.breaches.is_empty() && !self.is_settled() {
            let stands = self.servers.iter().flat_map(|server| &server.replica).map(|replica| {
                let stats = replica.stats();
                let peers: Vec<_> =
                    replica.configuration().peers.values().map(|peer| (&peer.id[7..], peer.voter)).collect();
                let own = BootstrapStatus::of(replica.configuration());
                (own.is_member, own.cluster % 1000, own.attempt, stats.role, stats.term, stats.last_log_index, peers)
            });
            let stands: Vec<_> = stands.collect();
            self.breaches.push(format!("there is no cluster of all servers: {stands:?}"));
        }
    }

    /// Whether there is a leader, and all servers are voters and know it.
    fn is_settled(&self) -> bool {
        let replicas: Vec<_> = self.servers.iter().filter_map(|server| server.replica.as_ref()).collect();
        let voters = |replica: &&Replica| replica.configuration().voters() == self.servers.len();
        replicas.len() == self.servers.len()
            && replicas.iter().all(voters)
            && replicas.iter().any(|replica| replica.is_leader())
    }
}
