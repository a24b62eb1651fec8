//! The new history that begins when an operator recovers a cluster with `peers.json`.
//!
//! The servers that were left out may return, and may even elect a leader among themselves. The recovered cluster has
//! another id, so they can neither lead it nor vote in it.
//!
//! In a managed cluster, the survivors may have missed the expulsion of such a server. So it returns only with a new
//! invitation. This is not in the log, so a corrected file takes it back.
//!
//! Not here: reading the file (`server::recovery`), and what happens when the two histories meet (`history`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use state::member::Member;
use state::{Level, State};

use crate::leadership::mix;
use crate::{Configuration, Peer, number_of};

/// Releases before 0.9.2 refuse a longer list.
const FORMER_MAX: usize = 4;
const RECENT_MAX: usize = 32;

/// The last recovery of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Recovery {
    /// The last entry of the log at that time.
    pub(crate) index: u64,
    /// The earlier histories, oldest first. The first one always stays.
    pub(crate) former: Vec<Former>,
    /// The last histories without a gap, once `former` has no room for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    recent: Vec<Former>,
    /// Only in a managed cluster: the node IDs of the servers that the file lacked, with the invitations they had used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) left_out: Option<BTreeMap<String, String>>,
}

impl Recovery {
    pub(crate) fn is_sound(&self) -> bool {
        self.former.len() <= FORMER_MAX && self.recent.len() <= RECENT_MAX
    }

    fn remember(&mut self, history: Former, has_writes: bool) {
        if self.former.len() == FORMER_MAX {
            if self.recent.is_empty() {
                self.recent.clone_from(&self.former);
            }
            self.recent.push(history.clone());
        }
        if self.recent.len() > RECENT_MAX {
            self.recent.remove(0);
        }

        self.former.push(history);
        if self.former.len() > FORMER_MAX {
            // A history without a client's write is probably from a wrong file.
            self.former.remove(if has_writes { 1 } else { FORMER_MAX });
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Former {
    cluster: u64,
    /// The servers that went on without the others.
    survivors: BTreeSet<u64>,
    /// One of them was a server of that history. The others may have dropped its vote since.
    has_own_survivor: bool,
}

impl Configuration {
    /// The configuration after a recovery with these servers, whose log ends at `index`. Survivors of one history compute
    /// the same id. It stays the same if the file changes no voter, or if some server may be too old to change it.
    #[must_use]
    pub fn recovered(&self, peers: BTreeMap<u64, Peer>, index: u64, level: Level) -> Self {
        let memory = self.memory.recovered(&peers);
        let mut next = Configuration { index, peers, attempt: 0, memory, dismissed: BTreeSet::new(), ..self.clone() };
        next.lineage.truncate(index);
        next.moved_from.clear();

        let mut recovery = self.recovery.clone().unwrap_or_default();
        let leaves_out = self.peers.keys().any(|number| !next.peers.contains_key(number));
        let moves: Vec<u64> =
            next.peers.values().filter(|peer| self.is_move(peer)).map(|peer| number_of(&peer.address)).collect();
        if level >= Level::REPAIR && (leaves_out || !next.has_voters_of(self) || !moves.is_empty()) {
            let survivors: BTreeSet<_> = next.peers.keys().copied().collect();
            let has_own_survivor = survivors.iter().any(|number| self.peers.contains_key(number));
            let history = Former { cluster: self.cluster, survivors, has_own_survivor };
            recovery.remember(history, self.lineage.written > recovery.index);
            let computed = next.peers.keys().chain(&moves).fold(self.cluster, |id, number| mix(id ^ number)).max(1);
            next.cluster = self.memory.unused_id(computed);
            next.id_offset = 0;
        }
        Configuration { recovery: Some(Recovery { index, ..recovery }), ..next }
    }

    /// Whether this is a known server with a vote at another address. It may run on a copy of the disk.
    fn is_move(&self, peer: &Peer) -> bool {
        peer.voter && self.peer(&peer.id).is_some_and(|known| known.address != peer.address)
    }

    /// Records which servers of a managed cluster the recovery has left out.
    pub fn note_left_out(&mut self, state: &State) {
        let absent = state.members().filter(|member| member.is_server && self.peer(&member.node_id).is_none());
        let left_out = absent.map(|member| (member.node_id.clone(), member.invitation.clone())).collect();

        if let Some(recovery) = &mut self.recovery {
            recovery.left_out = state.authority().map(|_| left_out);
        }
    }

    /// Whether this is a managed cluster that was recovered.
    #[must_use]
    pub fn is_managed_recovery(&self) -> bool {
        self.left_out().is_some()
    }

    /// Whether the last recovery has left this member out, and it has used no invitation since.
    #[must_use]
    pub fn has_left_out(&self, member: &Member) -> bool {
        let used = self.left_out().and_then(|left_out| left_out.get(&member.node_id));
        used == Some(&member.invitation) && self.peer(&member.node_id).is_none()
    }

    /// Whether the server with this node ID needs an invitation. A recovery may have missed that it has joined.
    pub(crate) fn keeps_out(&self, state: &State, id: &str) -> bool {
        let is_admitted =
            |member: &Member| member.is_server && member.node_id.eq_ignore_ascii_case(id) && !self.has_left_out(member);

        self.is_managed_recovery() && self.peer(id).is_none() && !state.members().any(is_admitted)
    }

    fn left_out(&self) -> Option<&BTreeMap<String, String>> {
        self.recovery.as_ref()?.left_out.as_ref()
    }

    /// Whether the log of another history has a client's write that this one lacks.
    #[must_use]
    pub fn lacks_writes_of(&self, other: &Configuration) -> bool {
        self.cluster != other.cluster && other.lineage.has_writes_beyond(&self.lineage)
    }

    /// The id that the cluster had before any recovery.
    #[must_use]
    pub fn origin(&self) -> u64 {
        self.former().first().map_or(self.cluster, |first| first.cluster)
    }

    /// Whether a server of the earlier history was recovered into this one. A copy with another node id does not count.
    pub(crate) fn is_recovered_from(&self, earlier: &Configuration) -> bool {
        let lists = self.recovery.iter().flat_map(|recovery| [&recovery.former, &recovery.recent]);
        let mut recoveries = lists.flat_map(|list| list.iter().skip_while(|former| former.cluster != earlier.cluster));

        recoveries.any(|former| {
            former.cluster == earlier.cluster && former.has_own_survivor
                || former.survivors.iter().any(|number| earlier.peers.contains_key(number))
        })
    }

    /// Whether both were recovered from one history, with different files.
    pub(crate) fn is_sibling_of(&self, other: &Configuration) -> bool {
        let parent = |of: &Configuration| {
            let recovery = of.recovery.as_ref()?;
            Some(recovery.recent.last().or(recovery.former.last())?.cluster)
        };

        self.cluster != other.cluster && parent(self).is_some() && parent(self) == parent(other)
    }

    fn former(&self) -> &[Former] {
        self.recovery.as_ref().map_or(&[], |recovery| &recovery.former)
    }
}

#[cfg(test)]
mod tests {
    use state::Level;

    use super::{FORMER_MAX, Former, RECENT_MAX, Recovery};
    use crate::Configuration;

    fn voters(other: usize) -> Configuration {
        Configuration::founding(7, ["a".to_owned(), other.to_string()].map(|id| (id.clone(), id)))
    }

    #[test]
    fn a_file_that_changes_a_vote_or_drops_a_learner_begins_a_history() {
        let both = voters(0);
        let mut with_learner = both.clone();
        with_learner.peers.first_entry().unwrap().get_mut().voter = false;
        let mut alone = with_learner.peers.clone();
        alone.pop_first();

        for file in [both.peers, alone] {
            let next = with_learner.recovered(file, 5, Level::LATEST);
            assert_ne!(next.cluster, with_learner.cluster);
            assert_eq!(next.index, 5, "earlier changes in the log must not undo the file");
        }
    }

    #[test]
    fn files_with_other_addresses_begin_different_histories() {
        let known = voters(0);
        let id_at = |site: &str| {
            let mut file = known.peers.clone();
            file.values_mut().for_each(|peer| peer.address.push_str(site));
            known.recovered(file, 5, Level::LATEST).cluster
        };

        assert_eq!(id_at(""), known.cluster);
        assert_eq!(id_at("-staging"), id_at("-staging"));
        assert!(id_at("-staging") != known.cluster && id_at("-staging") != id_at("-test"));
    }

    #[test]
    fn a_list_over_its_limit_is_refused() {
        for (former, recent) in [(FORMER_MAX + 1, 0), (0, RECENT_MAX + 1)] {
            let list = |length| vec![Former::default(); length];
            let recovery = Some(Recovery { index: 1, former: list(former), recent: list(recent), left_out: None });
            assert_eq!(Configuration::decode(&Configuration { recovery, ..voters(0) }.encode()), None);
        }
    }

    #[test]
    fn the_first_history_and_the_recent_ones_are_remembered() {
        let mut histories = vec![voters(0)];

        for number in 1..=2 * RECENT_MAX {
            let next = histories[number - 1].recovered(voters(number).peers, 5, Level::LATEST);
            let next = Configuration::decode(&next.encode()).unwrap();

            let mut known = histories.iter().rev().take(RECENT_MAX).chain(histories.first());
            assert!(known.all(|earlier| next.is_recovered_from(earlier)), "after {number} files");
            histories.push(next);
        }
    }
}
