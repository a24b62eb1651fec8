//! Builds a map from many entries at once. Keys in ascending order need no search.

use std::sync::Arc;

use super::entries::Entries;
use super::{ByteMap, Node, Value};

pub(crate) struct Builder<V: Value> {
    leaves: Level<V, V>,
    len: usize,
    out_of_order: Vec<(Vec<u8>, V)>,
}

impl<V: Value> Default for Builder<V> {
    fn default() -> Self {
        Builder { leaves: Level::new(Node::Leaf), len: 0, out_of_order: Vec::new() }
    }
}

impl<V: Value> Builder<V> {
    /// If a key is repeated, its last value counts.
    pub(crate) fn push(&mut self, key: &[u8], value: V) {
        if self.leaves.open.keys.last().is_none_or(|last| last < key) {
            self.leaves.push(key, value);
            self.len += 1;
        } else {
            self.out_of_order.push((key.to_vec(), value));
        }
    }

    pub(crate) fn finish(self) -> ByteMap<V> {
        let mut nodes = self.leaves.finish();
        while nodes.len() > 1 {
            let mut parents = Level::new(Node::Branch);
            for (at, node) in nodes.iter().enumerate() {
                parents.push(if at == 0 { b"" } else { node.keys().get(0) }, Arc::clone(node));
            }
            nodes = parents.finish();
        }
        let mut map = ByteMap { root: nodes.remove(0), len: self.len };
        for (key, value) in self.out_of_order {
            map.insert(&key, value);
        }
        map
    }
}

/// The nodes of one level of the tree, which are filled from left to right.
struct Level<T, V: Value> {
    full: Vec<Arc<Node<V>>>,
    open: Entries<T>,
    node: fn(Entries<T>) -> Node<V>,
}

impl<T, V: Value> Level<T, V> {
    fn new(node: fn(Entries<T>) -> Node<V>) -> Self {
        Level { full: Vec::new(), open: Entries::default(), node }
    }

    fn push(&mut self, key: &[u8], value: T) {
        self.open.insert(self.open.keys.len(), key, value);
        if self.open.keys.is_overfull() {
            let rest = self.open.split(true);
            self.full.push(Arc::new((self.node)(std::mem::replace(&mut self.open, rest))));
        }
    }

    fn finish(mut self) -> Vec<Arc<Node<V>>> {
        self.full.push(Arc::new((self.node)(self.open)));
        self.full
    }
}
