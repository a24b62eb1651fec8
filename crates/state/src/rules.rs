//! The rules of `apply` that depend on the program that wrote the log.
//!
//! A log entry is a request, not a result. If a rule moves a `ModifyIndex` differently, each later check-and-set has
//! another outcome. So no rule is ever changed: a new one is added here, and starts at a new level.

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
}

impl State {
    pub(crate) fn follows(&self, rule: Rule) -> bool {
        match rule {
            Rule::PlainWriteKeepsLockIndex
            | Rule::TreeDeleteMovesTombstones
            | Rule::ReinstalledNodeKeepsName
            | Rule::RestoreRaisesIndexes => self.level >= Level::MESH,
            Rule::RestoreKeepsImportedServices => self.level >= Level::RECORDED,
        }
    }
}
