//! Simulates cluster maintenance from one seed. One after another, servers are killed, leave, move, or are replaced or
//! reinstalled, while the leader's tasks manage membership and voters.
//!
//! Gossip is only modelled ([`rumour`]). In most runs at most one server is down at a time, so there should almost
//! always be a leader.

mod fate;
mod rumour;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::{Arc, Mutex, PoisonError};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use replica::founding::BootstrapStatus;
use replica::leader::{self, Admission, Member, OwnNode, ServerMember, Status};
use replica::{Configuration, Moment, NoProbe, Outbox, Outgoing, Replica, Settings, SnapshotMeta, Timing, number_of};
use state::Limits;
use state::catalog::{Node, SERF_HEALTH};
use wire::duration::GoDuration;

use crate::cluster::disk::{Disk, SilentFault};
use crate::cluster::figures::{Counter, Figures, Outcome};
use crate::cluster::invariants::majority_leads::MajorityLeads;
use crate::cluster::invariants::{equal_states, recovery, tolerance};
use crate::cluster::plan::Planted;
use crate::cluster::world::{MILLISECOND, SECOND};
use fate::{End, Fate, LEAVING, SHORT_PATIENCE};
use rumour::{Belief, Errors, MachineState, Rumours};

/// The simulation's time step.
const STEP: u64 = 5 * MILLISECOND;
/// How often gossip updates the replicas' member lists.
const TELL: u64 = 50 * MILLISECOND;
/// Servers begin to fail when the cluster has settled.
const BEGIN: u64 = 5 * SECOND;
/// How many times each server fails.
const ROUNDS: usize = 2;
/// How long a new server waits for promotion. Deliberately longer than the cluster can do without a voter.
const STABILIZATION: u64 = 20 * SECOND;
/// The time allowed for the cluster to recover.
const SETTLED: u64 = 30 * SECOND;
/// The recovery time if machines were replaced. A new leader may know an old machine only from the catalog; it waits a
/// minute for it, and checks once a minute.
const FORGOTTEN: u64 = 150 * SECOND;
/// The maximum time to wait for all servers to become voters before the next failure.
const VOTES: u64 = 120 * SECOND;
/// The maximum duration of a gossip error.
const ERROR: u64 = 15 * SECOND;
/// The shorter maximum for runs in which a server cannot vote until the leader learns of its return.
const SHORT_ERROR: u64 = SECOND;
/// The uptime after which a server counts as participating.
const TAKES_PART: u64 = 2 * SECOND;

struct SimOutbox(Arc<Mutex<Vec<Outgoing>>>);

impl Outbox for SimOutbox {
    fn send(&mut self, outgoing: Outgoing) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(outgoing);
    }
}

/// A named machine. Its node id may change when it is reinstalled.
struct Machine {
    name: String,
    id: String,
    address: u8,
    disk: Disk,
    replica: Option<Replica>,
    said: Arc<Mutex<Vec<Outgoing>>>,
    rumours: Rumours,
    /// Set once it has announced a leave: when it stops, and how long it then stays down.
    leaves: Option<(u64, u64)>,
    /// It was made to leave while it was down.
    is_forced_out: bool,
    up_since: u64,
    down_until: u64,
}

impl Machine {
    fn new(number: usize) -> Self {
        Machine {
            name: format!("machine-{number}"),
            id: uuid(&format!("server {number}")),
            address: number as u8 + 1,
            disk: Disk::new(SilentFault::None),
            replica: None,
            said: Arc::default(),
            rumours: Rumours::default(),
            leaves: None,
            is_forced_out: false,
            up_since: 0,
            down_until: 0,
        }
    }

    fn fact(&self) -> MachineState {
        let stays = self.replica.is_some() && self.leaves.is_none();
        let alive =
            || Belief { name: self.name.clone(), id: self.id.clone(), address: self.address, status: Status::Alive };
        MachineState { alive: stays.then(alive), has_left: self.leaves.is_some() || self.is_forced_out }
    }
}

struct World {
    planted: Planted,
    fate: Fate,
    now: u64,
    dice: StdRng,
    machines: Vec<Machine>,
    /// The machines that should form the cluster. The others were replaced.
    in_service: Vec<usize>,
    /// Whether the faults have ended.
    is_calm: bool,
    due: BinaryHeap<Reverse<(u64, u64)>>,
    letters: BTreeMap<u64, (usize, Box<Outgoing>)>,
    next_letter: u64,
    next_id: u64,
    /// Which server fails next, and when.
    turn: usize,
    turn_at: u64,
    /// The newest configuration of a leader.
    configuration: Configuration,
    majority_leads: MajorityLeads,
    breaches: Vec<String>,
    figures: Figures,
    trace: u64,
}

/// Runs one seed and returns its outcome.
#[must_use]
pub fn run(seed: u64, planted: Planted) -> Outcome {
    let mut dice = StdRng::seed_from_u64(seed);
    let count = if planted == Planted::Nothing && dice.random_bool(0.3) { 5 } else { 3 };
    let mut world = World {
        planted,
        fate: Fate::of(seed, planted),
        now: STEP,
        dice,
        machines: (0..count).map(Machine::new).collect(),
        in_service: (0..count).collect(),
        is_calm: false,
        due: BinaryHeap::new(),
        letters: BTreeMap::new(),
        next_letter: 0,
        next_id: 0,
        turn: 0,
        turn_at: BEGIN,
        configuration: Configuration::default(),
        majority_leads: MajorityLeads::default(),
        breaches: Vec::new(),
        figures: Figures::default(),
        trace: seed,
    };
    while world.turn < ROUNDS * count && world.breaches.is_empty() {
        world.next_turn();
        world.step();
    }
    world.check_recovery();
    world.note(Counter::Elections, world.majority_leads.longest_ns);
    Outcome { breaches: world.breaches, figures: world.figures, trace: world.trace }
}

impl World {
    fn note(&mut self, what: Counter, number: u64) {
        self.figures.count(what);
        for number in [what as u64, self.now, number] {
            self.trace = (self.trace ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
        }
    }

    fn leader(&self) -> Option<usize> {
        // A partitioned leader may not know yet that it was replaced.
        let leads = |at: &usize| self.machines[*at].replica.as_ref().is_some_and(Replica::is_leader);
        let term = |at: &usize| self.machines[*at].replica.as_ref().map_or(0, |replica| replica.stats().term);
        (0..self.machines.len()).filter(leads).max_by_key(term)
    }

    /// The next server fails, if it is time for that.
    fn next_turn(&mut self) {
        if self.now < self.turn_at {
            return;
        }
        // Check each server's own view: raft-rs applies a change later on followers.
        let know_all = |replica: &Replica| {
            let configuration = replica.configuration();
            let votes = |at: &usize| configuration.votes(number_of(&self.machines[*at].id));
            configuration.voters() == self.in_service.len() && self.in_service.iter().all(votes)
        };
        let all_vote = self.in_service.iter().all(|at| self.machines[*at].replica.as_ref().is_some_and(know_all));
        if self.fate.waits_for_votes() && !all_vote && self.now < self.turn_at + VOTES {
            return;
        }
        let at = self.in_service[self.turn % self.in_service.len()];
        let fate::Turn { end, down, pause } = self.fate.turn(self.turn, &mut self.dice);
        self.turn += 1;
        self.turn_at = self.now + pause;
        if end != End::Left {
            self.stop(at, end, down);
            return;
        }
        // As the agent does: leadership first, then the pool, then the process.
        let replica = self.machines[at].replica.as_mut().filter(|replica| replica.is_leader());
        if let Some(replica) = replica
            && let Some(heir) = replica.heir().map(|peer| peer.id.clone())
        {
            // It stops even if no other server can take over.
            let _ = replica.hand_over(&heir);
        }
        self.machines[at].leaves = Some((self.now + LEAVING, down));
    }

    fn stop(&mut self, at: usize, end: End, down: u64) {
        self.next_id += 1;
        let next = self.machines.len();
        let machine = &mut self.machines[at];
        machine.replica = None;
        machine.disk.crash();
        machine.down_until = self.now + down;
        let what = match end {
            End::Killed => Counter::Crashes,
            End::Left => Counter::Leaves,
            End::Moved => {
                machine.address = 100 + self.next_id as u8;
                Counter::Moves
            }
            End::Reinstalled => {
                machine.disk = Disk::new(SilentFault::None);
                machine.id = uuid(&format!("server {at}, installation {}", self.next_id));
                Counter::Reinstallations
            }
            End::Replaced => {
                machine.down_until = u64::MAX;
                self.machines.push(Machine { down_until: self.now + down, ..Machine::new(next) });
                self.in_service.iter_mut().filter(|old| **old == at).for_each(|old| *old = next);
                Counter::Replacements
            }
        };
        self.note(what, at as u64);
    }

    fn step(&mut self) {
        self.now += STEP;
        while let Some(Reverse((_, number))) = self.due.peek().copied().filter(|Reverse((due, _))| *due <= self.now) {
            self.due.pop();
            if let Some((to, outgoing)) = self.letters.remove(&number) {
                self.read(to, *outgoing);
            }
        }
        for at in 0..self.machines.len() {
            let machine = &self.machines[at];
            let leaves = machine.leaves.filter(|(end, _)| machine.replica.is_some() && *end <= self.now);
            if let Some((_, down)) = leaves {
                self.stop(at, End::Left, down);
            } else if machine.replica.is_none() && machine.down_until <= self.now {
                self.start(at);
            }
        }
        let facts: Vec<MachineState> = self.machines.iter().map(Machine::fact).collect();
        for at in 0..self.machines.len() {
            self.gossip(at, &facts);
            self.turn(at);
        }
        self.look();
    }

    fn start(&mut self, at: usize) {
        let is_first = self.now <= 2 * STEP;
        let founders = || self.machines.iter().map(|machine| (machine.id.clone(), address(machine.address)));
        let founding = is_first.then(|| Configuration::founding(7, founders()));
        let (seed, now) = (self.dice.random(), Moment(self.now));
        let (planted, fate) = (self.planted, self.fate);
        let machine = &mut self.machines[at];
        let settings = Settings {
            id: machine.id.clone(),
            address: address(machine.address),
            limits: Limits::default(),
            timing: Timing::of_multiplier(1),
            seed,
            founding,
            asks_first: false,
        };
        machine.said = Arc::default();
        let post = Box::new(SimOutbox(Arc::clone(&machine.said)));
        let opened = Replica::open(machine.disk.open(), settings, now, Box::new(NoProbe), post);
        machine.up_since = self.now;
        (machine.leaves, machine.is_forced_out) = (None, false);
        machine.rumours = Rumours::default();
        let opened = opened.map(|(mut replica, _)| {
            replica.set_tasks(tasks(machine, planted, fate));
            machine.replica = Some(replica);
        });
        self.breaches.extend(recovery::started(at, opened.as_ref().copied()).err());
    }

    /// Updates a server's gossip view and passes it to its replica.
    fn gossip(&mut self, at: usize, facts: &[MachineState]) {
        if self.machines[at].replica.is_none() {
            return;
        }
        let span_max = match self.fate {
            _ if self.is_calm => 0,
            Fate::Leaves => SHORT_ERROR,
            _ => ERROR,
        };
        let taken_for = if self.planted == Planted::LivingAreForcedOut { Status::Left } else { Status::Failed };
        let errors = Errors { span_max, taken_for };
        if let Some(tried) = self.machines[at].rumours.follow(at, facts, self.now, errors, &mut self.dice) {
            self.note(tried, at as u64);
        }
        if self.now.is_multiple_of(TELL) {
            let members = self.members(at);
            if let Some(replica) = &mut self.machines[at].replica {
                replica.set_members(members, Moment(self.now));
            }
        }
    }

    /// A server's gossip view, as its agent would report it.
    fn members(&self, at: usize) -> Vec<Member> {
        let configuration = self.machines[at].replica.as_ref().map(Replica::configuration);
        let member = |of: usize| {
            let Belief { name, id, address: number, status } = self.machines[at].rumours.of(of)?.clone();
            let is_in_raft = configuration.is_some_and(|configuration| configuration.peer(&id).is_some());
            if self.planted == Planted::ReturnedWait && status != Status::Alive && !is_in_raft {
                // Otherwise the leader would know that it had a vote.
                return None;
            }
            let asked = self.machines[of].replica.as_ref().map(|replica| BootstrapStatus::of(replica.configuration()));
            let admission = match asked {
                _ if is_in_raft => Admission::Unknown,
                None => Admission::Unknown,
                Some(standing) if standing.is_member && self.planted != Planted::ReturnedWait => Admission::Returning,
                Some(_) => Admission::New,
            };
            let is_strange = self.planted == Planted::ReinstalledAreStrangers;
            let shown = if self.planted == Planted::MovesGoUnnoticed { of as u8 + 1 } else { number };
            // With a different name and address, the machine cannot be recognized.
            let (name, shown) = if is_strange { (id.clone(), number_of(&id) as u8) } else { (name, shown) };
            let address = address(shown).parse().ok()?;
            let (level, build) = (state::Level::LATEST, String::new());
            let server = ServerMember {
                address,
                grpc_ports: Default::default(),
                read_replica: false,
                bootstrap: false,
                level,
                build,
                admission,
            };
            let version = "1.22.0".to_owned();
            Some(Member { name, id, address: address.ip(), version, status, server: Some(server) })
        };
        (0..self.machines.len()).filter_map(member).collect()
    }

    fn turn(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let Some(replica) = &mut machine.replica else { return };
        let forced_out = match replica.turn(Moment(self.now)) {
            Ok(turn) => turn.force_leave,
            Err(error) => {
                self.breaches.extend(recovery::fenced(at, &error).err());
                Vec::new()
            }
        };
        let said = std::mem::take(&mut *machine.said.lock().unwrap_or_else(PoisonError::into_inner));
        for outgoing in said {
            if let Some(to) = self.machines.iter().position(|machine| number_of(&machine.id) == outgoing.number) {
                let delay = self.dice.random_range(0..10) * MILLISECOND;
                self.next_letter += 1;
                self.letters.insert(self.next_letter, (to, Box::new(outgoing)));
                self.due.push(Reverse((self.now + delay, self.next_letter)));
            }
        }
        // A live member would refute the leave.
        let is_gone = |machine: &&mut Machine| machine.replica.is_none() && forced_out.contains(&machine.name);
        self.machines.iter_mut().filter(is_gone).for_each(|machine| machine.is_forced_out = true);
    }

    fn read(&mut self, to: usize, outgoing: Outgoing) {
        let Outgoing { parcel, state, .. } = outgoing;
        let machine = &mut self.machines[to];
        let Some(replica) = &mut machine.replica else { return };
        if let Some(state) = &state {
            let meta = parcel.message.get_snapshot().get_metadata();
            let meta = SnapshotMeta { index: meta.index, term: meta.term };
            machine.disk.write_snapshot(meta, equal_states::bytes_of(state));
        }
        if let Err(error) = replica.step(parcel, state, Moment(self.now)) {
            self.breaches.extend(recovery::fenced(to, &error).err());
        }
    }

    fn look(&mut self) {
        let leader = self.leader();
        let in_service = || self.in_service.iter().map(|at| &self.machines[*at]);
        let up_since: Vec<Option<u64>> =
            in_service().map(|machine| machine.replica.as_ref().map(|_| machine.up_since)).collect();
        if let Err(breach) = self.majority_leads.look(self.now, &up_since, leader.is_some()) {
            let stands = |replica: &Replica| (replica.role(), replica.stats().term, replica.configuration().voters());
            let stands: Vec<_> = in_service().map(|machine| machine.replica.as_ref().map(stands)).collect();
            self.breaches.push(format!("{breach}; role, term and number of voters of each: {stands:?}"));
        }
        let Some(replica) = leader.and_then(|leader| self.machines[leader].replica.as_ref()) else { return };
        if replica.configuration().index > self.configuration.index || self.configuration.peers.is_empty() {
            // A leaving server does not count, since it is about to stop.
            let stays = |machine: &Machine| machine.replica.is_some() && machine.leaves.is_none();
            let takes_part = |machine: &&Machine| stays(machine) && machine.up_since + TAKES_PART < self.now;
            let running: BTreeSet<u64> =
                self.machines.iter().filter(takes_part).map(|machine| number_of(&machine.id)).collect();
            let changed = tolerance::changed(&self.configuration, replica.configuration(), &running);
            self.configuration = replica.configuration().clone();
            self.breaches.extend(changed.err());
            self.note(Counter::Changes, self.configuration.index);
        }
    }

    /// Ends the faults and checks that all servers become voters at their current addresses and appear in the catalog.
    fn check_recovery(&mut self) {
        self.is_calm = true;
        let end = self.now + if self.fate == Fate::Replaced { FORGOTTEN } else { SETTLED };
        while self.now < end && self.breaches.is_empty() {
            self.step();
        }
        if !self.breaches.is_empty() {
            return;
        }
        let Some(replica) = self.leader().and_then(|leader| self.machines[leader].replica.as_ref()) else {
            self.breaches.push("no leader at the end".to_owned());
            return;
        };
        let (configuration, state) = (replica.configuration(), replica.state());
        for (at, machine) in self.machines.iter().enumerate() {
            let node = state.node_by_name(&machine.name);
            if !self.in_service.contains(&at) {
                if node.is_some() {
                    self.breaches.push(format!("server {at} was replaced, and is still in the catalog"));
                    return;
                }
                continue;
            }
            let peer = configuration.peer(&machine.id);
            let is_right = peer.is_some_and(|peer| peer.voter && peer.address == address(machine.address));
            let health = state.check_on(&machine.name, SERF_HEALTH).map(|check| check.status.as_str());
            let is_shown = node.is_some_and(|node| node.id == machine.id);
            if !is_right || health != Some("passing") || !is_shown {
                self.breaches.push(format!("server {at} is {peer:?} to raft, and {health:?} in the catalog"));
                return;
            }
        }
        if configuration.peers.len() != self.in_service.len() {
            self.breaches.push(format!("raft knows servers that are gone: {configuration:?}"));
        }
    }
}

fn address(number: u8) -> String {
    format!("10.0.0.{number}:8300")
}

/// The catalog accepts only UUIDs as node ids.
fn uuid(text: &str) -> String {
    format!("00000000-0000-4000-8000-{:012x}", number_of(text) & 0xffff_ffff_ffff)
}

fn tasks(machine: &Machine, planted: Planted, fate: Fate) -> leader::Settings {
    let autopilot = state::autopilot::Config {
        server_stabilization_time: GoDuration(STABILIZATION as i64),
        ..state::autopilot::Config::default()
    };
    let node = Node {
        id: machine.id.clone(),
        node: machine.name.clone(),
        address: format!("10.0.0.{}", machine.address),
        ..Node::default()
    };
    let node = OwnNode {
        node,
        port: 8300,
        grpc_ports: Default::default(),
        version: "1.22.0".to_owned(),
        has_coordinate: true,
    };
    let usual = leader::Settings::default();
    let dead_server_patience_ns = match fate {
        _ if planted == Planted::FailedLoseVotes => 0,
        Fate::Expelled => SHORT_PATIENCE as i64,
        _ => usual.dead_server_patience_ns,
    };
    leader::Settings { node: Some(node), autopilot: Some(autopilot), dead_server_patience_ns, ..usual }
}
