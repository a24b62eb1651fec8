//! An ordered map with byte strings as keys, for the tables that grow large: a copy-on-write B+ tree.
//!
//! Cloning a map copies one pointer. The next write then copies the nodes on its path. In a large table, the cost of
//! that is cache misses, so each node stores its keys in one buffer instead of pointing to them.
//!
//! Invariants: a write never changes a clone; all leaves have the same depth.

mod builder;
mod entries;
mod highest;
#[cfg(test)]
mod tests;

use std::fmt;
use std::hint::black_box;
use std::sync::Arc;

pub(crate) use self::builder::Builder;
use self::entries::{ENTRIES_MIN, Entries};
pub(crate) use self::highest::Indexed;

const CACHE_LINE: usize = 64;

/// Loads the first cache lines of `bytes` together. Otherwise a reader would wait for them one after another.
pub(crate) fn prefetch(bytes: &[u8]) {
    for line in 0..bytes.len().div_ceil(CACHE_LINE).min(8) {
        black_box(bytes[line * CACHE_LINE]);
    }
    black_box(bytes.last().copied());
}

/// What a map can store.
pub(crate) trait Value: Clone {
    /// Loads the memory that `clone` will write to. The processor overlaps the cache misses of plain loads, but waits
    /// for each atomic increment in turn.
    fn prefetch(&self) {}
}

impl<T: ?Sized> Value for Arc<T> {
    fn prefetch(&self) {
        black_box(Arc::strong_count(self));
    }
}

impl<A: Value, B: Value> Value for (A, B) {}

impl Value for () {}

#[derive(Clone)]
pub(crate) struct ByteMap<V: Value> {
    root: Arc<Node<V>>,
    len: usize,
}

#[derive(Clone)]
enum Node<V: Value> {
    Leaf(Entries<V>),
    /// Each key is a lower bound for the keys of its child. The first one equals the parent's key for this node.
    Branch(Entries<Arc<Node<V>>>),
}

/// Copies the node if it is shared. Every write goes through here.
fn edit<V: Value>(node: &mut Arc<Node<V>>) -> &mut Node<V> {
    let node = Arc::make_mut(node);
    match node {
        Node::Leaf(entries) => entries.highest.take(),
        Node::Branch(children) => children.highest.take(),
    };
    node
}

impl<V: Value> Default for ByteMap<V> {
    fn default() -> Self {
        ByteMap { root: Arc::new(Node::Leaf(Entries::default())), len: 0 }
    }
}

impl<V: Value + fmt::Debug> fmt::Debug for ByteMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(key, value)| (go::quote_bytes(key), value))).finish()
    }
}

impl<V: Value> ByteMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(children) => node = &children.values[children.keys.child_for(key)],
                Node::Leaf(entries) => return entries.keys.search(key).ok().map(|at| &entries.values[at]),
            }
        }
    }

    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        let mut node = &mut self.root;
        loop {
            match edit(node) {
                Node::Branch(children) => node = &mut children.values[children.keys.child_for(key)],
                Node::Leaf(entries) => return entries.keys.search(key).ok().map(|at| &mut entries.values[at]),
            }
        }
    }

    /// Returns the value that was replaced.
    pub(crate) fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
        let root = edit(&mut self.root);
        let replaced = root.insert(key, value, true);
        if let Some(right) = root.split_if_overfull(false) {
            let mut children = Entries::default();
            children.insert(0, b"", Arc::clone(&self.root));
            children.insert_child(1, right);
            self.root = Arc::new(Node::Branch(children));
        }
        self.len += usize::from(replaced.is_none());
        replaced
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<V> {
        // Copy no nodes if the key is missing.
        self.get(key)?;
        let removed = edit(&mut self.root).remove(key);
        if let Node::Branch(children) = &*self.root
            && let [only] = &children.values[..]
        {
            self.root = Arc::clone(only);
        }
        self.len -= 1;
        removed
    }

    pub(crate) fn iter(&self) -> Iter<'_, V> {
        self.starting_at(b"")
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The entries whose keys are not less than `first`.
    pub(crate) fn starting_at(&self, first: &[u8]) -> Iter<'_, V> {
        let mut later = Vec::new();
        let leaf = self.root.descend(first, &mut later);
        let (Ok(at) | Err(at)) = leaf.keys.search(first);
        Iter { later, leaf, at }
    }

    pub(crate) fn with_prefix<P: AsRef<[u8]>>(&self, prefix: P) -> impl Iterator<Item = (&[u8], &V)> {
        self.starting_at(prefix.as_ref()).take_while(move |(key, _)| key.starts_with(prefix.as_ref()))
    }

    /// The greatest key that is less than `bound`.
    pub(crate) fn key_before(&self, bound: &[u8]) -> Option<&[u8]> {
        self.root.key_before(bound)
    }
}

impl<V: Value> Node<V> {
    fn keys(&self) -> &entries::Keys {
        match self {
            Node::Leaf(entries) => &entries.keys,
            Node::Branch(children) => &children.keys,
        }
    }

    /// May leave this node overfull. `is_rightmost` says that no node has greater keys.
    fn insert(&mut self, key: &[u8], value: V, is_rightmost: bool) -> Option<V> {
        // If keys come in order, one comparison per level is enough, and nodes can be left nearly full.
        let len = self.keys().len();
        let appends = is_rightmost && self.keys().last().is_some_and(|last| last < key);
        match self {
            Node::Leaf(entries) => match if appends { Err(len) } else { entries.keys.search(key) } {
                Ok(at) => Some(std::mem::replace(&mut entries.values[at], value)),
                Err(at) => {
                    entries.insert(at, key, value);
                    None
                }
            },
            Node::Branch(children) => {
                let at = if appends { len - 1 } else { children.keys.child_for(key) };
                let child = edit(&mut children.values[at]);
                let replaced = child.insert(key, value, appends);
                if let Some(right) = child.split_if_overfull(appends) {
                    children.insert_child(at + 1, right);
                }
                replaced
            }
        }
    }

    /// May leave this node with too few entries.
    fn remove(&mut self, key: &[u8]) -> Option<V> {
        match self {
            Node::Leaf(entries) => entries.keys.search(key).ok().map(|at| entries.remove(at)),
            Node::Branch(children) => {
                let at = children.keys.child_for(key);
                let removed = edit(&mut children.values[at]).remove(key);
                if children.values[at].keys().len() < ENTRIES_MIN {
                    children.merge_with_next(at.saturating_sub(1));
                }
                removed
            }
        }
    }

    /// Returns the new right sibling.
    fn split_if_overfull(&mut self, keeps_most: bool) -> Option<Arc<Node<V>>> {
        if !self.keys().is_overfull() {
            return None;
        }
        Some(Arc::new(match self {
            Node::Leaf(entries) => Node::Leaf(entries.split(keeps_most)),
            Node::Branch(children) => Node::Branch(children.split(keeps_most)),
        }))
    }

    /// Finds the leaf for `key`, and adds the siblings to the right of that path to `later`.
    fn descend<'a>(&'a self, key: &[u8], later: &mut Vec<&'a [Arc<Node<V>>]>) -> &'a Entries<V> {
        match self {
            Node::Leaf(entries) => entries,
            Node::Branch(children) => {
                let at = children.keys.child_for(key);
                later.push(&children.values[at + 1..]);
                children.values[at].descend(key, later)
            }
        }
    }

    fn key_before(&self, bound: &[u8]) -> Option<&[u8]> {
        let (Ok(smaller) | Err(smaller)) = self.keys().search(bound);
        match self {
            Node::Leaf(entries) => smaller.checked_sub(1).map(|at| entries.keys.get(at)),
            Node::Branch(children) => children.values[..smaller].iter().rev().find_map(|child| child.key_before(bound)),
        }
    }
}

impl<V: Value> Entries<Arc<Node<V>>> {
    fn insert_child(&mut self, at: usize, child: Arc<Node<V>>) {
        self.insert(at, child.keys().get(0), Arc::clone(&child));
    }

    /// Joins two children, and splits the result in halves if it is too large.
    fn merge_with_next(&mut self, at: usize) {
        let right = Arc::unwrap_or_clone(self.remove(at + 1));
        let left = edit(&mut self.values[at]);
        match (&mut *left, right) {
            (Node::Leaf(left), Node::Leaf(right)) => left.append(right),
            (Node::Branch(left), Node::Branch(right)) => left.append(right),
            _ => unreachable!("all leaves have the same depth"),
        }
        if let Some(right) = left.split_if_overfull(false) {
            self.insert_child(at + 1, right);
        }
    }
}

/// Entries in the order of their keys.
pub(crate) struct Iter<'a, V: Value> {
    /// The nodes that are still to be visited, for each level from the root down.
    later: Vec<&'a [Arc<Node<V>>]>,
    leaf: &'a Entries<V>,
    at: usize,
}

impl<'a, V: Value> Iterator for Iter<'a, V> {
    type Item = (&'a [u8], &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        while self.at == self.leaf.values.len() {
            if let Some((next, rest)) = self.later.pop()?.split_first() {
                self.later.push(rest);
                (self.leaf, self.at) = (next.descend(b"", &mut self.later), 0);
                self.leaf.values.iter().for_each(V::prefetch);
            }
        }
        self.at += 1;
        Some((self.leaf.keys.get(self.at - 1), &self.leaf.values[self.at - 1]))
    }
}
