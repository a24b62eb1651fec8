//! The most recent changes, in log order.
//!
//! One writer appends to a [`History`] while readers use clones of it, without a lock. Commits go into the write-once
//! slots of shared chunks, so a clone sees new commits until the writer starts another chunk.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use super::change::added_bytes;
use super::{Change, Epoch};
use crate::Index;

const CHUNK_COMMITS: usize = 256;
/// The oldest chunk is dropped as a whole, so a chunk holds at most this fraction of the limit, or one commit.
const CHUNK_DIVISOR: usize = 16;
/// An election begins two epochs.
const EPOCHS_MAX: usize = 256;

/// The changes of one log entry.
#[derive(Debug)]
pub struct Commit {
    pub index: Index,
    pub changes: Box<[Change]>,
}

/// Every commit after some index.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Commits up to this index may be missing.
    floor: Index,
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// The newest epochs in log order, each with its first known index.
    epochs: VecDeque<(Index, Epoch)>,
}

#[derive(Debug, Clone)]
struct Chunk {
    slots: Arc<[OnceLock<Commit>]>,
    first: Index,
    /// This field and the following ones are current only for the writer.
    last: Index,
    used: usize,
    bytes: usize,
}

impl History {
    /// An empty history of a state at this index.
    #[must_use]
    pub fn starting_at(floor: Index) -> Self {
        History { floor, ..History::default() }
    }

    /// In a reader's clone, this may lack the newest chunk.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a commit and drops the oldest ones beyond `bytes_max`. Returns whether readers need a new clone.
    pub fn push(&mut self, commit: Commit, bytes_max: usize) -> bool {
        let (index, bytes) = (commit.index, added_bytes(commit.index, &commit.changes));
        let is_full = |chunk: &Chunk| chunk.used == CHUNK_COMMITS || chunk.bytes + bytes > bytes_max / CHUNK_DIVISOR;
        let mut chunks_changed = self.chunks.back().is_none_or(is_full);
        if chunks_changed {
            let slots = (0..CHUNK_COMMITS).map(|_| OnceLock::new()).collect();
            self.chunks.push_back(Chunk { slots, first: index, last: index, used: 0, bytes: 0 });
        }
        let chunk = self.chunks.back_mut().expect("a missing chunk was just added");
        assert!(chunk.slots[chunk.used].set(commit).is_ok(), "a history has one writer");
        (chunk.last, chunk.used, chunk.bytes) = (index, chunk.used + 1, chunk.bytes + bytes);
        self.bytes += bytes;
        while self.bytes > bytes_max
            && let Some(oldest) = self.chunks.pop_front()
        {
            (self.floor, self.bytes, chunks_changed) = (oldest.last, self.bytes - oldest.bytes, true);
        }
        chunks_changed
    }

    /// Records the epoch of the newest entry. Returns whether readers need a new clone.
    pub fn note_epoch(&mut self, index: Index, epoch: Epoch) -> bool {
        let is_new = self.epochs.back().is_none_or(|(_, newest)| *newest != epoch);
        if is_new {
            self.epochs.drain(..self.epochs.len().saturating_sub(EPOCHS_MAX - 1));
            self.epochs.push_back((index, epoch));
        }
        is_new
    }

    /// The epoch of this index, followed by the later ones.
    pub(super) fn epochs_from(&self, index: Index) -> impl Iterator<Item = Epoch> {
        let later = self.epochs.partition_point(|(first, _)| *first <= index);
        self.epochs.range(later.saturating_sub(1)..).map(|(_, epoch)| *epoch)
    }

    #[must_use]
    pub fn epoch_at(&self, index: Index) -> Epoch {
        self.epochs_from(index).next().unwrap_or_default()
    }

    pub(super) fn reaches(&self, index: Index) -> bool {
        index >= self.floor
    }

    /// The commits above `after`, up to and including `until`. `None` if some of them may have been dropped.
    #[must_use]
    pub fn between(&self, after: Index, until: Index) -> Option<impl Iterator<Item = &Commit>> {
        if after < self.floor && after < until {
            return None;
        }
        let start = self.chunks.partition_point(|chunk| chunk.first <= after).saturating_sub(1);
        let commits = self.chunks.range(start..).flat_map(move |chunk| {
            let known = chunk.slots.partition_point(|slot| slot.get().is_some_and(|commit| commit.index <= after));
            chunk.slots[known..].iter().map_while(OnceLock::get)
        });
        Some(commits.take_while(move |commit| commit.index <= until))
    }
}
