//! Reads of intentions.

use acl::{Authorizer, Denied, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{
    Intention, KIND, Stored, all, by_precedence, check_tenant, covers, deciding, sources, to_destination, with_id,
};
use crate::{Error, Found, Query, ReadSet, State, config_entry};

/// The error for an intention that does not exist. Agents recognize it by this text.
pub const NOT_FOUND: &str = "Intention not found";

fn found<A>(state: &State, answer: A) -> Found<A> {
    Found::new(state.indexes.get(config_entry::INDEX), answer)
}

/// All intentions.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct IntentionList {}

impl Query for IntentionList {
    const METHOD: &'static str = "Intention.List";
    type Answer = Vec<Intention>;

    fn authorize(&self, state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        state.require_mesh()
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        Ok(found(state, by_precedence(all(state, seen))))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let before = answer.len();
        answer.retain(|intention| intention.is_readable(may));
        answer.len() != before
    }
}

/// A source and a destination (`structs.IntentionQueryExact`, `structs.IntentionQueryCheck`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Connection {
    pub source_partition: String,
    #[serde(rename = "SourceNS")]
    pub source_ns: String,
    pub source_name: String,
    pub source_peer: String,
    pub source_type: String,
    pub destination_partition: String,
    #[serde(rename = "DestinationNS")]
    pub destination_ns: String,
    pub destination_name: String,
}

impl Connection {
    /// See [`IntentionMatch::with_namespaces`].
    #[must_use]
    pub fn with_namespaces(mut self) -> Self {
        name_namespace(&mut self.source_ns);
        name_namespace(&mut self.destination_ns);
        self
    }
}

fn name_namespace(namespace: &mut String) {
    if namespace.is_empty() {
        namespace.push_str(super::DEFAULT);
    }
}

/// One intention, by its id or else by its names.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionGet {
    #[serde(rename = "IntentionID")]
    pub id: String,
    pub exact: Option<Connection>,
}

impl IntentionGet {
    fn find(&self, state: &State, seen: &mut ReadSet) -> Result<Intention, Error> {
        let stored = match &self.exact {
            _ if !self.id.is_empty() => {
                check_id(&self.id).map_err(Error::invalid)?;
                with_id(state, seen, &self.id)
            }
            Some(exact) => with_names(state, seen, exact)?,
            None => None,
        };
        stored.map(|(entry, source)| Intention::stored(entry, source)).ok_or(Error::not_found(NOT_FOUND))
    }
}

pub(super) fn check_id(id: &str) -> Result<(), String> {
    // Consul's agents answer 400 only if the text contains "UUID".
    crate::prepared_query::check_uuid(id).map_err(|error| {
        let prefix = if error.contains("UUID") { "" } else { "Invalid UUID: " };
        format!("failed config entry lookup: index error: {prefix}{error}")
    })
}

fn with_names<'a>(state: &'a State, seen: &mut ReadSet, exact: &Connection) -> Result<Option<Stored<'a>>, Error> {
    check_tenant("Namespaces", "SourceNS", &exact.source_ns)?;
    check_tenant("Namespaces", "DestinationNS", &exact.destination_ns)?;
    let names = [("SourceName", &exact.source_name), ("DestinationName", &exact.destination_name)];
    let missing = names.iter().filter(|(_, name)| name.is_empty()).map(|(field, _)| format!("{field} is missing"));
    config_entry::several(&missing.collect::<Vec<_>>()).map_err(Error::failed)?;
    let mut stored = config_entry::look_up(state, seen, KIND, &exact.destination_name).into_iter().flat_map(sources);
    Ok(stored.find(|(_, source)| source.name == exact.source_name && source.peer == exact.source_peer))
}

impl Query for IntentionGet {
    const METHOD: &'static str = "Intention.Get";
    type Answer = Intention;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        state.require_mesh()?;
        if may.allows_everything() || self.find(state, &mut ReadSet::default())?.is_readable(may) {
            return Ok(());
        }
        Err(denied())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Intention>, Error> {
        Ok(found(state, self.find(state, seen)?))
    }

    fn redact(&self, _answer: &mut Intention, _may: &dyn Authorizer) -> bool {
        false
    }
}

/// A refusal that names no service: the caller may know only an id.
pub(super) fn denied() -> Error {
    Denied::quoted("Permission denied".into()).into()
}

/// For each of some services, the intentions that apply to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionMatch {
    r#match: Match,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Match {
    r#type: MatchSide,
    entries: Vec<MatchEntry>,
}

/// The side of an intention that a service is matched against.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MatchSide {
    Source,
    #[default]
    Destination,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MatchEntry {
    pub partition: String,
    pub namespace: String,
    pub name: String,
}

/// The services of one match. Each may return all intentions.
const MATCH_ENTRIES_MAX: usize = 1024;

impl IntentionMatch {
    #[must_use]
    pub fn new(side: MatchSide, entries: Vec<MatchEntry>) -> Self {
        IntentionMatch { r#match: Match { r#type: side, entries } }
    }

    pub(super) fn entries(&self) -> &[MatchEntry] {
        &self.r#match.entries
    }

    /// Names the default namespace. Consul 1.7 finds no intention in the empty one.
    #[must_use]
    pub fn with_namespaces(mut self) -> Self {
        self.r#match.entries.iter_mut().for_each(|entry| name_namespace(&mut entry.namespace));
        self
    }

    /// The intentions for connections to one service.
    #[must_use]
    pub fn destination(service: &str) -> Self {
        IntentionMatch::new(MatchSide::Destination, vec![MatchEntry { name: service.into(), ..MatchEntry::default() }])
    }
}

impl Query for IntentionMatch {
    const METHOD: &'static str = "Intention.Match";
    /// One list for each service, in the order of the request.
    type Answer = Vec<Vec<Intention>>;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        state.require_mesh()?;
        if self.r#match.entries.len() > MATCH_ENTRIES_MAX {
            return Err(Error::invalid(format!("cannot match more than {MATCH_ENTRIES_MAX} names at once")));
        }
        for entry in &self.r#match.entries {
            check_tenant("Namespaces", "match entry namespace", &entry.namespace)?;
            check_tenant("Partitions", "match entry partition", &entry.partition)?;
            may.require(Need::read(Resource::Intention(&entry.name)))?;
            // Lookups ignore case, so the stored spelling needs permission, too.
            if let (MatchSide::Destination, Some(stored)) =
                (self.r#match.r#type, state.config_entry.get(KIND, &entry.name))
            {
                may.require(Need::read(Resource::Intention(stored.name())))?;
            }
        }
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let matches = self.r#match.entries.iter().map(|MatchEntry { name, .. }| match self.r#match.r#type {
            MatchSide::Destination => by_precedence(to_destination(state, seen, name)),
            MatchSide::Source => by_precedence(
                all(state, seen).filter(|(_, source)| source.peer.is_empty() && covers(&source.name, name)),
            ),
        });
        Ok(found(state, matches.collect()))
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}

/// Whether a connection would be allowed. An intention with HTTP permissions counts as a denial.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionCheck {
    pub check: Connection,
}

/// The answer to a check. Consul's servers send only `allowed`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Decision {
    pub allowed: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The intention that decided, unless the default did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub intention: Option<Intention>,
}

impl Query for IntentionCheck {
    const METHOD: &'static str = "Intention.Check";
    type Answer = Decision;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        state.require_mesh()?;
        Ok(may.require(Need::read(Resource::Service(&self.check.destination_name)))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Decision>, Error> {
        let (check, default) = (&self.check, state.limits.default_intention);
        check_tenant("Namespaces", "source namespace", &check.source_ns)?;
        check_tenant("Namespaces", "destination namespace", &check.destination_ns)?;
        check_tenant("Partitions", "source partition", &check.source_partition)?;
        check_tenant("Partitions", "destination partition", &check.destination_partition)?;
        if check.source_type != "consul" {
            return Err(Error::failed(format!("unsupported SourceType: {}", go::quote(&check.source_type))));
        }
        let stored = deciding(state, seen, &check.source_name, &check.destination_name);
        Ok(found(state, Decision::new(stored.map(|(entry, source)| Intention::stored(entry, source)), default)))
    }

    /// The explanation needs permission to read the destination's intentions.
    fn redact(&self, answer: &mut Decision, may: &dyn Authorizer) -> bool {
        let is_readable = may.allows(Need::read(Resource::Intention(&self.check.destination_name)))
            && answer.intention.as_ref().is_none_or(|intention| intention.is_readable(may));
        if !is_readable {
            *answer = Decision { allowed: answer.allowed, ..Decision::default() };
        }
        !is_readable
    }
}

impl Decision {
    /// The decision of the first matching intention, or of the default if there is none.
    #[must_use]
    pub fn new(intention: Option<Intention>, default: super::DefaultIntention) -> Self {
        let (allowed, reason) = match &intention {
            Some(intention) => (intention.allows_connections(), intention.reason()),
            None => (default.allows, default.reason().to_owned()),
        };
        Decision { allowed, reason, intention }
    }
}
