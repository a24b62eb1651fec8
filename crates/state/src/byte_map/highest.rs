//! Finds the highest index below a prefix without visiting every entry.
//!
//! A node remembers its highest index once a reader has computed it. A write clears it in each node that it changes.

use super::{ByteMap, Node, Value};
use crate::Index;

/// A value with the index of its last change.
pub(crate) trait Indexed: Value {
    fn index(&self) -> Index;
}

impl Indexed for Index {
    fn index(&self) -> Index {
        *self
    }
}

impl<V: Indexed> ByteMap<V> {
    /// Zero if no key has this prefix.
    pub(crate) fn highest_index(&self, prefix: &[u8]) -> Index {
        self.root.highest_below(prefix, prefix.is_empty())
    }
}

impl<V: Indexed> Node<V> {
    /// `ends_inside` says that the upper bound of this node has the prefix.
    fn highest_below(&self, prefix: &[u8], ends_inside: bool) -> Index {
        let keys = self.keys();
        let is_inside = |at| if at < keys.len() { keys.get(at).starts_with(prefix) } else { ends_inside };
        let candidates = (keys.child_for(prefix)..keys.len()).take_while(|at| is_inside(*at) || keys.get(*at) < prefix);
        let indexes = candidates.filter_map(|at| match self {
            Node::Leaf(entries) => is_inside(at).then(|| entries.values[at].index()),
            Node::Branch(children) if is_inside(at) && is_inside(at + 1) => Some(children.values[at].highest()),
            Node::Branch(children) => Some(children.values[at].highest_below(prefix, is_inside(at + 1))),
        });
        indexes.max().unwrap_or_default()
    }

    fn highest(&self) -> Index {
        *match self {
            Node::Leaf(entries) => {
                entries.highest.get_or_init(|| entries.values.iter().map(V::index).max().unwrap_or_default())
            }
            Node::Branch(children) => children
                .highest
                .get_or_init(|| children.values.iter().map(|child| child.highest()).max().unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{ByteMap, Index};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn it_equals_a_scan_after_any_writes(steps in prop::collection::vec(("[a-d]{0,5}", 0..1000_u64, 0..8), 1..1500)) {
            let (mut map, mut older) = (ByteMap::default(), ByteMap::default());
            for (key, index, action) in steps {
                match action {
                    0 | 1 => _ = map.remove(key.as_bytes()),
                    2 => older = map.clone(),
                    _ => _ = map.insert(key.as_bytes(), Index(index)),
                }
                let prefix = &key.as_bytes()[..key.len().min(index as usize % 4)];
                for map in [&map, &older] {
                    let scanned = map.with_prefix(prefix).map(|(_, index)| *index).max().unwrap_or_default();
                    prop_assert_eq!(map.highest_index(prefix), scanned);
                }
            }
        }
    }
}
