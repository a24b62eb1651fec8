//! Tombstones: they record deletions of keys, so that the index of a prefix never goes back.
//!
//! Invariants: the highest tombstone below a prefix is at least the index of the last deletion there, until the leader
//! reaps it (tombstone TTL, 15 minutes). After that, the table's own index is used.

use acl::Authorizer;
use serde::{Deserialize, Serialize};

use crate::byte_map::ByteMap;
use crate::kv::Key;
use crate::{Apply, Effect, Error, Index, Indexes, Outcome, Rule, State};

/// A deleted key, or the prefix of a deleted tree, as snapshot archives carry it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Tombstone {
    pub key: Key,
    pub index: Index,
}

/// Log message type 5: reaps all tombstones up to an index, and lock-delays, which are over long before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TombstoneRequest {
    pub datacenter: String,
    /// Always `reap`.
    pub op: String,
    pub reap_index: Index,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    by_key: ByteMap<Index>,
}

impl Table {
    /// Highest tombstone at or below `prefix`, zero when there is none.
    pub(crate) fn highest(&self, prefix: &[u8]) -> Index {
        self.by_key.highest_index(prefix)
    }

    /// The keys and trees below `prefix` that were deleted after an index, in order.
    pub(crate) fn after<'a>(&'a self, prefix: &'a [u8], index: Index) -> impl Iterator<Item = &'a [u8]> {
        self.by_key.with_prefix(prefix).filter(move |(_, buried)| **buried > index).map(|(key, _)| key)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Tombstone> + '_ {
        self.by_key.iter().map(|(key, index)| Tombstone { key: key.into(), index: *index })
    }

    pub(crate) fn restore(&mut self, stone: Tombstone, indexes: &mut Indexes) {
        indexes.raise("tombstones", stone.index);
        self.by_key.insert(&stone.key, stone.index);
    }
}

/// Records the deletion of all keys with a prefix.
///
/// One tombstone is enough for watchers of this prefix and of shorter ones. Watchers of a longer prefix use the table's
/// index, unless there is an older tombstone below their prefix: so those are updated, too.
pub(crate) fn bury_tree(state: &mut State, apply: &mut Apply, prefix: &Key) {
    // Compat: the whole store gets no tombstone. Without older ones, every prefix has the table's index.
    if prefix.is_empty() {
        if state.follows(Rule::DeletingAllKeysClearsTombstones) {
            state.tombstone = Table::default();
        }
        return;
    }
    if state.follows(Rule::TreeDeleteMovesTombstones) {
        let below: Vec<Key> = state.tombstone.by_key.with_prefix(prefix).map(|(key, _)| key.into()).collect();
        for key in below {
            state.tombstone.by_key.insert(&key, apply.index);
        }
    }
    bury(state, apply, prefix);
}

/// Records the deletion of a key.
pub(crate) fn bury(state: &mut State, apply: &mut Apply, key: &Key) {
    state.tombstone.by_key.insert(key, apply.index);
    state.indexes.raise("tombstones", apply.index);
    apply.effect(Effect::TombstonesMade);
}

/// Returns [`Outcome::Done`].
pub(crate) fn apply(state: &mut State, _apply: &mut Apply, request: &TombstoneRequest) -> Outcome {
    if request.op != "reap" {
        return Outcome::Failed(Error::failed(format!("Invalid Tombstone operation '{}'", request.op)));
    }
    // No watchers are woken: removing a tombstone changes no response, only the source of its index.
    let all = std::mem::take(&mut state.tombstone.by_key);
    for (key, index) in all.iter().filter(|(_, index)| **index > request.reap_index) {
        state.tombstone.by_key.insert(key, *index);
    }
    state.session.lock_delays.reap(request.reap_index);
    state.receipts.forget_until(request.reap_index);
    Outcome::Done
}

impl TombstoneRequest {
    pub(crate) fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        // Only the leader proposes this. For all other clients, it needs full operator permissions.
        Ok(may.require(acl::Need::write(acl::Resource::Operator))?)
    }
}
