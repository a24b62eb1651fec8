//! Curule's servers. One real replica stands for their replicated log, and the real bridge runs on the one that leads.
//!
//! A step of the bridge takes time to store. Meanwhile, clients write, and the server may crash.

use std::collections::BTreeMap;
use std::time::Duration;

use bridge::message::{Request, Snapshot};
use bridge::{Answer, Bridge, Change, Effects, Identity, Input, Journal, Order, Phase, Question, TICK};
use rand::RngExt as _;
use replica::migration::Step;
use replica::{
    Configuration, Moment, NoProbe, ProposalId, Replica, Settings, SnapshotMeta, Timing, Unconnected, codec, restore,
};
use state::consul::Version;
use state::{Index, Level, Limits, Outcome, State};
use wire::archive;

use super::Planted;
use super::ledger::{self, Ledger, Side, Writes};
use super::network::{Letter, Network};
use crate::cluster::disk::Disk;
use crate::cluster::invariants::equal_states;

/// A step whose changes are being stored.
struct Storing {
    revision: u64,
    effects: Effects,
    /// The state that the step has seen.
    state: State,
    until: Duration,
}

/// What the leading server loses in a crash.
struct Leader {
    own: Identity,
    bridge: Bridge,
    inputs: Vec<Input>,
    snapshots: BTreeMap<u64, (Snapshot, Writes)>,
    storing: Option<Storing>,
    next_step: Duration,
}

pub(super) struct Servers {
    planted: Planted,
    disk: Disk,
    replica: Replica,
    leader: Option<Leader>,
    /// The ledger knows the entries up to here.
    reported: u64,
}

fn open(disk: &Disk) -> Replica {
    let founding = Some(Configuration::founding(7, [("log".to_owned(), "10.0.0.1:8300".to_owned())]));
    let settings = Settings {
        id: "log".to_owned(),
        address: "10.0.0.1:8300".to_owned(),
        limits: Limits::default(),
        timing: Timing::of_multiplier(1),
        seed: 1,
        founding,
        asks_first: false,
    };
    let opened = Replica::open(disk.open(), settings, Moment(0), Box::new(NoProbe), Box::new(Unconnected));
    let mut replica = opened.expect("the simulated disk has no faults").0;
    replica.set_tasks(replica::leader::Settings { awaits_migration: true, ..Default::default() });
    replica
}

impl Servers {
    pub(super) fn new(first: &Identity, planted: Planted) -> Self {
        let disk = Disk::default();
        let mut servers = Servers { planted, replica: open(&disk), disk, leader: None, reported: 0 };
        servers.apply(codec::encode(&Level::MIGRATION.command()).unwrap_or_default());
        servers.apply(Step::Begin { version: Version::ASSUMED, bridge: first.clone() }.encode());
        servers
    }

    pub(super) fn journal(&self) -> &Journal {
        &self.replica.state().migration().expect("no run ends its migration").journal
    }

    pub(super) fn writes(&self) -> Writes {
        ledger::writes_in(self.replica.state())
    }

    pub(super) fn leader(&self) -> Option<&Identity> {
        self.leader.as_ref().map(|leader| &leader.own)
    }

    /// Whether the entry was applied without an error.
    fn apply(&mut self, data: Vec<u8>) -> bool {
        let answers = self.replica.propose(ProposalId(1), data).and_then(|()| self.replica.turn(Moment(0)));
        answers
            .is_ok_and(|turn| matches!(&turn.answers[..], [(_, Ok(outcome))] if !matches!(outcome, Outcome::Failed(_))))
    }

    pub(super) fn elect(&mut self, own: Identity, network: &mut Network) {
        let bridge = Bridge::new(own.clone(), network.now, network.dice.random());
        let (inputs, snapshots, storing, next_step) = Default::default();
        self.leader = Some(Leader { own, bridge, inputs, snapshots, storing, next_step });
    }

    /// The step that is being stored may survive. Sometimes all servers restart, from a snapshot.
    pub(super) fn crash(&mut self, network: &mut Network, ledger: &mut Ledger) {
        let Some(leader) = self.leader.take() else { return };
        network.forget(&leader.own.address);
        if let Some(Storing { revision, effects, .. }) = leader.storing.filter(|_| network.dice.random()) {
            self.apply(Step::Change { revision, changes: effects.changes }.encode());
        }
        if network.dice.random_bool(0.2) {
            let (stats, before) = (self.replica.stats(), self.replica.state().migration().cloned());
            let meta = SnapshotMeta { index: stats.applied_index, term: stats.term };
            self.disk.write_snapshot(meta, equal_states::bytes_of(self.replica.state()));
            self.replica = open(&self.disk);
            if self.replica.state().migration() != before.as_ref() {
                ledger.breaches.push("a snapshot has changed the journal".to_owned());
            }
        }
    }

    pub(super) fn order(&mut self, order: Order) {
        if let Some(leader) = &mut self.leader {
            leader.inputs.push(Input::Order(order));
        }
    }

    pub(super) fn write(&mut self, ledger: &mut Ledger) {
        if self.leader.is_none() {
            return;
        }
        let number = ledger.send();
        let is_stored = self.apply(codec::encode(&ledger::command(number)).unwrap_or_default());
        let pretends = self.planted == Planted::WritesWhileRollingBack && self.journal().phase() == Phase::RollingBack;
        if is_stored || pretends {
            let writes = self.writes().into_iter().chain(pretends.then_some((number, 0)));
            ledger.acknowledge(number, Side::Curule, &writes.collect());
        }
    }

    /// Only a leader whose ID is the bridge's serves calls.
    pub(super) fn receive(&mut self, to: &str, letter: Letter, network: &mut Network) {
        let is_bridge = self.journal().bridge().address == to;
        match (letter, self.leader.as_mut().filter(|leader| leader.own.address == to)) {
            (Letter::Answer(call, answer), Some(leader)) => leader.inputs.push(Input::Answered(call, answer)),
            (Letter::Question { number, from, question: Question::Raft(mut request), snapshot }, Some(leader))
                if is_bridge =>
            {
                match &mut request {
                    Request::Snapshot(head) => drop(leader.snapshots.insert(number, (head.clone(), snapshot))),
                    Request::Vote(vote) if self.planted == Planted::VotesForAnyLog => vote.last.term = u64::MAX,
                    _ => {}
                }
                leader.inputs.push(Input::Request { number, from, request });
            }
            (Letter::Question { number, .. }, _) => network.reply(number, Answer::Failed),
            (Letter::Answer(..), None) => {}
        }
    }

    /// Returns the changes of a step that has begun.
    pub(super) fn tick(&mut self, network: &mut Network, ledger: &mut Ledger) -> Vec<Change> {
        let Some(mut leader) = self.leader.take() else { return Vec::new() };
        if let Some(Storing { revision, mut effects, state, .. }) =
            leader.storing.take_if(|step| step.until <= network.now)
        {
            let changes = std::mem::take(&mut effects.changes);
            if !self.apply(Step::Change { revision, changes }.encode()) {
                network.forget(&leader.own.address);
                self.elect(leader.own, network);
                return Vec::new();
            }
            self.send(&mut leader, effects, &state, network);
        }
        let is_due = !leader.inputs.is_empty() || network.now >= leader.next_step;
        let changes = if is_due && leader.storing.is_none() { self.step(&mut leader, network) } else { Vec::new() };
        self.leader = Some(leader);
        let commit = self.journal().commit().index;
        let committed = self.journal().entries().skip_while(|entry| entry.index <= self.reported);
        committed.take_while(|entry| entry.index <= commit).for_each(|entry| ledger.commit("Curule", entry));
        self.reported = commit;
        changes
    }

    fn step(&mut self, leader: &mut Leader, network: &mut Network) -> Vec<Change> {
        let state = self.replica.state().clone();
        let mut effects = leader.bridge.step(network.now, self.journal(), leader.inputs.drain(..));
        self.planted.distort(&mut effects);
        let (changes, revision) =
            (effects.changes.clone(), state.migration().map_or(0, |migration| migration.revision));
        if changes.is_empty() {
            self.send(leader, effects, &state, network);
            leader.next_step = network.now + TICK;
        } else {
            let limit = if network.dice.random_bool(network.lateness) { 1500 } else { 30 };
            (leader.next_step, leader.storing) =
                (network.now, Some(Storing { revision, effects, state, until: network.within(1..limit) }));
        }
        changes
    }

    fn send(
        &mut self,
        leader: &mut Leader,
        Effects { replies, calls, .. }: Effects,
        state: &State,
        network: &mut Network,
    ) {
        for (number, reply) in replies {
            let snapshot = leader.snapshots.remove(&number).filter(|_| reply.is_ok_and(|reply| reply.is_accepted));
            let is_stored = snapshot.is_none_or(|(head, writes)| self.install(head, &writes));
            network.reply(number, reply.ok().filter(|_| is_stored).map_or(Answer::Failed, Answer::Raft));
        }
        let id = state.migration().map(|migration| migration.journal.bridge().id.clone()).unwrap_or_default();
        let from = Identity { id, ..leader.own.clone() };
        for call in calls {
            let is_snapshot = matches!(call.question, Question::Raft(Request::Snapshot(_)));
            network.call(&from, call, if is_snapshot { ledger::writes_in(state) } else { Writes::new() });
        }
    }

    fn install(&mut self, Snapshot { last, configuration, .. }: Snapshot, writes: &Writes) -> bool {
        let (mut state, mut body, mut packed) = (State::default(), Vec::new(), Vec::new());
        let by_index: BTreeMap<u64, u64> = writes.iter().map(|(number, index)| (*index, *number)).collect();
        by_index.into_iter().for_each(|(index, number)| drop(state.apply(Index(index), ledger::command(number))));
        let servers = archive::Configuration { servers: configuration.servers };
        let meta = archive::SnapshotMeta::new(last.index, last.term, 0, servers, configuration.index);
        codec::write_state(&state, &mut body).is_ok()
            && archive::write(&mut packed, &meta.with_size(body.len() as u64), &body[..], 0).is_ok()
            && restore::entries(last.index, &packed).all(|piece| self.apply(piece))
    }
}
