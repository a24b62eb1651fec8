//! Compares the map with the standard library's.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, any, proptest};

use super::{Builder, ByteMap, ENTRIES_MIN, Node};
use crate::Index;

type Model = BTreeMap<Vec<u8>, Index>;

/// Few different bytes, so that keys repeat and are prefixes of each other.
fn key() -> impl Strategy<Value = Vec<u8>> {
    vec(proptest::sample::select(&[0, 1, b'a', u8::MAX]), 0..7)
}

/// Checks the shape of a subtree, and returns its height and its number of leaves.
fn shape(node: &Node<Index>) -> (usize, usize) {
    assert!(!node.keys().is_overfull());
    let Node::Branch(children) = node else { return (1, 1) };
    assert!(children.values.iter().all(|child| child.keys().len() >= ENTRIES_MIN));
    let below: Vec<_> = children.values.iter().map(|child| shape(child)).collect();
    assert!(below.iter().all(|(height, _)| *height == below[0].0));
    (below[0].0 + 1, below.iter().map(|(_, leaves)| leaves).sum())
}

fn compare(map: &ByteMap<Index>, model: &Model, probes: &[Vec<u8>]) {
    shape(&map.root);
    let all = || model.iter().map(|(key, value)| (&key[..], value));
    assert_eq!(map.len(), model.len());
    assert!(map.iter().eq(all()));
    for probe in probes.iter().map(Vec::as_slice) {
        assert_eq!(map.get(probe), model.get(probe));
        assert!(map.with_prefix(probe).eq(all().filter(|(key, _)| key.starts_with(probe))));
        assert_eq!(map.starting_at(probe).next(), all().find(|(key, _)| *key >= probe));
        assert_eq!(map.key_before(probe), all().map(|(key, _)| key).rfind(|key| *key < probe));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_builder_takes_keys_in_any_order(mut sorted in vec(key(), 0..2000), others in vec(key(), 0..50)) {
        sorted.sort();
        let (mut builder, mut model) = (Builder::default(), Model::new());
        for (step, key) in (0..).zip(sorted.iter().skip(200).chain(&others)) {
            builder.push(key, Index(step));
            model.insert(key.clone(), Index(step));
        }
        compare(&builder.finish(), &model, &others);
    }

    #[test]
    fn writes_match_the_model_and_leave_clones_alone(
        writes in vec((key(), any::<u8>()), 0..3000),
        probes in vec(key(), 12),
    ) {
        let (mut map, mut model, mut clones) = (ByteMap::default(), Model::new(), Vec::new());
        let then_remove_all = writes.iter().map(|(key, _)| (key.clone(), 0));
        for (step, (key, choice)) in (0..).zip(writes.iter().cloned().chain(then_remove_all)) {
            let replace = |value: &mut Index| std::mem::replace(value, Index(step));
            match choice {
                0..50 => assert_eq!(map.remove(&key), model.remove(&key)),
                50..70 => assert_eq!(map.get_mut(&key).map(replace), model.get_mut(&key).map(replace)),
                _ => assert_eq!(map.insert(&key, Index(step)), model.insert(key, Index(step))),
            }
            if step % 150 == 0 {
                clones.push((map.clone(), model.clone()));
            }
        }
        assert_eq!((map.len(), shape(&map.root)), (0, (1, 1)));
        clones.iter().for_each(|(map, model)| compare(map, model, &probes));
    }
}

#[test]
fn keys_in_order_fill_the_leaves_and_can_be_removed_in_order() {
    let mut model: Model = (0..15_000u64).map(|number| (number.to_be_bytes().to_vec(), Index(number))).collect();
    let mut map = ByteMap::default();
    for (key, value) in &model {
        map.insert(key, *value);
    }
    assert_eq!(shape(&map.root), (4, 1001));
    while let Some((key, value)) = model.pop_first() {
        assert_eq!(map.remove(&key), Some(value));
        if value.0 % 1000 == 0 {
            compare(&map, &model, &[key]);
        }
    }
}
