//! What servers tell each other about their histories.
//!
//! Every message names the end of its sender's lineage. A *hello* is a message of its own with the whole account. Raft
//! never sees it, so it can pass between histories.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::lineage::{Lineage, Tip};
use crate::{Configuration, PEERS_MAX};

/// The part of a message that is about its sender's history. Releases before 0.9.2 send none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryNote(pub(super) Tip, pub(super) Option<Box<Hello>>);

impl HistoryNote {
    pub(crate) fn is_sound(&self) -> bool {
        self.1.iter().all(|hello| hello.followers.len() <= PEERS_MAX && hello.stored.iter().all(Lineage::is_sound))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Hello {
    /// The receiver is to answer with its own hello.
    pub asks: bool,
    /// The sender leads, or has a leader.
    pub serves: bool,
    /// From a leader: itself and the servers that answer it.
    pub followers: BTreeSet<u64>,
    /// The sender is empty, or waits for a repair.
    pub lacks_data: bool,
    /// The sender stays out, because it has seen another history serve.
    pub defers: bool,
    /// The sender was told to stop.
    pub is_stopping: bool,
    pub last_term: u64,
    /// The lineage of all stored entries. It is costly, so only servers of another history get it.
    pub stored: Option<Lineage>,
}

/// One server's account of its history.
#[derive(Debug, Clone)]
pub(super) struct Account {
    pub number: u64,
    pub address: String,
    pub configuration: Configuration,
    pub hello: Hello,
}

/// What one server knows about a history, for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    pub id: u64,
    /// The RPC address of a server that has it.
    pub server: String,
    pub voters: usize,
    pub has_leader: bool,
    /// It may have writes of clients that another history lacks.
    pub has_own_writes: bool,
}

impl Account {
    pub(super) fn summary<'a>(&self, mut others: impl Iterator<Item = &'a Account>) -> History {
        History {
            id: self.configuration.history_id(),
            server: self.address.clone(),
            voters: self.configuration.voters(),
            has_leader: self.hello.serves,
            has_own_writes: others.any(|other| other.lacks_writes_of(self)),
        }
    }

    /// The entries that it has, committed or not.
    pub(super) fn log(&self) -> &Lineage {
        self.hello.stored.as_ref().unwrap_or(&self.configuration.lineage)
    }

    /// Whether both histories come from one cluster.
    pub(super) fn is_related_to(&self, other: &Account) -> bool {
        self.configuration.origin() == other.configuration.origin()
    }

    /// Whether its files may have a client's write that the other has not committed.
    pub(super) fn has_writes_beyond(&self, other: &Account) -> bool {
        let shared = if self.is_related_to(other) { &other.configuration.lineage } else { &Lineage::default() };
        self.hello.lacks_data || self.log().has_writes_beyond(shared)
    }

    /// Whether the other may have a client's write that is not even stored here. After a start, little is committed.
    pub(super) fn lacks_writes_of(&self, other: &Account) -> bool {
        other.has_writes_beyond(self) && (!self.is_related_to(other) || other.log().has_writes_beyond(self.log()))
    }

    /// Whether it has had no leader since it was given a `peers.json`.
    pub(super) fn is_just_recovered(&self) -> bool {
        let recovery = self.configuration.recovery.as_ref();
        !self.hello.lacks_data && recovery.is_some_and(|recovery| self.log().through == recovery.index)
    }

    /// Whether its `peers.json` has given the other's node ID to another machine, which then runs a copy.
    pub(super) fn has_copy_of(&self, other: &Account) -> bool {
        let [given, configured] =
            [self, other].map(|of| of.configuration.peers.get(&other.number).map(|it| &it.address));
        let is_elsewhere = given.is_some_and(|address| *address != other.address) && given != configured;

        is_elsewhere && self.configuration.is_recovered_from(&other.configuration)
    }

    /// Whether it is in a managed cluster that was recovered, and that does not have this server.
    pub(super) fn leaves_out(&self, number: u64) -> bool {
        self.configuration.is_managed_recovery() && !self.configuration.peers.contains_key(&number)
    }

    /// Describes both histories for the operator.
    pub(super) fn contrast(&self, other: &Account) -> String {
        let parting = match self.log().common(other.log()) {
            _ if !self.is_related_to(other) => "they are different clusters".to_owned(),
            0 => "it is not known where the logs have parted".to_owned(),
            common => format!("the logs are equal up to entry {common}"),
        };
        format!("{parting}. This server: {}. The other: {}", self.describe(other), other.describe(self))
    }

    fn describe(&self, other: &Account) -> String {
        let Configuration { peers, recovery, .. } = &self.configuration;
        let voters: BTreeSet<_> = peers.values().filter(|peer| peer.voter).map(|peer| peer.address.as_str()).collect();
        let mut parts = vec![
            format!("history {:016x}", self.configuration.history_id()),
            format!("voters {}", Vec::from_iter(voters).join(" ")),
        ];

        parts.extend(recovery.as_ref().map(|recovery| format!("peers.json at entry {}", recovery.index)));
        parts.push(if self.hello.serves { "has a leader" } else { "has no leader" }.to_owned());
        parts.push(if self.hello.lacks_data || self.log().is_empty() {
            "its entries are not known".to_owned()
        } else if other.lacks_writes_of(self) {
            format!("has its own writes of clients up to entry {}", self.log().written)
        } else {
            "has no writes of clients that the other lacks".to_owned()
        });
        parts.join(", ")
    }
}
