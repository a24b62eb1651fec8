//! Calls the shipped rules with the values of the model, and plants faults in them.

use std::collections::BTreeMap;

use state::Level;

use super::steps::{ORIGINALS, Process, World, id_of};
use crate::addresses::{Addresses, Occupant};
use crate::history::hello::{Account, Hello};
use crate::history::lineage::Relation;
use crate::history::rule::{self, Decision, Footing, Meeting, Reason, Reliance};
use crate::{Change, Configuration, Lineage, Moment, Peer, number_of};

const IDS: [&str; ORIGINALS] = ["a", "b", "c"];
const ADDRESSES: [&str; 2 * ORIGINALS] = ["a", "b", "c", "copy of a", "copy of b", "copy of c"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Planted {
    Nothing,
    /// The rules up to 0.12: a message counts for its node ID, and a file with new addresses keeps the history.
    IdsSuffice,
    AddressesKeepHistory,
    /// A server that has given up its log votes for any survivor of a `peers.json`.
    VotesBlindly,
    LongerLogWins,
    WritesRefuseOrders,
}

pub(super) struct Rules {
    planted: Planted,
    /// A process has an index into this list, so that states stay small. The lineages are empty.
    configurations: Vec<Configuration>,
    /// The process that a configuration reaches under an ID, by which of the two with that ID run.
    routes: BTreeMap<(usize, usize, [bool; 2]), Option<usize>>,
}

fn number(at: usize) -> u64 {
    number_of(IDS[id_of(at)])
}

fn peer(at: usize) -> Peer {
    Peer { id: IDS[id_of(at)].to_owned(), address: ADDRESSES[at].to_owned(), voter: true }
}

fn lineage(process: &Process) -> Lineage {
    let mut lineage = Lineage::default();
    for (index, entry) in (1..).zip(&process.log) {
        lineage.note(index, entry.epoch.into(), entry.is_write);
    }
    lineage
}

impl Rules {
    pub(super) fn new(planted: Planted) -> Self {
        let first = Configuration::founding(7, IDS.map(|id| (id.to_owned(), id.to_owned())));
        Rules { planted, configurations: vec![first], routes: BTreeMap::new() }
    }

    fn intern(&mut self, configuration: Configuration) -> usize {
        let configuration = Configuration { lineage: Lineage::default(), index: 0, ..configuration };

        self.configurations.iter().position(|known| *known == configuration).unwrap_or_else(|| {
            self.configurations.push(configuration);
            self.configurations.len() - 1
        })
    }

    pub(super) fn history(&self, process: &Process) -> u64 {
        self.configurations[process.configuration].cluster
    }

    pub(super) fn voters(&self, process: &Process) -> usize {
        self.configurations[process.configuration].voters()
    }

    /// The process that `viewer` has in its configuration under the ID of this one.
    pub(super) fn configured(&self, viewer: &Process, at: usize) -> Option<usize> {
        let peer = self.configurations[viewer.configuration].peers.get(&number(at))?;
        ADDRESSES.iter().position(|address| *address == peer.address)
    }

    pub(super) fn is_just_recovered(&self, process: &Process) -> bool {
        let recovery = &self.configurations[process.configuration].recovery;
        recovery.as_ref().is_some_and(|recovery| recovery.index == process.log.len() as u64)
    }

    /// Whether the gate lets Raft's messages pass between the two.
    pub(super) fn have_one_history(&self, one: &Process, other: &Process) -> bool {
        self.history(one) == self.history(other) && lineage(one).compare(&lineage(other)) != Relation::Parted
    }

    /// Whether `viewer` exchanges messages with that process. Gossip has heard of all that run.
    pub(super) fn reaches(&mut self, world: &World, viewer: &Process, at: usize) -> bool {
        if self.planted == Planted::IdsSuffice {
            return true;
        }

        let twins = [id_of(at), id_of(at) + ORIGINALS];
        let key = (viewer.configuration, id_of(at), twins.map(|twin| world.runs(twin)));
        let configuration = &self.configurations[viewer.configuration];
        let route = self.routes.entry(key).or_insert_with(|| {
            let running = || twins.into_iter().filter(|twin| world.runs(*twin)).map(peer);
            let occupant = |address: &String| {
                let Peer { id, address, .. } = running().find(|peer| peer.address == *address)?;
                Some(Occupant { id, address, ..Occupant::default() })
            };

            let mut addresses = Addresses::default();
            addresses.set_gossiped(running().map(|peer| (number(at), peer.address)).collect());
            if let Some(search) = addresses.search(number(at), configuration) {
                let occupants: Vec<_> = search.addresses.iter().map(occupant).collect();
                addresses.settle(&search, &occupants, configuration, false, Moment(1));
            }

            configuration.peers.contains_key(&number(at)).then_some(())?;
            twins.into_iter().find(|twin| addresses.admit(number(at), ADDRESSES[*twin], configuration, Moment(1)))
        });
        route.is_none_or(|route| route == at)
    }

    /// The configuration after a `peers.json` with these processes.
    pub(super) fn recovered(&mut self, reader: &Process, named: impl Iterator<Item = usize>) -> usize {
        let known = Configuration { lineage: lineage(reader), ..self.configurations[reader.configuration].clone() };
        let peers = named.map(|at| (number(at), peer(at))).collect();
        let mut next = known.recovered(peers, reader.log.len() as u64, Level::LATEST);

        if matches!(self.planted, Planted::IdsSuffice | Planted::AddressesKeepHistory) && next.has_voters_of(&known) {
            next = Configuration { cluster: known.cluster, recovery: known.recovery, ..next };
        }
        self.intern(next)
    }

    pub(super) fn with_voter(&mut self, leader: &Process, at: usize) -> usize {
        let mut next = self.configurations[leader.configuration].clone();
        next.apply(0, &Change::Put(peer(at)));
        self.intern(next)
    }

    fn account(&self, world: &World, at: usize, followers: &[usize]) -> Account {
        let process = world.process(at);
        let hello = Hello {
            serves: process.leads,
            followers: followers.iter().copied().map(number).collect(),
            last_term: process.log.last().map_or(0, |entry| entry.term.into()),
            ..Hello::default()
        };

        let configuration =
            Configuration { lineage: lineage(process), ..self.configurations[process.configuration].clone() };
        Account { number: number(at), address: ADDRESSES[at].to_owned(), configuration, hello }
    }

    pub(super) fn reliance(&self, world: &World, at: usize, reason: Reason) -> Reliance {
        match self.planted {
            Planted::VotesBlindly => Reliance::default(),
            _ => Reliance::of(&self.account(world, at, &[]), reason),
        }
    }

    /// What a server does that hears from no other server of its own history. That is the worst case.
    pub(super) fn decide(
        &self,
        world: &World,
        [at, other]: [usize; 2],
        followers: &[usize],
        is_ordered: bool,
    ) -> Decision {
        let own = &self.account(world, at, &[]);
        let other = &self.account(world, other, followers);
        let footing = if own.hello.serves { Footing::Leads } else { Footing::Leaderless };

        match self.planted {
            Planted::LongerLogWins if own.log().through <= other.log().through => Decision::GiveUp(Reason::Majority),
            Planted::WritesRefuseOrders if own.has_writes_beyond(other) => Decision::StayApart,
            _ => rule::decide(Meeting { own, other, footing, present: &[], is_ordered }),
        }
    }
}
