//! The clients, the operator, Consul's autopilot and the faults of one run.

use std::time::Duration;

use bridge::{Change, Configuration, Identity, Order, Phase};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng};

use super::ledger::{Ledger, Side, describe};
use super::network::{Letter, Network};
use super::{Coverage, Fault, Planted, consul, curule};
use crate::cluster::figures::{Counter, Figures, Outcome};

const STEP: Duration = Duration::from_millis(10);
const FAULTY: Duration = Duration::from_secs(40);
/// Without faults, each goal must be reached within this time.
const GOAL_MAX: Duration = Duration::from_secs(60);
const LEADERLESS_MAX: Duration = Duration::from_secs(8);
const FAULT_MS: std::ops::Range<u64> = 1..4000;

struct World {
    network: Network,
    consul: Vec<consul::Server>,
    curule: curule::Servers,
    hosts: Vec<Identity>,
    ledger: Ledger,
    /// The chance of each fault at a step of the protocol. Zero ends the faults.
    hazard: f64,
    /// Who should lead, if the operator has decided.
    goal: Option<Side>,
    /// The faults that will begin, and when.
    planned: Vec<(Duration, Fault)>,
    heals_at: Duration,
    elects_at: Duration,
    /// When Consul's cluster last had a leader, or the bridge was moved for the lack of one.
    led_at: Duration,
    /// Whether Consul's servers are replaced in this run.
    replaces: bool,
    /// The Consul server that will leave, and the one that replaces it.
    replacement: Option<(Identity, Identity)>,
    figures: Figures,
    coverage: Coverage,
}

fn identity(name: String) -> Identity {
    Identity { id: name.clone(), address: name }
}

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, planted: Planted) -> (Outcome, Coverage) {
    let mut network = Network::new(StdRng::seed_from_u64(seed));
    let names = (0..[3, 3, 3, 5, 1, 3, 4][seed as usize % 7]).map(|number| identity(format!("consul-{number}")));
    let founders = Configuration::new(1, names.clone().map(|server| (server, true)));
    let hosts: Vec<Identity> = (0..3).map(|number| identity(format!("curule-{number}"))).collect();
    network.lateness = network.dice.random_range(0.0..0.02);
    let mut world = World {
        hazard: network.dice.random_range(0.02..0.3),
        network,
        consul: names.map(|own| consul::Server::new(own, &founders)).collect(),
        curule: curule::Servers::new(&hosts[0], planted),
        hosts,
        ledger: Ledger::default(),
        goal: None,
        planned: Vec::new(),
        heals_at: Duration::ZERO,
        elects_at: Duration::ZERO,
        led_at: Duration::ZERO,
        // With two servers, Consul does not survive a fault.
        replaces: seed.is_multiple_of(3) && founders.servers.len() >= 3,
        replacement: None,
        figures: Figures::default(),
        coverage: Coverage::new(),
    };
    while world.network.now < FAULTY && world.ledger.breaches.is_empty() {
        world.step(true);
    }
    (world.hazard, world.network.lateness) = (0.0, 0.0);
    [Side::Curule, Side::Consul].into_iter().for_each(|side| world.reach(side));
    world.settle();
    let trace = world.network.dice.random();
    (Outcome { breaches: world.ledger.breaches, figures: world.figures, trace }, world.coverage)
}

impl World {
    /// True about this many times a second.
    fn happens(&mut self, rate: f64) -> bool {
        self.network.dice.random_bool(rate * STEP.as_secs_f64())
    }

    fn step(&mut self, has_load: bool) {
        self.network.now += STEP;
        self.suffer();
        while let Some((to, letter)) = self.network.deliver() {
            match (self.consul.iter_mut().find(|server| server.own.address == to), letter) {
                (Some(server), letter) if server.down_until <= self.network.now => {
                    server.receive(letter, &mut self.network, &mut self.ledger);
                }
                (Some(_), Letter::Question { number, .. }) => self.network.reply(number, bridge::Answer::Failed),
                (Some(_), Letter::Answer(..)) => {}
                (None, letter) => self.curule.receive(&to, letter, &mut self.network),
            }
        }
        // Clients try both sides all the time.
        let writes = has_load && self.happens(5.0);
        let now = self.network.now;
        for server in self.consul.iter_mut().filter(|server| server.down_until <= now) {
            if writes {
                server.write(&mut self.ledger);
            }
            server.tick(&mut self.network, &mut self.ledger);
        }
        if writes {
            self.curule.write(&mut self.ledger);
        }
        let changes = self.curule.tick(&mut self.network, &mut self.ledger);
        changes.iter().for_each(|change| self.plan_faults(change));
        if self.happens(5.0) {
            self.operate();
            self.replace_server();
            self.maintain();
        }
    }

    /// A fault begins while the step is being stored, or while its calls are under way.
    fn plan_faults(&mut self, change: &Change) {
        let (phase, bridge) = (self.curule.journal().phase(), &self.curule.journal().bridge().id);
        let step = match change {
            Change::Phase(Phase::Abandoned) => {
                return self.ledger.breaches.push("the migration was abandoned".to_owned());
            }
            Change::Phase(next) => format!("enter {next:?}"),
            Change::Append(entry) if entry.configuration().is_some_and(|next| next.votes(bridge)) => {
                "get a vote".to_owned()
            }
            Change::Vote(id) if id == bridge => "campaign".to_owned(),
            Change::Vote(_) => "vote".to_owned(),
            Change::Lead => "win".to_owned(),
            Change::Configure(_) if phase == Phase::Leading => "replace a server".to_owned(),
            Change::Configure(next) if next.has_sole_voter(bridge) => "demote Consul".to_owned(),
            Change::Configure(next) if next.votes(bridge) => "promote Consul".to_owned(),
            Change::Configure(_) => "demote the bridge".to_owned(),
            Change::Commit(_) if self.curule.journal().leads() => format!("commit in {phase:?}"),
            Change::Move(_) => format!("move in {phase:?}"),
            Change::Term(_) | Change::Append(_) | Change::Commit(_) => return,
        };
        self.figures.count(match change {
            Change::Phase(Phase::Leading) => Counter::TakeOvers,
            Change::Phase(Phase::RollingBack) => Counter::RollBacks,
            Change::Move(_) => Counter::Moves,
            _ => Counter::Changes,
        });
        for fault in Fault::ALL {
            if self.network.dice.random_bool(self.hazard) {
                self.planned.push((self.network.within(0..60), fault));
                *self.coverage.entry((step.clone(), fault)).or_default() += 1;
            }
        }
    }

    fn suffer(&mut self) {
        let now = self.network.now;
        for fault in Fault::ALL {
            if self.happens(self.hazard / 2.0) {
                self.planned.push((now, fault));
            }
        }
        let due: Vec<_> = self.planned.extract_if(.., |(at, _)| *at <= now).collect();
        due.into_iter().for_each(|(_, fault)| self.begin(fault));
        if now >= self.heals_at {
            self.network.cut.clear();
        }
        if self.curule.leader().is_none() && now >= self.elects_at {
            let heir = self.hosts.choose(&mut self.network.dice).cloned().unwrap_or_default();
            self.curule.elect(heir, &mut self.network);
        }
        if self.happens(0.3) {
            let at = self.network.dice.random_range(0..self.consul.len());
            self.consul[at].compact();
        }
    }

    fn begin(&mut self, fault: Fault) {
        let until = self.network.within(FAULT_MS);
        self.figures.count(if fault == Fault::Partition { Counter::Partitions } else { Counter::Crashes });
        match fault {
            Fault::BridgeCrashes => {
                self.curule.crash(&mut self.network, &mut self.ledger);
                self.elects_at = until;
            }
            Fault::ConsulCrashes => {
                let at = self.network.dice.random_range(0..self.consul.len());
                self.network.forget(&self.consul[at].own.address);
                self.consul[at].crash(until);
            }
            Fault::Partition => {
                let machines = self.consul.iter().map(|server| &server.own).chain(&self.hosts);
                let (one, other): (Vec<_>, Vec<_>) = machines.partition(|_| self.network.dice.random());
                let links =
                    one.iter().flat_map(|from| other.iter().map(|to| (from.address.clone(), to.address.clone())));
                let is_mutual = self.network.dice.random_bool(0.8);
                self.network.cut = links
                    .flat_map(|(from, to)| [Some((from.clone(), to.clone())), is_mutual.then_some((to, from))])
                    .flatten()
                    .collect();
                self.heals_at = until;
            }
        }
    }

    /// The operator may give any order in any phase.
    fn operate(&mut self) {
        let (phase, dice) = (self.curule.journal().phase(), &mut self.network.dice);
        let repair = Order::Repair(self.consul[0].own.id.clone());
        let order = match (self.goal, phase) {
            (Some(Side::Curule), Phase::Following) => Order::TakeOver,
            (Some(Side::Consul), _) => Order::RollBack,
            (Some(_), _) => return,
            (None, Phase::Following) if dice.random_bool(0.2) => Order::TakeOver,
            (None, Phase::Leading) if dice.random_bool(0.1) => Order::RollBack,
            (None, _) if dice.random_bool(0.05) => {
                [Order::TakeOver, Order::RollBack, repair].choose(dice).cloned().unwrap_or(Order::TakeOver)
            }
            (None, _) => return,
        };
        self.curule.order(order);
    }

    /// An empty server joins while Curule leads, and an old one leaves. A roll-back may come in between.
    fn replace_server(&mut self) {
        let journal = self.curule.journal();
        let is_member =
            |server: &Identity| journal.committed_configuration().members().any(|(known, _)| known == *server);
        match self.replacement.clone() {
            _ if !self.replaces || journal.phase() != Phase::Leading => {}
            Some((_, new)) if !is_member(&new) => self.curule.order(Order::Add(new)),
            Some((old, _)) if is_member(&old) => self.curule.order(Order::Remove(old.id)),
            Some((old, _)) => {
                self.consul.retain(|server| server.own != old);
                self.replacement = None;
            }
            None if self.hazard > 0.0 && self.network.dice.random_bool(0.2) => {
                let new = identity(format!("consul-at-{}", self.network.now.as_millis()));
                self.replacement = Some((self.consul[0].own.clone(), new.clone()));
                self.consul.push(consul::Server::empty(new));
            }
            None => {}
        }
    }

    /// What `cluster::features::migration` does about the bridge, and what Consul's leaders do with it.
    fn maintain(&mut self) {
        let (journal, now) = (self.curule.journal().clone(), self.network.now);
        let (bridge, is_here) = (journal.bridge(), self.curule.leader() == Some(journal.bridge()));
        if !is_here && !journal.leads() && self.network.dice.random_bool(0.2) {
            self.curule.crash(&mut self.network, &mut self.ledger);
            self.curule.elect(bridge.clone(), &mut self.network);
        }
        if journal.leads() || self.consul.iter().any(consul::Server::leads) {
            self.led_at = now;
        } else if is_here && !journal.bridge_votes() && now > self.led_at + LEADERLESS_MAX {
            let next = self.hosts.iter().find(|host| host.id > bridge.id).unwrap_or(&self.hosts[0]);
            self.curule.crash(&mut self.network, &mut self.ledger);
            self.curule.elect(next.clone(), &mut self.network);
            self.led_at = now;
        }
        for leader in self.consul.iter_mut().filter(|server| server.leads()) {
            let (configuration, dice) = (leader.configuration(), &mut self.network.dice);
            let members: Vec<(Identity, bool)> = configuration.members().collect();
            let former = members.iter().find(|(member, _)| self.hosts.contains(member) && member != bridge);
            let votes = members.iter().find(|(member, _)| member == bridge).map(|(_, votes)| *votes);
            match (former, votes, journal.phase()) {
                // A leader that leaves hands over to any member.
                _ if dice.random_bool(self.hazard / 10.0) => {
                    members.choose(dice).into_iter().for_each(|(member, _)| leader.transfer(member.clone(), now));
                }
                (Some((former, _)), ..) if dice.random_bool(0.5) => leader.change(former, None),
                (_, None, _) => leader.change(bridge, Some(false)),
                // Autopilot takes it for dead.
                _ if !is_here && dice.random_bool(0.1) => leader.change(bridge, None),
                (None, Some(false), Phase::TakingOver) if is_here => leader.change(bridge, Some(true)),
                (None, Some(true), Phase::TakingOver) if is_here => leader.transfer(bridge.clone(), now),
                (_, Some(true), Phase::Following) if dice.random_bool(0.2) => leader.change(bridge, None),
                _ => {}
            }
        }
    }

    /// Runs until this side has acknowledged some writes.
    fn reach(&mut self, side: Side) {
        let (deadline, target) = (self.network.now + GOAL_MAX, self.ledger.acknowledged_by(side) + 5);
        let phase = if side == Side::Curule { Phase::Leading } else { Phase::Following };
        self.goal = Some(side);
        while self.ledger.breaches.is_empty()
            && (self.ledger.acknowledged_by(side) < target || self.curule.journal().phase() != phase)
        {
            self.step(true);
            if self.network.now > deadline {
                let journal = self.curule.journal();
                let bridge = describe(
                    journal.bridge(),
                    journal.term(),
                    journal.leads(),
                    journal.last(),
                    &journal.configuration(),
                );
                let consul: String = self.consul.iter().map(consul::Server::describe).collect();
                self.ledger
                    .breaches
                    .push(format!("{side:?} does not get to lead in {:?}:{bridge}{consul}", journal.phase()));
            }
        }
    }

    fn settle(&mut self) {
        if let Some((old, new)) = self.replacement.take() {
            let configuration = self.curule.journal().configuration();
            let is_outside = |server: &Identity| configuration.members().all(|(known, _)| known != *server);
            self.consul.retain(|server| ![&old, &new].contains(&&server.own) || !is_outside(&server.own));
        }
        let deadline = self.network.now + GOAL_MAX;
        let is_quiet = |world: &World| {
            let writes = world.curule.writes();
            world.consul.iter().any(consul::Server::leads)
                && world.consul.iter().all(|server| *server.writes() == writes)
        };
        while self.ledger.breaches.is_empty() && self.network.now < deadline {
            (0..100).for_each(|_| self.step(false));
            if is_quiet(self) {
                break;
            }
        }
        self.ledger.settle("Curule", &self.curule.writes());
        self.consul.iter().for_each(|server| self.ledger.settle(&server.own.id, server.writes()));
        let acknowledged = self.ledger.acknowledged_by(Side::Consul) + self.ledger.acknowledged_by(Side::Curule);
        (0..acknowledged).for_each(|_| self.figures.count(Counter::Answered));
    }
}
