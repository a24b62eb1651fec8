//! The rules of `apply` that depend on the program that wrote the log.
//!
//! A log entry is a request, not a result. If a rule moves a `ModifyIndex` differently, each later check-and-set has
//! another outcome. So no rule is ever changed: a new one is added here, and starts at a new level.

#[cfg(test)]
mod tests;

use crate::consul::Version;
use crate::{Level, State};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Otherwise, a write without a session resets `LockIndex`.
    PlainWriteKeepsLockIndex,
    /// Deleting a tree also moves the older tombstones in it.
    TreeDeleteMovesTombstones,
    /// A new node ID takes over the name of a live node at the same address.
    ReinstalledNodeKeepsName,
    /// After a restore, no query reports an index from before it.
    RestoreRaisesIndexes,
    /// A restore keeps the nodes and services that Consul imported from peers.
    RestoreKeepsImportedServices,
    /// Writing the same value to a key does not move its `ModifyIndex`.
    UnchangedKeyKeepsIndex,
    /// The same for config entries, ACL objects, prepared queries and settings.
    UnchangedObjectKeepsIndex,
    /// Otherwise, a check that differs only in fields like `Type` is stored, with its old `ModifyIndex`.
    UnchangedCheckIsNotStored,
    /// A node whose name differs only in case is unchanged.
    NodeNamesIgnoreCase,
    /// A node with another locality has changed.
    NodeLocalityIsCompared,
    /// A service with another locality or socket path has changed.
    ServiceLocalityIsCompared,
    /// The index in a lock request says when it was made (see `session::lock_delay`).
    LockNamesRequestIndex,
    /// Otherwise, a transaction goes on if it cannot store a service.
    RefusedServiceFailsTxn,
    /// The same for a check-and-set of a node or a check that has the expected index.
    RefusedCasFailsTxn,
    /// Checks of the type `session` show whether a session exists.
    SessionChecks,
    /// Config entries give their service a virtual IP.
    EntriesHaveVirtualIps,
    /// Built-in policies have the rules that this program gives them.
    BuiltinPoliciesAreOurs,
    /// Otherwise, the leader gives a legacy token its accessor and its policy in a later command.
    LegacyTokensAreComplete,
    /// The CA has one key, which is replaced together with its roots.
    CaHasOneKey,
    /// A command finds a session or a prepared query by its ID in any case. So does a check that ends its sessions.
    IdsIgnoreCase,
    /// Deleting all keys also removes all tombstones.
    DeletingAllKeysClearsTombstones,
    /// An instance that changes its kind raises the index of the old kind.
    KindChangeRaisesOldKind,
    /// A rollback does not change the keys of sessions, locks and semaphores.
    RollbackLeavesLocks,
    /// The history refuses the indexes between an archive and its restore.
    HistoryKnowsRestores,
    /// Otherwise, changes are dropped by the leader's wall clock.
    HistoryCountsItsAge,
    /// Otherwise, a chain is refused if it redirects or fails over from a subset to the same service of a peer.
    PeerTargetsHaveNoSubset,
    /// A new host of a group takes the name of a member of that group which is off.
    GroupsReuseNames,
    /// An expulsion bars a key. A host with a new key and an invitation may have the same node ID.
    ExpelledNodeIdsMayReturn,
    /// A restore leaves out the nodes of hosts that are no members any more.
    RestoreDropsFormerMembers,
    /// A move names its token, and folded moves and removals keep theirs.
    TimelinesNameAllTokens,
    /// Otherwise, only the credentials of plain URLs are hidden before an entry is stored.
    TimelinesStoreNoPasswords,
    /// A registration keeps the cause `anti-entropy`.
    TimelinesNameRepairs,
    /// Otherwise, an entry spells its node as the instance does. A snapshot loses that spelling, so servers may differ.
    TimelinesSpellNodesAsTheCatalog,
}

impl Rule {
    /// The first feature level and the first version of Consul with this rule.
    fn since(self) -> (Level, Option<[u64; 3]>) {
        match self {
            Rule::UnchangedKeyKeepsIndex => (Level::FIRST, Some([1, 6, 0])),
            Rule::RefusedServiceFailsTxn => (Level::FIRST, Some([1, 8, 0])),
            Rule::UnchangedCheckIsNotStored => (Level::FIRST, Some([1, 9, 0])),
            Rule::NodeNamesIgnoreCase => (Level::FIRST, Some([1, 11, 4])),
            Rule::EntriesHaveVirtualIps => (Level::MESH, Some([1, 16, 0])),
            Rule::SessionChecks => (Level::FIRST, Some([1, 21, 0])),
            Rule::UnchangedObjectKeepsIndex
            | Rule::NodeLocalityIsCompared
            | Rule::ServiceLocalityIsCompared
            | Rule::LockNamesRequestIndex
            | Rule::RefusedCasFailsTxn
            | Rule::BuiltinPoliciesAreOurs
            | Rule::LegacyTokensAreComplete
            | Rule::CaHasOneKey => (Level::FIRST, None),
            Rule::PlainWriteKeepsLockIndex
            | Rule::TreeDeleteMovesTombstones
            | Rule::ReinstalledNodeKeepsName
            | Rule::RestoreRaisesIndexes => (Level::MESH, None),
            Rule::RestoreKeepsImportedServices => (Level::RECORDED, None),
            Rule::IdsIgnoreCase => (Level::FOLDED_IDS, Some([0, 0, 0])),
            Rule::DeletingAllKeysClearsTombstones | Rule::KindChangeRaisesOldKind => (Level::FOLDED_IDS, None),
            Rule::RollbackLeavesLocks | Rule::HistoryKnowsRestores | Rule::HistoryCountsItsAge => (Level::REPAIR, None),
            Rule::PeerTargetsHaveNoSubset => (Level::REPAIR, Some([0, 0, 0])),
            Rule::GroupsReuseNames | Rule::ExpelledNodeIdsMayReturn | Rule::RestoreDropsFormerMembers => {
                (Level::TIMELINE, None)
            }
            Rule::TimelinesNameAllTokens
            | Rule::TimelinesStoreNoPasswords
            | Rule::TimelinesNameRepairs
            | Rule::TimelinesSpellNodesAsTheCatalog => (Level::TIMELINE_TOKENS, None),
        }
    }
}

impl State {
    pub(crate) fn follows(&self, rule: Rule) -> bool {
        let (level, consul) = rule.since();
        match self.consul {
            None => self.level >= level,
            // All servers of a live migration must apply Consul's entries alike, also those of an older release.
            Some(_) if self.migration.is_some() && self.level < level => false,
            Some(version) => consul.is_some_and(|first| version >= Version(first)),
        }
    }
}
