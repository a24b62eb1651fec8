//! Intentions: which service may connect to which (`/v1/connect/intentions`).
//!
//! They are stored as `service-intentions` config entries, one for each destination. This module shows each source of
//! such an entry as an intention, decides connections, and changes single sources.
//!
//! Invariants: lists are sorted by precedence, so the first intention that matches a connection decides it.

mod filter;
mod legacy;
mod name;
mod older_peers;
mod query;
mod request;
#[cfg(test)]
mod tests;
mod topology;
mod upstreams;
mod write;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use acl::{Authorizer, Need, Resource};
use go::Case as _;
use serde::{Deserialize, Deserializer, Serialize};
use wire::time::GoTime;

pub use self::filter::intention_shape;
pub use self::legacy::LegacyChange;
pub(crate) use self::legacy::LegacyTable;
pub use self::name::{ServiceName, intention_for};
pub use self::older_peers::{Dialect, as_entries};
pub use self::query::{
    Connection, Decision, IntentionCheck, IntentionGet, IntentionList, IntentionMatch, MatchEntry, MatchSide, NOT_FOUND,
};
pub use self::request::IntentionApply;
pub use self::topology::{DecisionSummary, GatewayIntentions, ROUTING_CONFIG, ServiceTopology, Topology};
pub use self::upstreams::{IntentionDestinations, IntentionUpstreams};
pub use self::write::{IntentionRequest, Op};
pub(crate) use self::write::{apply, restore_legacy};
use crate::acl::hash::Content;
use crate::config_entry::service_intentions::{JwtRequirement, Permission, Source};
use crate::config_entry::{self, Body, Entry, ServiceIntentions, unset};
use crate::octets::Octets;
use crate::{Error, Index, ReadSet, State, Topic};

/// The name that matches every service.
pub const WILDCARD: &str = "*";
const KIND: &str = "service-intentions";
/// The only namespace, and the only partition.
const DEFAULT: &str = "default";

/// `structs.Intention`. Only intentions created through the API with IDs have an id, times and a hash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Intention {
    #[serde(skip_serializing_if = "GoTime::is_zero", deserialize_with = "time_or_zero")]
    pub created_at: GoTime,
    #[serde(skip_serializing_if = "GoTime::is_zero", deserialize_with = "time_or_zero")]
    pub updated_at: GoTime,
    #[serde(rename = "ID", skip_serializing_if = "unset")]
    pub id: String,
    #[serde(skip_serializing_if = "unset")]
    pub description: String,
    #[serde(rename = "SourceNS")]
    pub source_ns: String,
    pub source_name: String,
    #[serde(rename = "DestinationNS")]
    pub destination_ns: String,
    pub destination_name: String,
    #[serde(skip_serializing_if = "unset")]
    pub source_partition: String,
    #[serde(skip_serializing_if = "unset")]
    pub destination_partition: String,
    #[serde(skip_serializing_if = "unset")]
    pub source_peer: String,
    #[serde(skip_serializing_if = "unset")]
    pub source_sameness_group: String,
    pub source_type: String,
    /// `allow` or `deny`; empty if there are permissions.
    #[serde(skip_serializing_if = "unset")]
    pub action: String,
    /// Rules for HTTP requests. The first match wins; without one the default policy applies.
    #[serde(skip_serializing_if = "unset")]
    pub permissions: Vec<Permission>,
    #[serde(rename = "JWT", skip_serializing_if = "unset")]
    pub jwt: Option<JwtRequirement>,
    /// Compat: old clients send these two. They have no effect.
    #[serde(skip_serializing)]
    pub default_addr: String,
    #[serde(skip_serializing)]
    pub default_port: i64,
    #[serde(skip_serializing_if = "unset")]
    pub meta: BTreeMap<String, String>,
    pub precedence: i64,
    #[serde(skip_serializing_if = "unset")]
    pub hash: Octets,
    pub create_index: Index,
    pub modify_index: Index,
}

/// Compat: servers set the times themselves, so a request may have any text in these fields.
fn time_or_zero<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GoTime, D::Error> {
    if !deserializer.is_human_readable() {
        return GoTime::deserialize(deserializer);
    }
    Ok(Option::<String>::deserialize(deserializer)?.and_then(|text| GoTime::parse(&text).ok()).unwrap_or_default())
}

impl Intention {
    /// Whether it applies to connections from this service of the local cluster.
    #[must_use]
    pub fn matches_source(&self, service: &str) -> bool {
        self.source_peer.is_empty() && covers(&self.source_name, service)
    }

    /// Whether it allows connections whatever is sent over them.
    #[must_use]
    pub fn allows_connections(&self) -> bool {
        self.action == "allow"
    }

    /// The explanation of a decision that this intention made.
    #[must_use]
    pub fn reason(&self) -> String {
        format!("Matched {} intention: {self}", if self.permissions.is_empty() { "L4" } else { "L7" })
    }

    /// Permission for either side is enough.
    fn is_readable(&self, may: &dyn Authorizer) -> bool {
        let allows = |service| may.allows(Need::read(Resource::Intention(service)));
        allows(&self.destination_name) || (self.source_peer.is_empty() && allows(&self.source_name))
    }

    fn stored(entry: &Entry, source: &Source) -> Self {
        let mut intention = Intention {
            created_at: source.legacy_create_time.unwrap_or_default(),
            updated_at: source.legacy_update_time.unwrap_or_default(),
            id: source.legacy_id.clone(),
            description: source.description.clone(),
            source_ns: DEFAULT.into(),
            source_name: source.name.clone(),
            destination_ns: DEFAULT.into(),
            destination_name: entry.name().into(),
            source_peer: source.peer.clone(),
            source_type: source.r#type.clone(),
            action: source.action.clone(),
            permissions: source.permissions.clone(),
            jwt: body(entry).and_then(|body| body.jwt.clone()),
            meta: entry.meta.clone().unwrap_or_default(),
            precedence: source.precedence,
            create_index: entry.create_index,
            modify_index: entry.modify_index,
            ..Intention::default()
        };
        if !intention.id.is_empty() {
            intention.meta.clone_from(&source.legacy_meta);
            intention.hash = intention.content_hash();
        }
        intention
    }

    fn content_hash(&self) -> Octets {
        let mut content = Content::default();
        content.add(&self.id).add(&self.description).add(&self.source_ns).add(&self.source_name);
        content.add(&self.destination_ns).add(&self.destination_name).add(&self.source_type).add(&self.action);
        content.add_number(self.precedence);
        for (key, value) in &self.meta {
            content.add(key).add(value);
        }
        content.hash()
    }

    /// The form in which it is stored.
    fn into_source(self) -> Source {
        let has_id = !self.id.is_empty();
        Source {
            name: self.source_name,
            action: self.action,
            permissions: self.permissions,
            precedence: 0,
            legacy_id: self.id,
            r#type: self.source_type,
            description: self.description,
            legacy_meta: if has_id { self.meta } else { BTreeMap::new() },
            legacy_create_time: has_id.then_some(self.created_at),
            legacy_update_time: has_id.then_some(self.updated_at),
            peer: self.source_peer,
            sameness_group: self.source_sameness_group,
        }
    }
}

impl fmt::Display for Intention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} => {}/{} (", self.source_ns, self.source_name, self.destination_ns, self.destination_name)?;
        if !self.id.is_empty() {
            write!(f, "ID: {}, ", self.id)?;
        }
        match self.permissions.len() {
            0 => write!(f, "Precedence: {}, Action: {})", self.precedence, self.action.upper_case()),
            count => write!(f, "Precedence: {}, Permissions: {count})", self.precedence),
        }
    }
}

/// What decides a connection that no intention matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultIntention {
    pub allows: bool,
    /// It comes from `default_intention_policy`, not from the default policy of ACLs.
    pub is_explicit: bool,
}

impl DefaultIntention {
    /// The default without any configuration.
    pub const ALLOW: Self = DefaultIntention { allows: true, is_explicit: false };

    /// The explanation of a decision that no intention made.
    #[must_use]
    pub fn reason(self) -> &'static str {
        if self.is_explicit { "Default intention policy" } else { "Default behavior configured by ACLs" }
    }
}

/// Whether this names the only namespace or partition that exists.
#[must_use]
pub fn is_default_tenant(name: &str) -> bool {
    name.is_empty() || name.eq_ignore_ascii_case(DEFAULT)
}

/// `feature` is `Namespaces` or `Partitions`.
fn check_tenant(feature: &str, field: &str, name: &str) -> Result<(), Error> {
    if is_default_tenant(name) {
        return Ok(());
    }
    Err(Error::failed(format!("Invalid {field} {}: {feature} is a Consul Enterprise feature", go::quote(name))))
}

fn covers(pattern: &str, service: &str) -> bool {
    pattern == WILDCARD || pattern == service
}

fn body(entry: &Entry) -> Option<&ServiceIntentions> {
    if let Body::ServiceIntentions(body) = &entry.body { Some(body) } else { None }
}

/// An intention as it is stored.
type Stored<'a> = (&'a Entry, &'a Source);

fn sources(entry: &Entry) -> impl Iterator<Item = Stored<'_>> {
    body(entry).into_iter().flat_map(|body| body.sources.iter().flatten()).map(move |source| (entry, source))
}

fn all<'a>(state: &'a State, seen: &mut ReadSet) -> impl Iterator<Item = Stored<'a>> + use<'a> {
    seen.note(Topic::ConfigKind(KIND));
    state.config_entry.of_kind(KIND).flat_map(|entry| sources(entry))
}

/// The intentions that apply to a destination, highest precedence first.
fn to_destination<'a>(state: &'a State, seen: &mut ReadSet, name: &str) -> impl Iterator<Item = Stored<'a>> + use<'a> {
    let own = config_entry::look_up(state, seen, KIND, name).filter(|_| name != WILDCARD);
    own.into_iter().chain(config_entry::look_up(state, seen, KIND, WILDCARD)).flat_map(sources)
}

/// The intention that decides a connection between two services of the local cluster.
fn deciding<'a>(state: &'a State, seen: &mut ReadSet, from: &str, to: &str) -> Option<Stored<'a>> {
    to_destination(state, seen, to).find(|(_, source)| source.peer.is_empty() && covers(&source.name, from))
}

fn with_id<'a>(state: &'a State, seen: &mut ReadSet, id: &str) -> Option<Stored<'a>> {
    all(state, seen).find(|(_, source)| !id.is_empty() && source.legacy_id == id)
}

fn by_precedence<'a>(found: impl Iterator<Item = Stored<'a>>) -> Vec<Intention> {
    let mut found: Vec<Stored<'a>> = found.collect();
    found.sort_by_key(|&(entry, source)| (Reverse(source.precedence), &source.peer, &source.name, entry.name()));
    found.into_iter().map(|(entry, source)| Intention::stored(entry, source)).collect()
}
