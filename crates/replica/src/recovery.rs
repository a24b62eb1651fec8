//! The new history that begins when an operator recovers a cluster with `peers.json`.
//!
//! The servers that were left out may return, and may even elect a leader among themselves. The recovered cluster has
//! another id, so they can neither lead it nor vote in it.
//!
//! Not here: reading the file (`server::recovery`), and what happens when the two histories meet (`history`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use state::Level;

use crate::leadership::mix;
use crate::{Configuration, Peer};

/// How many earlier histories are remembered. The first one always is.
pub(crate) const FORMER_MAX: usize = 4;

/// The last recovery of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Recovery {
    /// The last entry of the log at that time.
    pub(crate) index: u64,
    /// The earlier histories, oldest first.
    pub(crate) former: Vec<Former>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Former {
    cluster: u64,
    /// The servers that went on without the others.
    survivors: BTreeSet<u64>,
}

impl Configuration {
    /// The configuration after a recovery with these servers, whose log ends at `index`. Survivors of one history compute
    /// the same id. It stays the same if the file changes only addresses, or if some server may be too old to change it.
    #[must_use]
    pub fn recovered(&self, peers: BTreeMap<u64, Peer>, index: u64, level: Level) -> Self {
        let mut next = Configuration { index, peers, attempt: 0, ..self.clone() };
        next.lineage.truncate(index);

        let mut former = self.former().to_vec();
        let leaves_out = self.peers.keys().any(|number| !next.peers.contains_key(number));
        if level >= Level::REPAIR && (leaves_out || !next.has_voters_of(self)) {
            former.push(Former { cluster: self.cluster, survivors: next.peers.keys().copied().collect() });
            if former.len() > FORMER_MAX {
                // A history without a client's write is from a wrong file. No server is likely to return from it.
                let is_unused = self.recovery.as_ref().is_some_and(|last| self.lineage.written <= last.index);
                former.remove(if is_unused { FORMER_MAX } else { 1 });
            }
            next.cluster = next.peers.keys().fold(self.cluster, |id, number| mix(id ^ number)).max(1);
        }
        Configuration { recovery: Some(Recovery { index, former }), ..next }
    }

    /// The id that the cluster had before any recovery.
    #[must_use]
    pub fn origin(&self) -> u64 {
        self.former().first().map_or(self.cluster, |first| first.cluster)
    }

    /// Whether a server of the earlier history was recovered into this one. A copy with another node id does not count.
    pub(crate) fn is_recovered_from(&self, earlier: &Configuration) -> bool {
        let recoveries = self.former().iter().skip_while(|former| former.cluster != earlier.cluster);
        recoveries.flat_map(|former| &former.survivors).any(|number| earlier.peers.contains_key(number))
    }

    fn former(&self) -> &[Former] {
        self.recovery.as_ref().map_or(&[], |recovery| &recovery.former)
    }
}
