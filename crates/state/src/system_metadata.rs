//! Internal key/value metadata of the servers, such as replication progress and entries from Consul's archives.
//!
//! Invariants: setting an unchanged value has no effect; the entries are never exposed to clients.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Apply, Error, Index, Indexes, Level, Outcome, Rule, State, virtual_ip};

/// A metadata entry (`structs.SystemMetadataEntry`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MetadataEntry {
    pub key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub value: String,
    pub create_index: Index,
    pub modify_index: Index,
}

/// Log message type 31.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SystemMetadataRequest {
    pub datacenter: String,
    /// `upsert` or `delete`.
    pub op: String,
    pub entry: MetadataEntry,
}

/// A value of [`SystemMetadataRequest::op`].
pub const UPSERT: &str = "upsert";
/// See [`UPSERT`].
pub const DELETE: &str = "delete";
pub(crate) const INDEX: &str = "system-metadata";

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    facts: OrdMap<String, Arc<MetadataEntry>>,
}

impl Table {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<MetadataEntry>> {
        self.facts.values()
    }

    pub(crate) fn restore(&mut self, fact: MetadataEntry, indexes: &mut Indexes) {
        indexes.raise(INDEX, fact.modify_index);
        self.facts.insert(fact.key.clone(), Arc::new(fact));
    }
}

impl SystemMetadataRequest {
    /// A request that sets an entry.
    #[must_use]
    pub fn set(key: &str, value: String) -> Self {
        let entry = MetadataEntry { key: key.to_owned(), value, ..MetadataEntry::default() };
        SystemMetadataRequest { op: UPSERT.to_owned(), entry, ..SystemMetadataRequest::default() }
    }

    pub(crate) fn authorize(&self, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::Operator))?)
    }
}

/// Returns [`Outcome::Done`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, request: SystemMetadataRequest) -> Outcome {
    let SystemMetadataRequest { op, entry, .. } = request;
    let existing = state.system_metadata.facts.get(&entry.key).cloned();
    let is_same = existing.as_ref().is_some_and(|existing| existing.value == entry.value);
    match op.as_str() {
        UPSERT if entry.key.is_empty() => return Outcome::Failed(Error::failed("missing key on system metadata")),
        UPSERT if is_same && state.follows(Rule::UnchangedObjectKeepsIndex) => return Outcome::Done,
        UPSERT => {
            let create_index = existing.map_or(apply.index, |existing| existing.create_index);
            let fact = MetadataEntry { create_index, modify_index: apply.index, ..entry };
            let starts_virtual_ips = fact.key == virtual_ip::ENABLED;
            state.system_metadata.facts.insert(fact.key.clone(), Arc::new(fact));
            if starts_virtual_ips {
                state.raise_level(Level::MESH);
                virtual_ip::assign_all(state, apply);
            }
        }
        DELETE if existing.is_none() => return Outcome::Done,
        DELETE => drop(state.system_metadata.facts.remove(&entry.key)),
        other => {
            return Outcome::Failed(Error::failed(format!("invalid system metadata operation type: {other}")));
        }
    }
    state.indexes.raise(INDEX, apply.index);
    Outcome::Done
}

impl State {
    /// The value of a metadata entry.
    #[must_use]
    pub fn system_metadata(&self, key: &str) -> Option<&str> {
        self.system_metadata.facts.get(key).map(|fact| fact.value.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::{DELETE, SystemMetadataRequest};
    use crate::{Command, Index, Outcome, State};

    #[test]
    fn entries_are_set_once_and_deleted() {
        let mut state = State::default();
        let mut apply = |index, request| state.apply(Index(index), Command::SystemMetadata(request)).outcome;
        assert_eq!(apply(1, SystemMetadataRequest::set("a", "1".into())), Outcome::Done);
        assert_eq!(apply(2, SystemMetadataRequest::set("a", "1".into())), Outcome::Done);
        assert!(matches!(apply(3, SystemMetadataRequest::default()), Outcome::Failed(_)));
        assert_eq!((state.system_metadata("a"), state.indexes.get("system-metadata")), (Some("1"), Index(1)));
        let gone = SystemMetadataRequest { op: DELETE.into(), ..SystemMetadataRequest::set("a", String::new()) };
        state.apply(Index(4), Command::SystemMetadata(gone));
        assert_eq!(state.system_metadata("a"), None);
    }
}
