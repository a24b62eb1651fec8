//! Key/value queries.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{Entry, Key};
use crate::{Error, Found, Index, Query, ReadSet, State, Topic};

/// The fields of `structs.KeyRequest`, without the common read options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyQuery {
    pub key: Key,
}

/// One key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KvGet(pub KeyQuery);

impl Query for KvGet {
    const METHOD: &'static str = "KVS.Get";
    type Answer = Option<Arc<Entry>>;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::read(Resource::Key(&self.0.key)))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::Key(self.0.key.clone()));
        let entry = state.kv.get(&self.0.key).cloned();
        let index = entry.as_ref().map_or_else(|| table_index(state), |entry| entry.modify_index);
        Ok(Found::new(index, entry))
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}

/// Every entry below a prefix.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KvList(pub KeyQuery);

impl Query for KvList {
    const METHOD: &'static str = "KVS.List";
    type Answer = Vec<Arc<Entry>>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn listed_prefix(&self) -> Option<&[u8]> {
        Some(&self.0.key)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        Ok(Found::new(prefix_index(state, seen, &self.0.key), state.kv.below(&self.0.key).cloned().collect()))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let before = answer.len();
        answer.retain(|entry| may.allows(Need::read(Resource::Key(&entry.key))));
        answer.len() != before
    }
}

/// The index of everything below a prefix.
pub(super) fn prefix_index(state: &State, seen: &mut ReadSet, prefix: &Key) -> Index {
    let below = state.kv.by_key.highest_index(prefix).max(state.tombstone.highest(prefix));
    if !prefix.is_empty() && !below.is_zero() {
        seen.note(Topic::KeyPrefix(prefix.clone()));
        return below;
    }
    // Compat: if the prefix is empty and has no tombstones, the response has the index of the whole store, and writes
    // to nearby keys wake the watcher. Clients that watch several folders in turn rely on this: while they wait for a
    // missing folder, they would not see changes in the next one.
    seen.note(Topic::KeyPrefix(state.kv.nearby(prefix).into()));
    table_index(state)
}

pub(super) fn table_index(state: &State) -> Index {
    state.indexes.max(&["kvs", "tombstones"])
}
