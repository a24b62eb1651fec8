//! Keeps a copy of another datacenter's prefix equal to it, and transfers only what differs.
//!
//! The source answers with [`Run`]s: ranges of keys, each with everything that it has there. A mirror with a
//! [`Position`] gets the ranges that have changed since. One without sends digests of its copy, and gets the ranges
//! that differ. The source keeps nothing for a mirror.
//!
//! Invariants: every run is true of the source, whatever the mirror believes, so writing it never does harm. A token
//! that may not read all keys gets an error, never a part.
//!
//! Not here: calling the source, and the status (`cluster`).

mod query;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use self::query::{KvChanges, Page, Part, Position};
use self::query::{REQUEST_BYTES, digest, take_bytes};
use super::{Entry, Key, Op as Verb};
use crate::batching::batches;
use crate::txn::{KvOp, Op, TxnRequest};
use crate::{Command, Index, State};

/// The size of the ranges whose digests are compared. One changed key transfers its whole range.
const PART_BYTES: usize = if cfg!(test) { 200 } else { 64 << 10 };
/// The most keys and bytes of one log entry. A single value may be larger.
const BATCH_KEYS: usize = 256;
const BATCH_BYTES: usize = 1 << 20;

/// All entries of the source from `first` to just before `end`.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Run {
    pub first: Key,
    /// Empty for the end of the prefix.
    pub end: Key,
    pub entries: Vec<Arc<Entry>>,
}

/// What a mirror knows about its copy.
#[derive(Debug, Clone)]
pub struct Mirroring {
    prefix: Key,
    /// The copy has all changes up to here.
    since: Option<Position>,
    /// The position of the first page, and the first key of the next one.
    unfinished: Option<(Position, Key)>,
}

/// The result of writing a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// There is another page.
    Unfinished,
    /// The source may have more changes.
    Behind,
    /// The copy equals the state from which the last page was read.
    Equal,
}

impl Mirroring {
    /// Trusts nothing about the keys that are there already.
    #[must_use]
    pub fn new(prefix: Key) -> Self {
        Mirroring { prefix, since: None, unfinished: None }
    }

    /// The query for the next page. It may block on its `since`.
    #[must_use]
    pub fn request(&self, here: &State) -> KvChanges {
        let prefix = self.prefix.clone();
        let first = self.unfinished.as_ref().map_or(&prefix, |(_, next)| next).clone();
        match self.since {
            Some(Position { applied, .. }) => {
                KvChanges { keys: here.count_keys(&prefix), prefix, first, since: applied, parts: Vec::new() }
            }
            None => KvChanges { parts: parts(here, &prefix, &first), prefix, first, ..KvChanges::default() },
        }
    }

    /// Records that a page was copied. The caller must have written the page's [`changes`] to `here`.
    pub fn advance(&mut self, page: &Page, here: &State) -> Progress {
        let now = page.position;
        let began = self.unfinished.take().map_or(now, |(began, _)| began);
        if self.since.is_some_and(|since| since.log != now.log || since.applied > now.applied) {
            self.since = None;
            return Progress::Behind;
        }
        if !page.next.is_empty() {
            self.unfinished = Some((began, page.next.clone()));
            return Progress::Unfinished;
        }
        self.since = Some(began);
        if (began.log, began.index) != (now.log, now.index) {
            return Progress::Behind;
        }
        // A deletion leaves no trace once its tombstone is gone. Every other change does, so counting is enough.
        if here.count_keys(&self.prefix) != page.keys {
            self.since = None;
            return Progress::Behind;
        }
        Progress::Equal
    }
}

/// Divides the beginning of the copy from `first` into ranges.
fn parts(here: &State, prefix: &Key, first: &Key) -> Vec<Part> {
    let (mut entries, mut parts, mut total) = (here.kv.between(prefix, first, &[]).peekable(), Vec::new(), 0);
    while total < REQUEST_BYTES {
        let (taken, bytes) = take_bytes(&mut entries, PART_BYTES);
        total += bytes;
        let end = entries.peek().map(|next| next.key.clone()).unwrap_or_default();
        parts.push(Part { end, digest: digest(&taken) });
        if entries.peek().is_none() {
            break;
        }
    }
    parts
}

/// The operations that make the copy equal to these runs.
#[must_use]
pub fn changes(here: &State, prefix: &[u8], runs: &[Run]) -> Vec<KvOp> {
    let mut ops = Vec::new();
    for Run { first, end, entries } in runs {
        let kept: BTreeSet<&Key> = entries.iter().map(|entry| &entry.key).collect();
        for gone in here.kv.between(prefix, first, end).filter(|own| !kept.contains(&own.key)) {
            ops.push(KvOp { verb: Verb::Delete, dir_ent: Entry { key: gone.key.clone(), ..Entry::default() } });
        }
        for entry in entries.iter().filter(|entry| entry.key.starts_with(prefix)) {
            if here.kv.get(&entry.key).is_none_or(|own| own.value != entry.value || own.flags != entry.flags) {
                let (key, value, flags) = (entry.key.clone(), entry.value.clone(), entry.flags);
                ops.push(KvOp { verb: Verb::Set, dir_ent: Entry { key, value, flags, ..Entry::default() } });
            }
        }
    }
    ops
}

/// Packs operations into log entries.
#[must_use]
pub fn commands(ops: Vec<KvOp>) -> Vec<Command> {
    let batches = batches(ops, BATCH_KEYS, BATCH_BYTES, |op| op.dir_ent.key.len() + op.dir_ent.value.0.len());
    let transaction = |batch: Vec<KvOp>| {
        let ops = batch.into_iter().map(|op| Op { kv: Some(op), ..Op::default() }).collect();
        Command::Txn(TxnRequest { ops, ..TxnRequest::default() })
    };
    batches.into_iter().map(transaction).collect()
}

impl State {
    /// The number of keys below a prefix.
    #[must_use]
    pub fn count_keys(&self, prefix: &[u8]) -> u64 {
        self.kv.below(prefix).count() as u64
    }

    /// The index of the last restore. What was known about the state before it no longer holds.
    #[must_use]
    pub fn restored(&self) -> Index {
        self.restored
    }
}
