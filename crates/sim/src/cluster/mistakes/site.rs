//! The machines of one run, with their network, their clock and the writes that they have acknowledged.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, Sender, channel};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use replica::{Moment, Outgoing, ProposalId, Replica, SnapshotMeta, codec, number_of};
use state::Command;
use state::kv::{Entry, KvsRequest, Op};
use state::snapshot::Record;

use super::machine::Machine;
use crate::cluster::figures::{Counter, Figures};
use crate::cluster::invariants::equal_states::bytes_of;
use crate::cluster::plan::Planted;
use crate::cluster::world::{MILLISECOND, SECOND};

const STEP: u64 = 25 * MILLISECOND;
const GOSSIP_INTERVAL: u64 = 250 * MILLISECOND;
/// The limit of every wait.
const PATIENCE: u64 = 60 * SECOND;

/// The error is a broken promise.
pub(super) type Verdict<T = ()> = Result<T, String>;

pub(super) struct Site {
    pub planted: Planted,
    pub dice: StdRng,
    pub now: u64,
    pub machines: Vec<Machine>,
    /// These machines reach only each other.
    pub cut_off: Vec<usize>,
    pub figures: Figures,
    wire: (Sender<Outgoing>, Receiver<Outgoing>),
    last_place: u8,
    /// Each write has a key of its own, whose flags are its number.
    last_write: u64,
    answered: BTreeSet<u64>,
    /// The writes that must survive.
    acknowledged: BTreeSet<u64>,
    /// The last write to a side that the operator will decide against.
    stray_write: u64,
}

fn writes_in(replica: &Replica) -> BTreeSet<u64> {
    let flags = |record| if let Record::Kv(entry) = record { Some(entry.flags) } else { None };
    replica.state().records().filter_map(flags).collect()
}

impl Site {
    pub(super) fn new(seed: u64, planted: Planted) -> Self {
        let mut site = Site {
            planted,
            dice: StdRng::seed_from_u64(seed),
            now: STEP,
            machines: Vec::new(),
            cut_off: Vec::new(),
            figures: Figures::default(),
            wire: channel(),
            last_place: 0,
            last_write: 0,
            answered: BTreeSet::new(),
            acknowledged: BTreeSet::new(),
            stray_write: 0,
        };
        site.add_machine();
        site.machines[0].bootstraps = true;
        site
    }

    pub(super) fn in_service(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|at| !self.machines[*at].is_retired).collect()
    }

    /// It starts when the site next settles.
    pub(super) fn add_machine(&mut self) {
        self.last_place += 1;
        let id = format!("server-{}-", self.machines.len());
        self.machines.push(Machine { id, place: self.last_place, ..Machine::default() });
    }

    /// Starts or restarts a server.
    pub(super) fn start(&mut self, at: usize) -> Verdict {
        let started = self.machines[at].start(self.dice.random(), self.now, self.wire.0.clone());
        started.map_err(|error| format!("server {at} does not start: {error}"))
    }

    /// Starts servers that hear of all members at once, as after a join. Otherwise an election may come first.
    pub(super) fn start_and_join(&mut self, servers: &[usize]) -> Verdict {
        self.until("gossip is due", |site| (site.now + STEP).is_multiple_of(GOSSIP_INTERVAL))?;
        servers.iter().try_for_each(|at| self.start(*at))
    }

    pub(super) fn relocate(&mut self, at: usize) -> Verdict {
        self.last_place += 1;
        self.machines[at].place = self.last_place;
        self.start(at)
    }

    pub(super) fn leave(&mut self, at: usize) -> Verdict {
        self.machines[at].has_left = true;
        self.until("a server that leaves is removed", |site| {
            let id = site.machines[at].id.clone();
            let Some(leader) = site.leader_among(&site.in_service()) else { return false };
            if leader.leader().is_some_and(|own| own.id == id)
                && let Some(heir) = leader.heir().cloned()
            {
                // A transfer that fails is repeated.
                let _ = leader.hand_over(&heir.id);
            }
            leader.configuration().peer(&id).is_none()
        })?;
        self.pass(SECOND)?;
        self.machines[at].retire();
        Ok(())
    }

    /// Waits for one healthy cluster and writes to it. Then each machine's disk is copied.
    pub(super) fn settle(&mut self) -> Verdict {
        for at in self.in_service() {
            if self.machines[at].replica.is_none() {
                self.start(at)?;
            }
        }
        self.write(&self.in_service())?;
        self.await_unity()?;

        for machine in self.machines.iter_mut().filter(|machine| !machine.is_retired) {
            if self.dice.random_bool(0.2) {
                machine.take_snapshot().map_err(|error| error.to_string())?;
            }
            machine.images.push(machine.disk.image());
        }
        Ok(())
    }

    /// Waits until all servers vote in one history, and checks that each has every acknowledged write.
    pub(super) fn await_unity(&mut self) -> Verdict {
        let peers = self.in_service().into_iter().map(|at| self.machines[at].peer());
        let peers = peers.map(|peer| (number_of(&peer.id), peer)).collect();
        self.until("all servers are in one history", |site| {
            let Some(leader) = site.replicas().find(|replica| replica.is_leader()) else { return false };
            site.replicas().all(|replica| {
                replica.configuration().peers == peers
                    && replica.leader() == leader.leader()
                    && replica.snapshot_meta() == leader.snapshot_meta()
                    && replica.rivals().is_empty()
            })
        })?;

        if let Some(lost) =
            self.replicas().find_map(|own| self.acknowledged.difference(&writes_in(own)).next().copied())
        {
            return Err(format!("the acknowledged write {lost} is lost"));
        }
        let states: BTreeSet<_> = self.replicas().map(|replica| bytes_of(replica.state())).collect();
        if states.len() == 1 { Ok(()) } else { Err("servers of one history have different states".to_owned()) }
    }

    /// Writes through these servers, until that is acknowledged.
    pub(super) fn write(&mut self, through: &[usize]) -> Verdict {
        for _ in 0..PATIENCE / GOSSIP_INTERVAL {
            if self.try_write(through)? {
                self.acknowledged.insert(self.last_write);
                self.figures.count(Counter::Answered);
                return Ok(());
            }
        }
        Err(format!("the servers {through:?} take no writes{}", self.overview()))
    }

    /// Returns whether these servers have acknowledged a write.
    pub(super) fn write_astray(&mut self, through: &[usize]) -> Verdict<bool> {
        self.stray_write = self.last_write + 1;
        self.try_write(through)
    }

    pub(super) fn has_stray_write(&self, at: usize) -> bool {
        self.machines[at].replica.as_ref().is_some_and(|replica| writes_in(replica).contains(&self.stray_write))
    }

    fn try_write(&mut self, through: &[usize]) -> Verdict<bool> {
        self.last_write += 1;
        let number = self.last_write;
        let dir_ent = Entry { key: number.to_string().into(), flags: number, ..Entry::default() };
        let command = Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() });

        let known = through.iter().filter_map(|at| self.machines[*at].replica.as_ref()?.leader());
        let leaders: Vec<_> = known.filter_map(|leader| self.position(number_of(&leader.id))).collect();
        if let Some(leader) = self.leader_among(&leaders) {
            // A refused write gets no answer.
            let _ = leader.propose(ProposalId(number), codec::encode(&command).map_err(|error| error.to_string())?);
        }
        self.pass(GOSSIP_INTERVAL)?;
        Ok(self.answered.contains(&number))
    }

    fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.machines.iter().filter_map(|machine| machine.replica.as_ref())
    }

    fn leader_among(&mut self, machines: &[usize]) -> Option<&mut Replica> {
        let at = machines.iter().find(|at| self.machines[**at].replica.as_ref().is_some_and(Replica::is_leader))?;
        self.machines[*at].replica.as_mut()
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.machines.iter().position(|machine| number_of(&machine.id) == number)
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        self.cut_off.contains(&one) == self.cut_off.contains(&other)
    }

    fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Site) -> bool) -> Verdict {
        for _ in 0..PATIENCE / STEP {
            if holds(self) {
                return Ok(());
            }
            self.pass(STEP)?;
        }
        Err(format!("waited in vain until {what}{}", self.overview()))
    }

    pub(super) fn overview(&self) -> String {
        let describe = |machine: &Machine| {
            let own = machine.replica.as_ref()?;
            let position = (own.role(), own.snapshot_meta(), own.configuration().voters(), own.repair());
            Some(format!("\n  {} at {}: {position:?} {:?}", machine.id, machine.place, own.rivals().first()))
        };
        self.machines.iter().filter_map(describe).collect()
    }

    pub(super) fn pass(&mut self, time: u64) -> Verdict {
        for _ in 0..time / STEP {
            self.now += STEP;
            let mut sent: Vec<_> = self.wire.1.try_iter().collect();
            // Some messages arrive a step later.
            for late in sent.extract_if(.., |_| self.dice.random_bool(0.05)) {
                self.wire.0.send(late).map_err(|error| error.to_string())?;
            }
            sent.into_iter().try_for_each(|outgoing| self.deliver(outgoing))?;
            (0..self.machines.len()).try_for_each(|at| self.turn(at))?;
        }
        Ok(())
    }

    fn deliver(&mut self, Outgoing { number, mut parcel, state, .. }: Outgoing) -> Verdict {
        let (Some(from), Some(to)) = (self.position(parcel.message.from), self.position(number)) else { return Ok(()) };
        if self.planted == Planted::HistoriesUntold {
            parcel.history = None;
        }

        let is_connected = self.are_connected(from, to);
        let is_snapshot = state.is_some();
        let Machine { replica, disk, .. } = &mut self.machines[to];
        let mut arrives = false;
        if let Some(replica) = replica.as_mut().filter(|_| is_connected)
            && (!is_snapshot || replica.accepts_snapshot(&parcel))
        {
            if let Some(state) = &state {
                let meta = parcel.message.get_snapshot().get_metadata();
                disk.write_snapshot(SnapshotMeta { index: meta.index, term: meta.term }, bytes_of(state));
                self.figures.count(Counter::SnapshotsInstalled);
            }
            replica
                .step(parcel, state, Moment(self.now))
                .map_err(|error| format!("server {to} has stopped: {error}"))?;
            arrives = true;
        }

        if let Some(sender) = self.machines[from].replica.as_mut().filter(|_| is_snapshot) {
            sender.snapshot_sent(number, arrives);
        }
        Ok(())
    }

    fn turn(&mut self, at: usize) -> Verdict {
        let viewer = self.machines[at].replica.as_ref().filter(|_| self.now.is_multiple_of(GOSSIP_INTERVAL));
        let members = viewer.map(|viewer| {
            let all = self.machines.iter().enumerate();
            all.map(|(other, machine)| machine.member(viewer.configuration(), self.are_connected(at, other))).collect()
        });

        let Some(replica) = &mut self.machines[at].replica else { return Ok(()) };
        if let Some(members) = members {
            replica.set_members(members, Moment(self.now));
        }
        let turn = replica.turn(Moment(self.now)).map_err(|error| format!("server {at} has stopped: {error}"))?;
        self.answered.extend(turn.answers.iter().filter(|(_, answer)| answer.is_ok()).map(|(id, _)| id.0));
        Ok(())
    }
}
