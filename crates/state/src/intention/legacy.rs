//! The table in which Consul 1.8 and older keep intentions. It exists only while their snapshots and logs are read.

use imbl::OrdMap;
use serde::Deserialize;

use super::write::restore_legacy;
use super::{Intention, Op};
use crate::catalog::fold;
use crate::{Folded, Index, State};

/// The old form of log message type 12. Secondary datacenters write it in transactions.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LegacyChange {
    pub op: Op,
    pub intention: Option<Intention>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct LegacyTable {
    by_id: OrdMap<Folded, Intention>,
}

impl LegacyTable {
    pub(crate) fn of(intentions: Vec<Intention>) -> Self {
        LegacyTable { by_id: intentions.into_iter().map(|one| (fold(&one.id), one)).collect() }
    }

    /// Applies all changes, or none if Consul refused one.
    pub(crate) fn apply(&mut self, index: Index, changes: Vec<LegacyChange>) {
        let mut next = self.clone();
        if changes.into_iter().all(|change| next.change(index, change)) {
            *self = next;
        }
    }

    fn change(&mut self, index: Index, change: LegacyChange) -> bool {
        match (change.op, change.intention) {
            (Op::Create | Op::Update, Some(intention)) => return self.set(index, intention),
            (Op::Delete, Some(intention)) => drop(self.by_id.remove(&fold(&intention.id))),
            (Op::DeleteAll, _) => self.by_id.clear(),
            _ => return false,
        }
        true
    }

    fn set(&mut self, index: Index, mut intention: Intention) -> bool {
        let id = fold(&intention.id);
        if id.is_empty()
            || self.by_id.iter().any(|(other_id, other)| *other_id != id && has_same_names(other, &intention))
        {
            return false;
        }
        (intention.create_index, intention.modify_index) = (index, index);
        if let Some(stored) = self.by_id.get(&id) {
            (intention.create_index, intention.created_at) = (stored.create_index, stored.created_at);
        }
        self.by_id.insert(id, intention);
        true
    }

    pub(crate) fn move_to_entries(self, state: &mut State) {
        restore_legacy(state, self.by_id.into_iter().map(|(_, intention)| intention).collect());
    }
}

fn has_same_names(one: &Intention, other: &Intention) -> bool {
    one.source_name.eq_ignore_ascii_case(&other.source_name)
        && one.destination_name.eq_ignore_ascii_case(&other.destination_name)
        && one.source_ns.eq_ignore_ascii_case(&other.source_ns)
        && one.destination_ns.eq_ignore_ascii_case(&other.destination_ns)
}
