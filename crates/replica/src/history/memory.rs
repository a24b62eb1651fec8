//! What a server must still know about other histories after a restart. It is stored with raft's configuration.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::hello::Account;
use super::{Departure, REBOOT_NS, is_gone_for_good};
use crate::leadership::mix;
use crate::{Configuration, LogStore, Moment, PEERS_MAX, Peer, Replica, StoreError, number_of};

const STRAYS_MAX: usize = 8;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Memory {
    /// The IDs of the histories beside which this one has served, oldest first.
    strays: Vec<u64>,
    /// The servers of another history that has served, and has writes that this one lacks. This server has stayed out for
    /// them, and a power cut must not end that. A hello leaves them out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) awaited: Vec<Peer>,
    /// Only on the disk, while the files of this history are set aside.
    pub(crate) destination: Option<Destination>,
    #[serde(skip_serializing_if = "Abstention::is_over")]
    pub(crate) abstention: Abstention,
}

/// Why a server neither votes nor stands for election, although its files are in use. Each case has the survivors of a
/// managed cluster, whose log has all that this server has. A hello leaves it out, because others may adopt its
/// configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Abstention {
    #[default]
    None,
    /// It has given way to them, and waits for an invitation. That can take days. If it voted meanwhile, the lost servers
    /// would serve their old data whenever the survivors restart.
    LeftOut(BTreeSet<u64>),
    /// It has since got a `peers.json` that names them. It must not outvote their writes before it has met one.
    Awaits(BTreeSet<u64>),
}

impl Abstention {
    pub(super) fn left_out_by(survivor: &Account) -> Self {
        Abstention::LeftOut(survivor.configuration.voter_numbers().collect())
    }

    pub(crate) fn is_over(&self) -> bool {
        *self == Abstention::None
    }
}

/// The history for which a server has given up its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Destination {
    cluster: u64,
    /// The old files may have writes of clients that it lacks.
    lacks_writes: bool,
    /// Where the old log ends.
    last_index: u64,
}

impl Memory {
    /// For files that were set aside: the index at which their log ended then, if it is known.
    #[must_use]
    pub fn last_discarded(&self) -> Option<u64> {
        Some(self.destination?.last_index)
    }

    /// What still holds after a `peers.json` with these servers.
    pub(crate) fn recovered(&self, peers: &BTreeMap<u64, Peer>) -> Memory {
        let (Abstention::LeftOut(survivors) | Abstention::Awaits(survivors)) = &self.abstention else {
            return Memory::default();
        };

        let named: BTreeSet<_> = survivors.iter().copied().filter(|number| peers.contains_key(number)).collect();
        let abstention = if named.is_empty() { Abstention::None } else { Abstention::Awaits(named) };
        Memory { abstention, ..Memory::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Memory::default()
    }

    pub(crate) fn is_sound(&self) -> bool {
        self.strays.len() <= STRAYS_MAX && self.awaited.len() <= PEERS_MAX
    }

    pub(super) fn has_served_beside(&self, cluster: u64) -> bool {
        self.strays.contains(&cluster)
    }

    /// The same `peers.json` gives the same ID again. The new history must not pass for an earlier stray, or delete
    /// its backups.
    pub(crate) fn unused_id(&self, computed: u64) -> u64 {
        (0..STRAYS_MAX).fold(computed, |id, _| if self.has_served_beside(id) { mix(id).max(1) } else { id })
    }

    fn note_stray(&mut self, cluster: u64) {
        if !self.has_served_beside(cluster) {
            self.strays.push(cluster);
            self.strays.drain(..self.strays.len().saturating_sub(STRAYS_MAX));
        }
    }
}

impl Departure {
    /// Call it before the loss is recorded. Without it, a restart would look for a repair in the old history.
    pub(crate) fn record(&self, cluster: u64, store: &mut dyn LogStore) -> Result<(), StoreError> {
        let Some(mut stored) = store.configuration().and_then(|bytes| Configuration::decode(&bytes)) else {
            return Ok(());
        };

        stored.memory.destination =
            Some(Destination { cluster, lacks_writes: self.discarded.is_some(), last_index: store.last_index() });
        store.set_configuration(stored.encode())
    }
}

impl Replica {
    /// Goes on with a departure that a crash has interrupted. Returns the configuration in which to wait for a repair.
    pub(crate) fn resume_departure(&mut self, stored: Configuration, cause: &str, now: Moment) -> Configuration {
        let Some(Destination { cluster, lacks_writes, .. }) = stored.memory.destination else { return stored };

        let discarded = lacks_writes.then(|| cause.to_owned());
        self.histories.departure = Some(Departure { began: now, discarded, left_out: None });
        Configuration { cluster, ..Configuration::default() }
    }

    pub(crate) fn abstains(&self) -> bool {
        !self.configuration().memory.abstention.is_over()
    }

    pub(super) fn set_abstention(&mut self, abstention: Abstention) {
        if self.configuration().memory.abstention != abstention {
            self.node.mut_store().configuration.memory.abstention = abstention;
            self.save_lineage();
        }
    }

    /// A server that has just started waits seconds for a leader before it gives way. It may be stopped meanwhile.
    pub(super) fn abstain_before_giving_way(&mut self, own: &Account) {
        let will_give_way = |other: &&Account| {
            let is_successor = other.hello.serves && other.configuration.is_recovered_from(&own.configuration);
            is_successor && other.leaves_out(own.number) && !own.has_writes_beyond(other)
        };
        let survivor = self.histories.rivals().map(|(_, rival)| &rival.account).find(will_give_way);

        if let Some(survivor) = survivor.filter(|_| self.histories.stays_out) {
            self.set_abstention(Abstention::left_out_by(survivor));
        }
    }

    /// Call it after the rule has been applied to the rivals.
    pub(super) fn end_abstention_if_due(&mut self, now: Moment) {
        let is_due = match &self.configuration().memory.abstention {
            Abstention::None => false,
            // Its own history has gone on without its vote.
            _ if self.has_leader(now) => true,
            Abstention::LeftOut(_) => false,
            Abstention::Awaits(survivors) => survivors.iter().any(|number| self.histories.has_met(*number)),
        };

        if is_due {
            self.set_abstention(Abstention::None);
        }
    }

    pub(super) fn awaits_rival(&self) -> bool {
        !self.configuration().memory.awaited.is_empty()
    }

    /// Call it after the rule has been applied to the rivals.
    pub(super) fn remember_awaited(&mut self, now: Moment) {
        let before = &self.configuration().memory.awaited;
        let histories = &self.histories;
        let is_settled = |peer: &Peer| {
            let number = number_of(&peer.id);
            let is_no_obstacle = !histories.is_rival(number) || !histories.stays_out;
            histories.has_met(number) && is_no_obstacle || is_gone_for_good(peer, &self.members)
        };
        let is_over = histories.has_served || now.since_ns(self.started) > REBOOT_NS || before.iter().any(is_settled);

        let current = histories.rivals().filter(|(_, rival)| rival.is_awaited).take(PEERS_MAX);
        let current: Vec<_> = current.map(|(peer, _)| peer.clone()).collect();
        if (is_over || !current.is_empty()) && current != *before {
            self.node.mut_store().configuration.memory.awaited = current;
            self.save_lineage();
        }
    }

    /// A history that serves beside another waits for an order. A restart must not hand the cluster to the other one.
    pub(super) fn remember_strays(&mut self, own: &Account) {
        let mut memory = own.configuration.memory.clone();

        for (_, rival) in self.histories.rivals().filter(|_| own.hello.serves) {
            // Later images of this history would have its own ID in their memory too.
            let cluster = rival.account.configuration.cluster;
            if rival.has_served || cluster != own.configuration.cluster {
                memory.note_stray(cluster);
            }
        }
        if memory != own.configuration.memory {
            self.node.mut_store().configuration.memory = memory;
            self.save_lineage();
        }
    }
}
