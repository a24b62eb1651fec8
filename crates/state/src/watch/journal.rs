//! Derives the changes of a command from the records that it touched, without the previous state.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Change, Names};
use crate::catalog::{Instance, Node, fold};
use crate::health::{HealthCheck, with_checks};
use crate::{Applied, Index, State, Topic};

/// The catalog records that a command touched. If a record existed before the command, its first entry here is that
/// old version. Keys are not listed, because [`crate::Touched`] names each of them.
#[derive(Debug, Default)]
pub struct Journal {
    /// Only nodes that were replaced or removed.
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) instances: Vec<Instance>,
    pub(crate) checks: Vec<Arc<HealthCheck>>,
}

impl Journal {
    pub(crate) fn extend(&mut self, later: Journal) {
        self.nodes.extend(later.nodes);
        self.instances.extend(later.instances);
        self.checks.extend(later.checks);
    }
}

impl State {
    /// The changes of the command that was applied last: keys, then instances, then checks, each sorted by name.
    ///
    /// A record whose [`Names`] have changed is deleted under the old names first, because a watch or a token may
    /// cover only those.
    #[must_use]
    pub fn changes(&self, applied: &Applied) -> Vec<Change> {
        // Most commands change one record.
        let mut changes = Vec::with_capacity(1);
        for topic in applied.touched.topics() {
            if let Topic::Key(key) = topic {
                changes.push(self.kv.get(key).cloned().map_or_else(|| Change::KeyDeleted(key.clone()), Change::Key));
            }
        }
        self.instance_changes(&applied.journal, applied.index, &mut changes);
        self.check_changes(&applied.journal, applied.index, &mut changes);
        changes
    }

    fn instance_changes(&self, journal: &Journal, index: Index, changes: &mut Vec<Change>) {
        let touched = journal.instances.iter().map(|one| (one.node_key.clone(), one.id_key.clone()));
        for ((node, id), first) in first_positions(touched) {
            let old_node =
                journal.nodes.iter().find(|old| fold(&old.node) == node).or_else(|| self.catalog.node(&node));
            let service = &journal.instances[first].service;
            let old = old_node.filter(|_| service.create_index != index).map(|node| Names::of_instance(node, service));
            let new = with_checks(self, self.catalog.instance(&node, &id)).pop().map(Arc::new).map(Change::Instance);
            push_replacement(old, new, Change::InstanceDeleted, changes);
        }
    }

    fn check_changes(&self, journal: &Journal, index: Index, changes: &mut Vec<Change>) {
        let touched = journal.checks.iter().map(|check| (fold(&check.node), fold(&check.check_id)));
        for ((node, id), first) in first_positions(touched) {
            let check = &journal.checks[first];
            let old = (check.create_index != index).then(|| Names::of_check(check));
            let new = self.health.check(&node, &id).cloned().map(Change::Check);
            push_replacement(old, new, Change::CheckDeleted, changes);
        }
    }
}

fn first_positions<K: Ord>(keys: impl Iterator<Item = K>) -> BTreeMap<K, usize> {
    let mut positions = BTreeMap::new();
    for (position, key) in keys.enumerate() {
        positions.entry(key).or_insert(position);
    }
    positions
}

fn push_replacement(
    old: Option<Names<&str>>,
    new: Option<Change>,
    deletion: fn(Arc<Names<String>>) -> Change,
    changes: &mut Vec<Change>,
) {
    if let Some(old) = old.filter(|old| new.as_ref().is_none_or(|new| new.names() != *old)) {
        changes.push(deletion(old.owned()));
    }
    changes.extend(new);
}
