//! What a server tells agents about its cluster and its history.

use super::memory::Abstention;
use super::writes::is_lone;
use crate::leadership::mix;
use crate::{Configuration, Replica};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Identity {
    /// The ID from the bootstrap, which `peers.json` does not change. `None` while the server may still join any cluster.
    pub cluster: Option<u64>,
    pub side: Side,
    /// Another history with the same ID and more voters is serving. This one is probably from an old image.
    pub is_outgrown: bool,
    /// Another history of this cluster is serving with more voters. Empty servers belong there.
    pub is_outnumbered: bool,
    /// This server has given way to a recovered managed cluster, and waits until that adds it.
    pub is_left_out: bool,
    /// Its original runs.
    pub is_copy: bool,
    /// It has led or had a leader since it started.
    pub has_served: bool,
}

/// Tells the servers of different histories apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Side {
    /// It has no vote, or is under repair.
    #[default]
    Unknown,
    /// It stays out because of another history, or is a copy, or the operator has removed it.
    Out,
    /// The voters of one history have the same number.
    Of(u64),
}

impl Configuration {
    /// The ID that operators and agents see. That of a sole voter changes when it gets a second one, because its old
    /// images can lead.
    #[must_use]
    pub fn history_id(&self) -> u64 {
        if self.voters() == 1 { self.id_with_voters() } else { self.cluster.wrapping_add(self.id_offset) }
    }

    fn id_with_voters(&self) -> u64 {
        self.voter_numbers().fold(self.cluster, |id, voter| mix(id ^ voter)).wrapping_add(self.id_offset)
    }
}

impl Replica {
    #[must_use]
    pub fn identity(&self) -> Identity {
        let own = self.configuration();
        // Agents alone do not make a new cluster real. It may only stand in for one whose servers start later.
        let is_new = own.index == 0 || is_lone(&self.state) || self.is_provisional();
        let is_unused = own.voters() == 1 && own.lineage.written == 0 && own.recovery.is_none() && is_new;
        let is_blank = own.peers.is_empty() || is_unused;

        let serving = self.histories.rivals().map(|(_, rival)| &rival.account).filter(|other| other.hello.serves);
        let larger: Vec<_> =
            serving.map(|other| &other.configuration).filter(|other| other.voters() > own.voters()).collect();
        let is_outnumbered = larger.iter().any(|other| other.origin() == own.origin());

        // An old image has the ID of the cluster that has outgrown it, but other voters.
        let is_outgrown = larger.iter().any(|other| other.cluster == own.cluster);

        // A server that still stays out may have been invited before its start.
        let is_left_out = matches!(own.memory.abstention, Abstention::LeftOut(_)) && !self.histories.stays_out
            || self.histories.departure().is_some_and(|departure| departure.left_out.is_some());
        let has_served = self.histories.has_served;
        let is_dismissed = has_served && (self.histories.is_dismissed || own.dismissed.contains(&self.me));
        let side = if self.histories.stays_out || self.awaits_rival() || is_left_out || is_dismissed || self.is_copy() {
            Side::Out
        } else if self.repair.is_some() || !own.votes(self.me) {
            Side::Unknown
        } else {
            Side::Of(if is_outgrown { own.id_with_voters() } else { own.history_id() })
        };
        let cluster = (!is_blank).then(|| own.origin());
        Identity { cluster, side, is_outgrown, is_outnumbered, is_left_out, is_copy: self.is_copy(), has_served }
    }
}
