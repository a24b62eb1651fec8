//! A table of records by their UUIDs, for sessions and prepared queries.
//!
//! Rows are stored under the spelling of their ID. Without [`Rule::IdsIgnoreCase`], two spellings are two records, and
//! older servers hash the rows in this order.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::{Folded, Rule, State};

/// How a lookup compares IDs. Queries ignore case; commands use [`State::id_case`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Case {
    Exact,
    Ignored,
}

impl Case {
    pub(crate) fn equates(self, one: &str, other: &str) -> bool {
        one == other || (self == Case::Ignored && Folded::from(one) == Folded::from(other))
    }
}

impl State {
    /// How commands compare the IDs of sessions, of their checks and of prepared queries.
    pub(crate) fn id_case(&self) -> Case {
        if self.follows(Rule::IdsIgnoreCase) { Case::Ignored } else { Case::Exact }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ById<T> {
    rows: OrdMap<Arc<str>, Arc<T>>,
    /// The IDs that are not in lower case. Generated ones are, so this is nearly always empty.
    unfolded: OrdSet<(Folded, Arc<str>)>,
}

impl<T> ById<T> {
    /// The exact spelling takes precedence.
    pub(crate) fn get(&self, id: &str, case: Case) -> Option<&Arc<T>> {
        self.rows.get(id).or_else(|| {
            let folded = (case == Case::Ignored).then(|| Folded::from(id))?;
            self.rows.get(&*folded).or_else(|| {
                let (next, stored) = self.unfolded.get_next(&(folded.clone(), Arc::default()))?;
                self.rows.get(stored).filter(|_| *next == folded)
            })
        })
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Arc<T>> {
        self.rows.values()
    }

    pub(crate) fn insert(&mut self, id: Arc<str>, row: Arc<T>) {
        let folded = Folded::from(&*id);
        if *folded != *id {
            self.unfolded.insert((folded, Arc::clone(&id)));
        }
        self.rows.insert(id, row);
    }

    /// Takes the ID as it is stored.
    pub(crate) fn remove(&mut self, id: &str) {
        if let Some((id, _)) = self.rows.remove_with_key(id) {
            self.unfolded.remove(&(Folded::from(&*id), id));
        }
    }
}
