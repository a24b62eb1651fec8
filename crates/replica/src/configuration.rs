//! Which servers make up the cluster, and when their votes count.
//!
//! Invariants: the configuration changes by one server at a time, and only through a committed log entry. An applied
//! configuration is persisted before its votes count ([`crate::LogStore::set_configuration`]).

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};
use serde::{Deserialize, Serialize};
use wire::msgpack;

use crate::history::Lineage;
use crate::history::Memory;
use crate::recovery::Recovery;

/// Maximum number of servers in a cluster.
pub const PEERS_MAX: usize = 256;
/// Maximum number of bytes in an id or an address.
const TEXT_MAX: usize = 256;
/// Marks a [`Change::Dismiss`] in the log, in a field that the raft library leaves to its user.
const DISMISSAL: u64 = 1;
/// The same for a [`Change::Relocate`].
const RELOCATION: u64 = 2;

/// One server of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Peer {
    /// The node id, a UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The RPC address, `ip:port`.
    pub address: String,
    /// Whether its vote counts. A server without a vote only receives the log.
    pub voter: bool,
}

/// The raft id for a node id: its 64-bit FNV-1a hash, never zero.
#[must_use]
pub fn number_of(id: &str) -> u64 {
    let hash = id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte.to_ascii_lowercase())).wrapping_mul(0x0100_0000_01b3)
    });
    hash.max(1)
}

/// The servers of a cluster as of one log index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Configuration {
    /// The id of the cluster, chosen when it was formed; servers of different clusters do not talk to each other. Zero:
    /// none yet.
    pub cluster: u64,
    /// The index of the log entry that last changed it; zero for the first configuration.
    pub index: u64,
    pub peers: BTreeMap<u64, Peer>,
    /// Until there are peers: the latest bootstrap attempt known to this server. If `cluster` is nonzero, the server
    /// has promised to join that cluster in this attempt ([`crate::founding`]).
    #[serde(skip_serializing_if = "is_zero")]
    pub attempt: u64,
    /// `None` unless the cluster was recovered with `peers.json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
    /// The committed entries. On the disk it lags behind the log, and older releases drop it.
    #[serde(skip_serializing_if = "Lineage::is_empty")]
    pub lineage: Lineage,
    #[serde(skip_serializing_if = "Memory::is_empty")]
    pub memory: Memory,
    /// The servers that the operator has removed. The leader adds one again only after it has restarted.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub dismissed: BTreeSet<u64>,
    /// Where each server was before its last move. If it runs on a copied disk, its original may return there. Older
    /// releases drop it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub moved_from: BTreeMap<u64, String>,
    /// That of the last [`Relocation`].
    #[serde(skip_serializing_if = "is_zero")]
    pub id_offset: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Configuration {
    /// The first configuration of a cluster: these servers, all of them voters.
    #[must_use]
    pub fn founding(cluster: u64, peers: impl IntoIterator<Item = (String, String)>) -> Self {
        let peers = peers.into_iter().map(|(id, address)| (number_of(&id), Peer { id, address, voter: true }));
        Configuration { cluster, peers: peers.collect(), ..Configuration::default() }
    }

    /// Whether `number` is a voter and the only server.
    #[must_use]
    pub fn is_only(&self, number: u64) -> bool {
        self.peers.len() == 1 && self.votes(number)
    }

    /// Whether this server's vote counts.
    #[must_use]
    pub fn votes(&self, number: u64) -> bool {
        self.peers.get(&number).is_some_and(|peer| peer.voter)
    }

    /// The number of voters.
    #[must_use]
    pub fn voters(&self) -> usize {
        self.voter_numbers().count()
    }

    pub(crate) fn voter_numbers(&self) -> impl Iterator<Item = u64> {
        self.peers.iter().filter(|(_, peer)| peer.voter).map(|(number, _)| *number)
    }

    pub(crate) fn is_sole_voter(&self, number: u64) -> bool {
        self.voter_numbers().eq([number])
    }

    pub(crate) fn has_voters_of(&self, other: &Configuration) -> bool {
        self.voter_numbers().eq(other.voter_numbers())
    }

    /// The server with this node id.
    #[must_use]
    pub fn peer(&self, id: &str) -> Option<&Peer> {
        self.peers.get(&number_of(id)).filter(|peer| peer.id.eq_ignore_ascii_case(id))
    }

    /// The configuration in the form that the raft library needs.
    #[must_use]
    pub fn conf_state(&self) -> ConfState {
        let numbers = |voter| self.peers.iter().filter(move |(_, peer)| peer.voter == voter).map(|(number, _)| *number);
        ConfState { voters: numbers(true).collect(), learners: numbers(false).collect(), ..ConfState::default() }
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        // Encoding strings, numbers and maps cannot fail.
        msgpack::to_vec(self).unwrap_or_default()
    }

    /// `None` if the bytes are not a valid configuration.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let configuration: Configuration = msgpack::from_slice(bytes).ok()?;
        let fits = configuration.peers.len() <= PEERS_MAX
            && configuration.dismissed.len() <= PEERS_MAX
            && configuration.moved_from.len() <= PEERS_MAX
            && configuration.moved_from.values().all(|address| address.len() <= TEXT_MAX)
            && configuration.lineage.is_sound()
            && configuration.memory.is_sound()
            && configuration.recovery.as_ref().is_none_or(Recovery::is_sound)
            && configuration.peers.iter().all(|(number, peer)| peer.is_sound() && *number == number_of(&peer.id));
        fits.then_some(configuration)
    }

    /// Applies a committed change.
    pub(crate) fn apply(&mut self, index: u64, change: &Change) {
        let number = number_of(change.id());
        self.index = index;
        self.dismissed.remove(&number);

        match change {
            Change::Put(peer) => self.put(peer),
            Change::Relocate(Relocation { voters, id_offset }) => {
                self.id_offset = *id_offset;
                for voter in voters {
                    self.put(voter);
                }
            }
            Change::Remove(_) => drop(self.peers.remove(&number)),
            Change::Dismiss(_) => {
                if self.dismissed.len() == PEERS_MAX {
                    self.dismissed.pop_first();
                }
                self.dismissed.insert(number);
                self.peers.remove(&number);
            }
        }
        self.moved_from.retain(|number, _| self.peers.contains_key(number));
    }

    fn put(&mut self, peer: &Peer) {
        let number = number_of(&peer.id);
        let before = self.peers.insert(number, peer.clone());
        self.moved_from.extend(before.filter(|it| it.address != peer.address).map(|it| (number, it.address)));
    }
}

impl Peer {
    fn is_sound(&self) -> bool {
        !self.id.is_empty() && self.id.len() <= TEXT_MAX && self.address.len() <= TEXT_MAX
    }
}

/// One step from a configuration to the next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Adds a server, or updates an existing server's address or voter status.
    Put(Peer),
    /// Removes the server with this node id.
    Remove(String),
    /// Removes it by the operator's order. It needs feature level 13.
    Dismiss(String),
    /// It needs feature level 15.
    Relocate(Relocation),
}

/// Moves voters without which the leader has no majority. Their originals could elect another leader, so the history
/// gets another ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Relocation {
    /// Each is a voter already, so the raft library sees no change.
    pub voters: Vec<Peer>,
    /// See [`wire::history_id`].
    pub id_offset: u64,
}

impl Relocation {
    fn is_sound(&self) -> bool {
        (1..=PEERS_MAX).contains(&self.voters.len()) && self.voters.iter().all(|peer| peer.voter && peer.is_sound())
    }
}

impl Change {
    pub(crate) fn to_raft(&self) -> ConfChange {
        let mut change = ConfChange::default();
        match self {
            Change::Put(peer) => {
                let kind = if peer.voter { ConfChangeType::AddNode } else { ConfChangeType::AddLearnerNode };
                change.set_change_type(kind);
                change.node_id = number_of(&peer.id);
                change.context = msgpack::to_vec(peer).unwrap_or_default().into();
            }
            Change::Relocate(relocation) => {
                change.id = RELOCATION;
                change.set_change_type(ConfChangeType::AddNode);
                change.node_id = number_of(self.id());
                change.context = msgpack::to_vec(relocation).unwrap_or_default().into();
            }
            Change::Remove(id) | Change::Dismiss(id) => {
                change.id = if matches!(self, Change::Dismiss(_)) { DISMISSAL } else { 0 };
                change.set_change_type(ConfChangeType::RemoveNode);
                change.node_id = number_of(id);
                change.context = id.clone().into_bytes().into();
            }
        }
        change
    }

    /// Reads the change from a log entry; `None` if it is invalid.
    pub(crate) fn from_raft(change: &ConfChange) -> Option<Self> {
        let made = match change.get_change_type() {
            ConfChangeType::RemoveNode => {
                let id = String::from_utf8(change.context.to_vec()).ok()?;
                if change.id == DISMISSAL { Change::Dismiss(id) } else { Change::Remove(id) }
            }
            ConfChangeType::AddNode if change.id == RELOCATION => {
                Change::Relocate(msgpack::from_slice(&change.context).ok().filter(Relocation::is_sound)?)
            }
            kind => {
                let peer: Peer = msgpack::from_slice(&change.context).ok()?;
                let is_same = peer.voter == (kind == ConfChangeType::AddNode);
                Change::Put(Some(peer).filter(|peer| is_same && peer.is_sound())?)
            }
        };
        (number_of(made.id()) == change.node_id).then_some(made)
    }

    /// The node id of the affected server, or of the first one.
    #[must_use]
    pub fn id(&self) -> &str {
        match self {
            Change::Put(peer) => &peer.id,
            Change::Relocate(relocation) => relocation.voters.first().map_or("", |peer| &peer.id),
            Change::Remove(id) | Change::Dismiss(id) => id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, Configuration, Peer, Relocation, number_of};

    fn peer(id: &str, voter: bool) -> Peer {
        Peer { id: id.to_owned(), address: "127.0.0.1:8300".to_owned(), voter }
    }

    #[test]
    fn changes_round_trip_through_raft() {
        let removals = [Change::Remove("a".to_owned()), Change::Dismiss("a".to_owned())];
        let relocation = Change::Relocate(Relocation { voters: vec![peer("a", true), peer("b", true)], id_offset: 9 });
        let puts = [Change::Put(peer("a", true)), Change::Put(peer("b", false)), relocation];
        for change in puts.into_iter().chain(removals) {
            assert_eq!(Change::from_raft(&change.to_raft()), Some(change));
        }
        let mut strange = Change::Remove("a".to_owned()).to_raft();
        strange.node_id = 7;
        assert_eq!(Change::from_raft(&strange), None);
    }

    #[test]
    fn configurations_round_trip() {
        let mut configuration = Configuration::founding(9, [("a".to_owned(), "x:1".to_owned())]);
        assert!(configuration.is_only(number_of("A")));
        configuration.apply(4, &Change::Put(peer("b", false)));
        assert!(!configuration.is_only(number_of("a")));
        assert_eq!(configuration.voters(), 1);
        assert_eq!(Configuration::decode(&configuration.encode()), Some(configuration.clone()));
        configuration.apply(5, &Change::Remove("a".to_owned()));
        assert_eq!(configuration.peer("a"), None);
        assert_eq!(Configuration::decode(b"\x81"), None);
    }
}
