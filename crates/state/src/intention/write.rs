//! The command that changes one source of a `service-intentions` entry.
//!
//! Invariants: the entry is read and written in one step, so concurrent changes of other sources are never lost.

use acl::Authorizer;
use serde::{Deserialize, Serialize};

use super::query::denied;
use super::{Intention, KIND, body, with_id};
use crate::catalog::CompoundName;
use crate::config_entry::service_intentions::Source;
use crate::config_entry::{self, Body, ConfigEntryRequest, Entry, ServiceIntentions};
use crate::{Apply, Error, Outcome, ReadSet, State};

/// Log message type 12.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionRequest {
    pub op: Op,
    /// Missing in the entries that concern the separate table of Consul 1.8 and older.
    pub(super) mutation: Option<Box<Mutation>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Op {
    /// Adds an intention with an id.
    #[default]
    Create,
    /// Replaces the intention with this id.
    Update,
    /// Adds or replaces the intention with these names. All intentions of the destination lose their ids.
    Upsert,
    /// By id, or else by names.
    Delete,
    /// Consul's leader empties the old table with this. Clients cannot use it.
    DeleteAll,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Mutation {
    /// Identifies the intention if it is set; otherwise the names do.
    #[serde(rename = "ID")]
    pub id: String,
    pub source: CompoundName,
    pub destination: CompoundName,
    /// `None` deletes.
    pub value: Option<Source>,
}

impl IntentionRequest {
    /// Whether this entry is a [`super::LegacyChange`].
    #[must_use]
    pub fn is_legacy(&self) -> bool {
        self.mutation.is_none()
    }

    pub(crate) fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        self.mutation.as_ref().ok_or_else(denied)?.authorize(state, may)
    }
}

impl Mutation {
    /// Needs the same permission as a write of the whole entry.
    pub(super) fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        let name = self.entry(state).filter(|_| !self.id.is_empty()).map_or(&*self.destination.name, Entry::name);
        // Compat: a missing destination is a refusal, even without ACLs.
        if name.is_empty() {
            return Err(denied());
        }
        ConfigEntryRequest::new(config_entry::Op::Upsert, Entry::named(KIND, name)?)
            .authorize(state, may)
            .map_err(|_| denied())
    }

    fn entry<'a>(&self, state: &'a State) -> Option<&'a Entry> {
        match self.id.as_str() {
            "" => state.config_entry.get(KIND, &self.destination.name).map(|entry| &**entry),
            id => with_id(state, &mut ReadSet::default(), id).map(|(entry, _)| entry),
        }
    }

    fn concerns(&self, source: &Source) -> bool {
        if self.id.is_empty() {
            source.name == self.source.name && source.peer.is_empty()
        } else {
            source.legacy_id == self.id
        }
    }
}

pub(super) fn missing(op: Op, id: &str) -> Error {
    let verb = if op == Op::Delete { "delete" } else { "modify" };
    Error::failed(format!("Cannot {verb} non-existent intention: '{id}'"))
}

/// Answers [`Outcome::Decided`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, request: IntentionRequest) -> Outcome {
    match request.mutation.map_or(Ok(None), |mutation| entry_change(state, request.op, *mutation)) {
        Ok(Some(change)) => config_entry::apply(state, apply, change),
        Ok(None) => Outcome::Decided(true),
        Err(error) => Outcome::Failed(error),
    }
}

/// The write of the whole entry; `None` if there is nothing to do.
fn entry_change(state: &State, op: Op, mutation: Mutation) -> Result<Option<ConfigEntryRequest>, Error> {
    let stored = mutation.entry(state);
    let mut intentions = or_empty(stored, &mutation.destination.name);
    let sources = intentions.sources.get_or_insert_default();
    let uses_ids = op == Op::Create || !mutation.id.is_empty();
    if uses_ids && sources.iter().any(|source| source.legacy_id.is_empty()) {
        return Err(Error::failed(format!(
            "cannot use legacy intention API to edit intentions with a destination of {} after editing them via a \
             service-intentions config entry",
            go::quote(&intentions.name)
        )));
    }
    let position = sources.iter().position(|source| op != Op::Create && mutation.concerns(source));
    match (position, mutation.value) {
        (None, _) if !mutation.id.is_empty() => return Err(missing(op, &mutation.id)),
        (None, None) => return Ok(None),
        (None, Some(new)) => sources.push(new),
        (Some(at), Some(new)) => sources[at] = Source { legacy_create_time: sources[at].legacy_create_time, ..new },
        (Some(at), None) => drop(sources.remove(at)),
    }
    if sources.is_empty() {
        return Ok(Some(ConfigEntryRequest::new(
            config_entry::Op::Delete,
            Entry::new(Body::ServiceIntentions(intentions)),
        )));
    }
    intentions.rank();
    let mut entry = Entry::new(Body::ServiceIntentions(intentions));
    entry.meta = stored.and_then(|stored| stored.meta.clone());
    let entry = if uses_ids { entry.validated()?.hashed() } else { entry.checked()? };
    Ok(Some(ConfigEntryRequest::new(config_entry::Op::Upsert, entry)))
}

fn or_empty(stored: Option<&Entry>, destination: &str) -> ServiceIntentions {
    let empty = || ServiceIntentions { name: destination.to_owned(), ..ServiceIntentions::default() };
    stored.and_then(body).cloned().unwrap_or_else(empty)
}

/// Moves the intentions in an archive of Consul 1.8 or older into config entries. Call it after all other records: a
/// destination that has an entry already was migrated or rewritten, and keeps that entry.
pub(crate) fn restore_legacy(state: &mut State, mut intentions: Vec<Intention>) {
    intentions.retain(|intention| state.config_entry.get(KIND, &intention.destination_name).is_none());
    // Namespaces other than the default one never matched a connection.
    let is_effective = |namespace: &str| namespace == super::WILDCARD || super::is_default_tenant(namespace);
    intentions.retain(|intention| is_effective(&intention.source_ns) && is_effective(&intention.destination_ns));
    intentions.sort_by_key(|intention| std::cmp::Reverse(intention.precedence));
    for intention in intentions {
        let stored = state.config_entry.get(KIND, &intention.destination_name).map(|entry| &**entry);
        let mut merged = or_empty(stored, &intention.destination_name);
        let sources = merged.sources.get_or_insert_default();
        if sources.iter().any(|source| source.name == intention.source_name) {
            continue;
        }
        let (created, modified) = (intention.create_index, intention.modify_index);
        sources.push(intention.into_source());
        merged.rank();
        let mut entry = Entry::new(Body::ServiceIntentions(merged)).hashed();
        entry.create_index = stored.map_or(created, |stored| stored.create_index.min(created));
        entry.modify_index = stored.map_or(modified, |stored| stored.modify_index.max(modified));
        state.config_entry.restore(entry, &mut state.indexes);
    }
}
