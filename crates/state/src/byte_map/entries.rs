//! The sorted keys and the values of one tree node.

use std::cmp::Ordering;
use std::sync::OnceLock;

use arrayvec::ArrayVec;

use super::{CACHE_LINE, Value, prefetch};
use crate::Index;

/// Larger nodes make the tree flatter, but each write copies more references.
const ENTRIES_MAX: usize = 16;
/// A node with fewer entries is merged with a sibling, unless it is the root.
pub(super) const ENTRIES_MIN: usize = 2;
/// After an insertion or a merge, a node may be overfull until its parent splits it.
const CAPACITY: usize = ENTRIES_MAX + ENTRIES_MIN - 1;

pub(super) struct Entries<V> {
    pub(super) keys: Keys,
    pub(super) values: ArrayVec<V, CAPACITY>,
    /// The highest index in and below this node, if it was computed since the last change.
    pub(super) highest: OnceLock<Index>,
}

impl<V> Default for Entries<V> {
    fn default() -> Self {
        Entries { keys: Keys::default(), values: ArrayVec::new(), highest: OnceLock::new() }
    }
}

impl<V: Value> Clone for Entries<V> {
    fn clone(&self) -> Self {
        self.values.iter().for_each(V::prefetch);
        Entries { keys: self.keys.clone(), values: self.values.clone(), highest: OnceLock::new() }
    }
}

impl<V> Entries<V> {
    pub(super) fn insert(&mut self, at: usize, key: &[u8], value: V) {
        self.keys.insert(at, key);
        self.values.insert(at, value);
    }

    pub(super) fn remove(&mut self, at: usize) -> V {
        self.keys.remove(at);
        self.values.remove(at)
    }

    /// Returns the upper half, or as little as possible if more keys are expected at the end.
    pub(super) fn split(&mut self, keeps_most: bool) -> Self {
        let at = if keeps_most { self.keys.len - ENTRIES_MIN } else { self.keys.len / 2 };
        Entries { keys: self.keys.split_off(at), values: self.values.drain(at..).collect(), highest: OnceLock::new() }
    }

    pub(super) fn append(&mut self, right: Self) {
        self.keys.extend(&right.keys, 0);
        self.values.extend(right.values);
    }
}

/// Keys in one buffer. Key `n` is `bytes[offsets[n]..offsets[n + 1]]`.
#[derive(Clone, Default)]
pub(super) struct Keys {
    bytes: Vec<u8>,
    len: usize,
    offsets: [u32; CAPACITY + 1],
}

impl Keys {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.len > ENTRIES_MAX
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> &[u8] {
        &self.bytes[self.offsets[at] as usize..self.offsets[at + 1] as usize]
    }

    pub(super) fn last(&self) -> Option<&[u8]> {
        self.len.checked_sub(1).map(|at| self.get(at))
    }

    /// The position of `key`, or else where it would be inserted.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        prefetch(&self.bytes);
        let (mut low, mut high) = (0, self.len);
        while low < high {
            let middle = (low + high) / 2;
            match self.get(middle).cmp(key) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// In a branch, the position of the child that may contain `key`.
    pub(super) fn child_for(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|next| next.saturating_sub(1))
    }

    fn insert(&mut self, at: usize, key: &[u8]) {
        let (start, end) = (self.offsets[at] as usize, self.bytes.len());
        assert!(u32::try_from(end + key.len()).is_ok(), "the size limit of requests keeps a node below 4 GiB");
        if self.bytes.capacity() < end + key.len() {
            // Doubling would waste a third of the memory.
            self.bytes.reserve_exact(key.len() + CACHE_LINE);
        }
        self.bytes.extend_from_slice(key);
        if start < end {
            self.bytes.copy_within(start..end, start + key.len());
            self.bytes[start..start + key.len()].copy_from_slice(key);
        }
        self.len += 1;
        for later in (at..self.len).rev() {
            self.offsets[later + 1] = self.offsets[later] + key.len() as u32;
        }
    }

    fn remove(&mut self, at: usize) {
        let (start, end) = (self.offsets[at], self.offsets[at + 1]);
        self.bytes.drain(start as usize..end as usize);
        for later in at..self.len {
            self.offsets[later] = self.offsets[later + 1] - (end - start);
        }
        self.len -= 1;
    }

    fn split_off(&mut self, at: usize) -> Keys {
        let mut right = Keys::default();
        right.extend(self, at);
        (self.bytes, self.len) = (self.bytes[..self.offsets[at] as usize].to_vec(), at);
        right
    }

    /// Appends the keys of `other` from position `first` on.
    fn extend(&mut self, other: &Keys, first: usize) {
        for at in first..other.len {
            self.insert(self.len, other.get(at));
        }
    }
}
