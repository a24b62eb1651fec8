//! Writes and deletes several config entries in one step. A secondary datacenter copies the primary's entries with it.
//!
//! The entries are not checked against each other, as in a restore. The primary has checked them, in an order that
//! cannot always be repeated: a gateway and its service change their protocol only if the gateway is deleted between.

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{ConfigEntryRequest, Entry, remove, store};
use crate::{Apply, Error, Outcome, State};

/// Curule's log message type 125. Only the leader issues it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigEntryBatch {
    /// Applied in order. Each one writes or deletes; none compares an index.
    pub requests: Vec<ConfigEntryRequest>,
}

impl ConfigEntryBatch {
    pub(crate) fn authorize(may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::Operator))?)
    }

    /// Returns [`Outcome::Done`].
    pub(crate) fn apply(self, state: &mut State, apply: &mut Apply) -> Outcome {
        for ConfigEntryRequest { op, entry, .. } in self.requests {
            let existing = state.config_entry.by_key.get(&entry.key()).cloned();
            let existing = existing.as_deref();
            if op.deletes() {
                if let Some(existing) = existing {
                    remove(state, apply, existing);
                }
                continue;
            }
            let create_index = existing.map_or(apply.index, |existing| existing.create_index);
            let entry = Entry { create_index, modify_index: apply.index, ..entry.with_status_of(existing) };
            if !existing.is_some_and(|existing| existing.has_same_content(&entry)) {
                store(state, apply, existing, entry);
            }
        }
        Outcome::Done
    }
}
