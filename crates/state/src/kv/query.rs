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

/// The fields of `structs.KeyListRequest`, without the common read options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyList {
    pub prefix: Key,
    /// Consul's own spelling.
    #[serde(rename = "Seperator")]
    pub separator: Key,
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
        let (index, entries) = list(state, seen, &self.0.key);
        Ok(Found::new(index, entries))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        keep_readable(answer, may)
    }
}

/// The keys below a prefix, each truncated after the first separator that follows the prefix.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KvKeys(pub KeyList);

impl Query for KvKeys {
    const METHOD: &'static str = "KVS.ListKeys";
    /// Entries, because redaction comes before keys are cut and merged: see [`KeyList::cut`].
    type Answer = Vec<Arc<Entry>>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn listed_prefix(&self) -> Option<&[u8]> {
        Some(&self.0.prefix)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let (index, entries) = list(state, seen, &self.0.prefix);
        Ok(Found::new(index, entries))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        keep_readable(answer, may)
    }
}

impl KeyList {
    /// The distinct keys to return, each truncated after the first separator that follows the prefix.
    #[must_use]
    pub fn cut(&self, entries: &[Arc<Entry>]) -> Vec<Key> {
        let mut keys: Vec<Key> = Vec::new();
        for entry in entries {
            let key = &entry.key;
            let past = key.get(self.prefix.len()..).unwrap_or_default();
            let Some(at) = find(past, &self.separator) else {
                keys.push(key.clone());
                continue;
            };
            // Keys are sorted, so duplicates after truncation are adjacent.
            let cut = &key[..self.prefix.len() + at + self.separator.len()];
            if keys.last().is_none_or(|last| **last != *cut) {
                keys.push(cut.into());
            }
        }
        keys
    }
}

/// The first position of the separator; `None` if the separator is empty.
fn find(key: &[u8], separator: &[u8]) -> Option<usize> {
    if separator.is_empty() { None } else { key.windows(separator.len()).position(|part| part == separator) }
}

fn list(state: &State, seen: &mut ReadSet, prefix: &Key) -> (Index, Vec<Arc<Entry>>) {
    let entries: Vec<_> = state.kv.below(prefix).cloned().collect();
    let highest = entries.iter().map(|entry| entry.modify_index).max().unwrap_or_default();
    let below = highest.max(state.tombstone.highest(prefix));
    if !prefix.is_empty() && !below.is_zero() {
        seen.note(Topic::KeyPrefix(prefix.clone()));
        return (below, entries);
    }
    // Compat: if the prefix is empty and has no tombstones, the response has the index of the whole store, and writes
    // to nearby keys wake the watcher. Clients that watch several folders in turn rely on this: while they wait for a
    // missing folder, they would not see changes in the next one.
    seen.note(Topic::KeyPrefix(state.kv.nearby(prefix).into()));
    (table_index(state), entries)
}

pub(super) fn table_index(state: &State) -> Index {
    state.indexes.max(&["kvs", "tombstones"])
}

fn keep_readable(entries: &mut Vec<Arc<Entry>>, may: &dyn Authorizer) -> bool {
    let before = entries.len();
    entries.retain(|entry| may.allows(Need::read(Resource::Key(&entry.key))));
    entries.len() != before
}
