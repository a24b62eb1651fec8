//! The source's side of a mirror: the ranges of a prefix that have changed, or that differ from the copy.

use std::iter::Peekable;
use std::sync::Arc;

use acl::{Authorizer, Denied, Need, Resource};
use serde::{Deserialize, Serialize};

use super::Run;
use crate::acl::hash::blake2b_256;
use crate::kv::query::table_index;
use crate::kv::{Entry, Key, Octets};
use crate::{Error, Found, Index, Query, ReadSet, Rule, State, Topic};

/// A page ends once it has this size.
const PAGE_BYTES: usize = if cfg!(test) { 400 } else { 1 << 20 };
/// How much one request compares. It is hashed on a thread that serves requests.
pub(super) const REQUEST_BYTES: usize = 2 * PAGE_BYTES;
/// The size of an entry or a run on the wire, without keys and values.
const FRAME_BYTES: usize = 64;

/// One page of what a copy lacks. Curule extension.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KvChanges {
    pub prefix: Key,
    /// Where the page begins.
    pub first: Key,
    /// Asks for the changes after this index. If it is zero, `parts` are compared instead.
    pub since: Index,
    /// How many keys the copy has.
    pub keys: u64,
    /// Consecutive ranges of the copy, from `first`.
    pub parts: Vec<Part>,
}

/// A range of the copy. It begins where the one before it ends.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Part {
    /// Empty for the end of the prefix.
    pub end: Key,
    pub digest: Octets,
}

/// The answer to [`KvChanges`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Page {
    pub runs: Vec<Run>,
    /// Where the next page begins; empty after the last one.
    pub next: Key,
    pub position: Position,
    /// How many keys the whole prefix has.
    pub keys: u64,
}

/// Names the state of the source from which a page was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Position {
    /// Indexes can be compared only while this stays the same. The server adds the identity of its cluster.
    pub log: u64,
    pub applied: Index,
    /// The index that a list of the prefix reports.
    pub index: Index,
}

impl Query for KvChanges {
    const METHOD: &'static str = "Curule.KVChanges";
    type Answer = Page;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        let is_readable = |entry: &Arc<Entry>| may.allows(Need::read(Resource::Key(&entry.key)));
        if may.allows_everything() || state.kv.below(&self.prefix).all(is_readable) {
            return Ok(());
        }
        // The usual error would name the hidden key.
        Err(Denied::because("the token of the mirror may not read all keys").into())
    }

    fn listed_prefix(&self) -> Option<&[u8]> {
        Some(&self.prefix)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Page>, Error> {
        seen.note(Topic::KeyPrefix(self.prefix.clone()));
        let (mut keys, mut index) = (0, state.tombstone.highest(&self.prefix));
        for entry in state.kv.below(&self.prefix) {
            (keys, index) = (keys + 1, index.max(entry.modify_index));
        }
        let index = if index.is_zero() { table_index(state) } else { index }.max(state.restored);
        // At level 1 a restore leaves no trace, so any new entry might be one.
        let log = if state.follows(Rule::RestoreRaisesIndexes) { state.restored } else { state.applied }.0;
        let (runs, next) = if self.since.is_zero() { self.differing(state) } else { self.changed(state) };
        let has_news = !runs.is_empty() || keys != self.keys || self.since > state.applied;
        let page = Page { runs, next, position: Position { log, applied: state.applied, index }, keys };
        // A blocking query returns once this is above `since`.
        Ok(Found::new(Index(self.since.0.saturating_add(has_news.into())), page))
    }

    fn redact(&self, _answer: &mut Page, _may: &dyn Authorizer) -> bool {
        false
    }
}

impl KvChanges {
    /// A run reaches from one unchanged key to the next, if there is a changed key or a new tombstone between them.
    /// That covers a deleted tree too: it has one tombstone, and every key that it has now is new.
    fn changed(&self, state: &State) -> (Vec<Run>, Key) {
        let buried = state.tombstone.after(&self.prefix, self.since);
        let mut buried = buried.skip_while(|key| *key < &*self.first).peekable();
        let (mut runs, mut bytes) = (Vec::new(), 0);
        let (mut unchanged, mut entries): (Option<&Key>, _) = (None, Vec::new());
        let run = |unchanged: Option<&Key>, end: Key, entries| {
            let first = unchanged.map_or_else(|| self.first.clone(), |key| [&key[..], &[0]].concat().into());
            Run { first, end, entries }
        };
        for entry in state.kv.between(&self.prefix, &self.first, &[]) {
            let is_full = bytes >= PAGE_BYTES;
            if entry.modify_index > self.since && !is_full {
                bytes += size(entry);
                entries.push(Arc::clone(entry));
                continue;
            }
            let deletions = std::iter::from_fn(|| buried.next_if(|key| *key < &*entry.key)).count();
            if deletions > 0 || !entries.is_empty() {
                bytes += FRAME_BYTES + 2 * entry.key.len();
                runs.push(run(unchanged, entry.key.clone(), std::mem::take(&mut entries)));
            }
            if is_full {
                return (runs, entry.key.clone());
            }
            unchanged = Some(&entry.key);
        }
        if buried.peek().is_some() || !entries.is_empty() {
            runs.push(run(unchanged, Key::default(), entries));
        }
        (runs, Key::default())
    }

    fn differing(&self, state: &State) -> (Vec<Run>, Key) {
        let (mut runs, mut first, mut sent, mut compared) = (Vec::new(), self.first.clone(), 0, 0);
        for part in &self.parts {
            let mut range = state.kv.between(&self.prefix, &first, &part.end).peekable();
            let (entries, bytes) = take_bytes(&mut range, PAGE_BYTES);
            let cut = range.next().map(|rest| rest.key.clone());
            drop(range);
            let end = cut.clone().unwrap_or_else(|| part.end.clone());
            compared += bytes.max(FRAME_BYTES);
            if cut.is_some() || digest(&entries) != part.digest {
                sent += bytes;
                runs.push(Run { first, end: end.clone(), entries });
            }
            first = end;
            if first.is_empty() || sent >= PAGE_BYTES || compared >= REQUEST_BYTES {
                break;
            }
        }
        (runs, first)
    }
}

fn size(entry: &Entry) -> usize {
    FRAME_BYTES + entry.key.len() + entry.value.0.len()
}

/// Takes entries until they have this size, and returns the size too.
pub(super) fn take_bytes<'a>(
    entries: &mut Peekable<impl Iterator<Item = &'a Arc<Entry>>>,
    limit: usize,
) -> (Vec<Arc<Entry>>, usize) {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    while let Some(entry) = entries.next_if(|_| bytes < limit) {
        bytes += size(entry);
        taken.push(Arc::clone(entry));
    }
    (taken, bytes)
}

/// Covers what a mirror copies: keys, flags and values.
pub(super) fn digest(entries: &[Arc<Entry>]) -> Octets {
    let mut bytes = Vec::new();
    for entry in entries {
        bytes.extend([entry.key.len() as u64, entry.value.0.len() as u64, entry.flags].map(u64::to_le_bytes).concat());
        bytes.extend_from_slice(&entry.key);
        bytes.extend_from_slice(&entry.value.0);
    }
    Octets::copied(&blake2b_256(&bytes))
}
