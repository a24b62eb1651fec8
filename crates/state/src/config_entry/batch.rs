//! Writes and deletes several config entries in one step. A secondary datacenter takes over the primary's entries so.
//!
//! The entries are not checked against each other, as in a restore. The primary has checked them, in an order that
//! cannot always be repeated: a gateway and its service change their protocol only if the gateway is deleted between.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{ConfigEntryRequest, Entry, touched};
use crate::{Apply, Error, Outcome, State, virtual_ip};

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
            let (key, old) = (entry.key(), state.config_entry.by_key.get(&entry.key()).cloned());
            let new = (!op.deletes()).then(|| {
                let create_index = old.as_ref().map_or(apply.index, |old| old.create_index);
                Arc::new(Entry { create_index, modify_index: apply.index, ..entry.with_status_of(old.as_deref()) })
            });
            let changed = match (&old, &new) {
                (None, None) => continue,
                (Some(old), Some(new)) if old.has_same_content(new) => continue,
                (_, Some(changed)) | (Some(changed), None) => changed,
            };
            touched(state, apply, changed);
            match &new {
                Some(new) => state.config_entry.by_key.insert(key, Arc::clone(new)),
                None => state.config_entry.by_key.remove(&key),
            };
            virtual_ip::entry_changed(state, apply, old.as_deref(), new.as_deref());
        }
        Outcome::Done
    }
}
