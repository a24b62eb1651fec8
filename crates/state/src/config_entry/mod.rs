//! Config entries: central settings for services, proxies, gateways and the mesh (`/v1/config`).
//!
//! Invariants:
//! - A stored entry was normalized and validated by the rules of its kind.
//! - Only kinds with known rules are accepted. Entries of other kinds in an archive are kept unchanged, and never
//!   shown.
//! - No two entries of a kind have names that differ only in case.
//!
//! Not here: the effects of entries. Each kind has its own file, with its type, permissions, normalization and
//! validation.

pub mod api_gateway;
mod batch;
mod body;
mod central;
mod envoy;
pub mod envoy_rules;
mod exported_services;
mod file_system_certificate;
mod filter;
pub mod gateway;
mod graph;
mod inline_certificate;
pub mod jwt_provider;
pub mod mesh;
mod newer_fields;
pub mod proxy_defaults;
mod query;
mod sameness_group;
pub mod service_defaults;
pub mod service_intentions;
pub mod service_resolver;
pub mod service_router;
pub mod service_splitter;
mod sizes;
mod wrapped;

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Denied, Need, Resource};
use go::Case as _;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::batch::ConfigEntryBatch;
pub use self::body::{Body, KINDS, unknown_kind};
pub(crate) use self::central::merged;
pub use self::central::{ConfigEntryResolveServiceConfig, ServiceConfig, UpstreamName, is_completed};
pub use self::envoy::EnvoyExtension;
pub(crate) use self::envoy::code;
pub(crate) use self::exported_services::typical_services;
pub use self::exported_services::{ConfigEntryResolvedExports, Consumer, ExportedService, ExportedServices};
pub use self::file_system_certificate::FileSystemCertificate;
pub use self::filter::{Selectable, service_defaults_shape};
pub use self::gateway::{IngressGateway, LinkedService, Listener, TerminatingGateway};
use self::graph::Proposed;
pub use self::inline_certificate::InlineCertificate;
pub use self::jwt_provider::JwtProvider;
pub use self::mesh::Mesh;
pub use self::proxy_defaults::ProxyDefaults;
pub use self::query::{ConfigEntryGet, ConfigEntryList, ConfigEntryListAll};
pub use self::sameness_group::SamenessGroup;
pub use self::service_defaults::ServiceDefaults;
pub use self::service_intentions::ServiceIntentions;
pub use self::service_resolver::ServiceResolver;
pub use self::service_router::ServiceRouter;
pub use self::service_splitter::ServiceSplitter;
use crate::catalog::{Records, faults_text};
use crate::discovery_chain::{Entries as _, Watched};
use crate::{Apply, Error, Folded, Index, Indexes, Outcome, ReadSet, Rule, State, Topic, virtual_ip};

/// Index of all entries.
pub(crate) const INDEX: &str = "config-entries";
/// Index of the services behind gateways.
pub(crate) const GATEWAY_SERVICES: &str = "gateway-services";

/// Free-form metadata of an entry. `None` is Go's nil.
pub type Meta = Option<BTreeMap<String, String>>;

/// One entry: the fields of its kind, and those that all kinds have.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Entry {
    kind: &'static str,
    #[serde(flatten)]
    pub body: Body,
    #[serde(skip_serializing_if = "no_meta")]
    pub meta: Meta,
    /// Changes when the entry's content changes. The value has no other meaning.
    pub hash: u64,
    pub create_index: Index,
    pub modify_index: Index,
}

#[allow(clippy::ref_option, reason = "serde passes the field by reference")]
fn no_meta(meta: &Meta) -> bool {
    meta.as_ref().is_none_or(BTreeMap::is_empty)
}

/// The common fields of all entries, as stored.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Common {
    meta: Meta,
    hash: u64,
    create_index: Index,
    modify_index: Index,
}

/// The common fields that users may write.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CommonInput {
    meta: Meta,
    /// Accepted but recomputed.
    #[serde(rename = "Hash")]
    _hash: u64,
}

/// The type-specific rules for entries of one kind.
pub(crate) trait Rules {
    fn name(&self) -> &str;
    /// Permissions for reading: one of these is enough; none is needed if this is empty.
    fn read_needs(&self) -> Vec<Need<'_>>;
    /// Permissions for writing: all of these are needed.
    fn write_needs(&self) -> Vec<Need<'_>>;
    /// The other services that the entry refers to.
    fn related(&self) -> Vec<&str> {
        Vec::new()
    }
    /// Converts the entry to the form that is stored.
    fn normalize(&mut self) -> Result<(), String>;
    /// Checks that the entry is valid by itself.
    fn validate(&self, meta: &Meta) -> Result<(), String>;
}

impl Entry {
    /// An entry with this body and no metadata.
    #[must_use]
    pub fn new(body: Body) -> Self {
        let kind = body.kind();
        Entry { kind, body, meta: None, hash: 0, create_index: Index(0), modify_index: Index(0) }
    }

    /// An entry with only a kind and a name, to identify the one to delete.
    pub fn named(kind: &str, name: &str) -> Result<Self, Error> {
        let unknown = || Error::failed(unknown_kind(kind));
        Body::named(kind, name).map(Entry::new).ok_or_else(unknown)
    }

    /// Decodes user input in HCL or JSON.
    pub fn from_tree(tree: &Value) -> Result<Self, String> {
        let kind = tree.get("Kind").or_else(|| tree.get("kind"));
        let kind = kind.ok_or("Payload does not contain a kind/Kind key at the top level")?;
        let kind = kind.as_str().ok_or("Kind value in payload is not a string")?;
        let (body, CommonInput { meta, .. }, unused) = Body::from_tree(kind, tree)?;
        check_unused(&unused)?;
        Ok(Entry { meta, ..Entry::new(body) })
    }

    /// The entry in the form that is stored, if it is valid by itself.
    pub fn checked(mut self) -> Result<Self, Error> {
        self.normalize()?;
        self.validated()
    }

    pub(crate) fn validated(self) -> Result<Self, Error> {
        self.body.rules().validate(&self.meta).map_err(Error::failed)?;
        Ok(self)
    }

    pub(crate) fn hashed(self) -> Self {
        Entry { hash: self.content_hash(), ..self }
    }

    /// The entry without the fields that servers fill in.
    pub(crate) fn content(&self) -> Entry {
        Entry { hash: 0, create_index: Index(0), modify_index: Index(0), ..self.clone() }.with_status_of(None)
    }

    /// Replaces the status, which users cannot write.
    fn with_status_of(mut self, other: Option<&Entry>) -> Entry {
        if let Some(status) = self.body.status_mut() {
            *status = other.and_then(|other| other.body.clone().status_mut().cloned()).unwrap_or_default();
        }
        self
    }

    fn content_hash(&self) -> u64 {
        fnv(&wire::msgpack::to_vec(&self.content()).unwrap_or_default())
    }

    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.kind
    }

    #[must_use]
    pub fn name(&self) -> &str {
        self.body.rules().name()
    }

    /// Whether `may` allows reading it.
    #[must_use]
    pub fn is_readable(&self, may: &dyn Authorizer) -> bool {
        let needs = self.body.rules().read_needs();
        needs.is_empty() || needs.into_iter().any(|need| may.allows(need))
    }

    fn normalize(&mut self) -> Result<(), Error> {
        self.body.rules_mut().normalize().map_err(Error::failed)?;
        self.hash = self.content_hash();
        Ok(())
    }

    /// Whether both have the same content.
    fn has_same_content(&self, other: &Entry) -> bool {
        self.body == other.body && self.meta == other.meta
    }

    fn key(&self) -> Key {
        key(self.kind, self.name())
    }
}

/// The errors for unknown keys.
fn check_unused(unused: &[String]) -> Result<(), String> {
    let faults: Vec<String> = unused
        .iter()
        .filter(|key| !matches!(key.as_str(), "CreateIndex" | "ModifyIndex" | "kind" | "Kind"))
        .map(|key| {
            let lower = key.lower_case();
            let quoted = go::quote(key);
            if lower.ends_with("namespace") {
                format!("invalid config key {quoted}, namespaces are a consul enterprise feature")
            } else if lower.contains("jwt") {
                format!("invalid config key {quoted}, api-gateway jwt validation is a consul enterprise feature")
            } else if lower.ends_with(".credential") || lower.replace('_', "") == "credentialinjection" {
                format!("{quoted}: credential injection is not supported yet")
            } else {
                format!("invalid config key {quoted}")
            }
        })
        .collect();
    several(&faults)
}

/// Joins several errors into one; `Ok` if there are none.
pub(crate) fn several(faults: &[String]) -> Result<(), String> {
    if faults.is_empty() { Ok(()) } else { Err(faults_text(faults)) }
}

/// Whether this is a protocol with HTTP requests.
#[must_use]
pub fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

/// Whether a value is the default.
pub(crate) fn unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Bounds of [`Meta`].
const META_MAX_PAIRS: usize = 64;
const META_KEY_MAX_BYTES: usize = 128;
pub(crate) const META_VALUE_MAX_BYTES: usize = 512;

pub(crate) fn meta_faults(meta: &Meta) -> Vec<String> {
    let mut faults = Vec::new();
    let pairs = || meta.iter().flatten();
    if pairs().count() > META_MAX_PAIRS {
        faults.push(format!("Meta exceeds maximum element count {META_MAX_PAIRS}"));
    }
    for (key, value) in pairs() {
        let quoted = go::quote(key);
        if key.len() > META_KEY_MAX_BYTES {
            faults.push(format!("Meta key {quoted} exceeds maximum length {META_KEY_MAX_BYTES}"));
        }
        if value.len() > META_VALUE_MAX_BYTES {
            faults.push(format!("Meta value for key {quoted} exceeds maximum length {META_VALUE_MAX_BYTES}"));
        }
    }
    faults
}

fn check_meta(meta: &Meta) -> Result<(), String> {
    several(&meta_faults(meta))
}

/// FNV-1a.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Log message type 22, which has its own encoding.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigEntryRequest {
    pub op: Op,
    pub datacenter: String,
    /// A check-and-set compares this entry's `modify_index`.
    pub entry: Box<Entry>,
}

/// The operation on an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Used in archives, whose records need no operation.
    #[default]
    #[serde(rename = "")]
    None,
    #[serde(rename = "upsert")]
    Upsert,
    #[serde(rename = "upsert-cas")]
    UpsertCas,
    /// How Consul's leader writes a status.
    #[serde(rename = "upsert-with-status-cas")]
    UpsertWithStatusCas,
    #[serde(rename = "delete")]
    Delete,
    #[serde(rename = "delete-cas")]
    DeleteCas,
    /// How our leader writes a status. The entry keeps its `ModifyIndex`, so that a user's check-and-set does not fail
    /// because of it. Clients cannot send it.
    #[serde(rename = "status-cas")]
    StatusCas,
    /// An upsert of an entry that the primary datacenter has stored. It is not normalized again, which would drop the ids
    /// of intentions. Clients cannot send it.
    #[serde(rename = "upsert", skip_deserializing)]
    Replicate,
}

impl Op {
    /// Whether the operation deletes an entry.
    #[must_use]
    pub fn deletes(self) -> bool {
        matches!(self, Op::Delete | Op::DeleteCas)
    }
}

/// The kind and the case-folded name.
type Key = (&'static str, Folded);

fn key(kind: &'static str, name: &str) -> Key {
    (kind, name.into())
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    /// Sorted by kind first, so that each kind is a contiguous range.
    by_key: OrdMap<Key, Arc<Entry>>,
}

impl Table {
    pub(crate) fn get(&self, kind: &'static str, name: &str) -> Option<&Arc<Entry>> {
        self.by_key.get(&key(kind, name))
    }

    /// The entries of one kind, by name.
    pub(crate) fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Arc<Entry>> {
        let range = self.by_key.range((kind, Folded::default())..);
        range.take_while(move |((of, _), _)| *of == kind).map(|(_, entry)| entry)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.by_key.values()
    }

    pub(crate) fn restore(&mut self, entry: Entry, indexes: &mut Indexes) {
        indexes.raise(INDEX, entry.modify_index);
        self.by_key.insert(entry.key(), Arc::new(entry));
    }
}

impl ConfigEntryRequest {
    #[must_use]
    pub fn new(op: Op, entry: Entry) -> Self {
        ConfigEntryRequest { op, datacenter: String::new(), entry: Box::new(entry) }
    }

    pub(crate) fn prepare(&mut self, _state: &State) -> Result<(), Error> {
        // These two write an entry that was validated when a user wrote it.
        if matches!(self.op, Op::Replicate | Op::StatusCas) {
            return Ok(());
        }
        let cas = self.entry.modify_index;
        self.entry.normalize()?;
        self.entry.modify_index = cas;
        if self.op.deletes() {
            return Ok(());
        }
        sizes::check(&self.entry.body).map_err(Error::failed)?;
        self.entry.body.rules().validate(&self.entry.meta).map_err(Error::failed)?;
        envoy_rules::check(&self.entry.body).map_err(Error::failed)
    }

    pub(crate) fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        if self.entry.kind == api_gateway::BOUND {
            return Err(Denied::quoted("Permission denied: only writeable by controller".into()).into());
        }
        let (needs, own) = (self.entry.body.rules().write_needs(), self.entry.name());
        needs.iter().try_for_each(|need| may.require(*need))?;
        // Lookups ignore case, so also require permission for the spellings used by existing services and the stored
        // entry.
        let mut names = state.other_spellings(own);
        names.extend(state.config_entry.by_key.get(&self.entry.key()).map(|stored| stored.name().to_owned()));
        names.remove(own);
        for (name, need) in names.iter().flat_map(|name| needs.iter().map(move |need| (name, need))) {
            let resource = match need.resource {
                Resource::Service(service) if service == own => Resource::Service(name),
                Resource::Intention(service) if service == own => Resource::Intention(name),
                other => other,
            };
            may.require(Need { resource, access: need.access })?;
        }
        Ok(())
    }
}

/// Returns [`Outcome::Decided`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, request: ConfigEntryRequest) -> Outcome {
    let ConfigEntryRequest { op, entry, .. } = request;
    let existing = state.config_entry.by_key.get(&entry.key()).cloned();
    let decided = match op {
        Op::Upsert | Op::UpsertCas | Op::UpsertWithStatusCas | Op::StatusCas => {
            upsert(state, apply, op, existing.as_deref(), *entry)
        }
        Op::Replicate => upsert(state, apply, Op::Upsert, existing.as_deref(), *entry),
        Op::Delete | Op::DeleteCas => delete(state, apply, op, existing.as_deref(), &entry),
        Op::None => Err(Error::failed("invalid config entry operation type: ")),
    };
    decided.map_or_else(Outcome::Failed, Outcome::Decided)
}

impl ConfigEntryRequest {
    /// Whether it writes what is stored already.
    pub(crate) fn is_unchanged(&self, state: &State) -> bool {
        let stored = state.config_entry.by_key.get(&self.entry.key());
        matches!(self.op, Op::Upsert | Op::UpsertCas | Op::Replicate)
            && stored
                .is_some_and(|stored| stored.has_same_content(&Entry::clone(&self.entry).with_status_of(Some(stored))))
    }
}

fn upsert(state: &mut State, apply: &mut Apply, op: Op, existing: Option<&Entry>, entry: Entry) -> Result<bool, Error> {
    let entry =
        if matches!(op, Op::UpsertWithStatusCas | Op::StatusCas) { entry } else { entry.with_status_of(existing) };
    // Compat: writing the same content succeeds, whatever index was expected.
    if existing.is_some_and(|existing| existing.has_same_content(&entry))
        && state.follows(Rule::UnchangedObjectKeepsIndex)
    {
        return Ok(true);
    }
    let found = existing.map(|existing| existing.modify_index).unwrap_or_default();
    if op != Op::Upsert && found != entry.modify_index {
        return Ok(false);
    }
    let create_index = existing.map_or(apply.index, |existing| existing.create_index);
    let modify_index = if op == Op::StatusCas { found } else { apply.index };
    let entry = Entry { create_index, modify_index, ..entry };
    Proposed::new(state, entry.key(), Some(&entry)).check(existing).map_err(Error::failed)?;
    if entry.name().is_empty() {
        return Err(Error::failed("failed inserting config entry: object missing primary index"));
    }
    store(state, apply, existing, entry);
    Ok(true)
}

/// Writes an entry without checking it against the others.
fn store(state: &mut State, apply: &mut Apply, existing: Option<&Entry>, entry: Entry) {
    touched(state, apply, &entry);
    let entry = Arc::new(entry);
    state.config_entry.by_key.insert(entry.key(), Arc::clone(&entry));
    virtual_ip::entry_changed(state, apply, existing, Some(&entry));
}

fn delete(
    state: &mut State,
    apply: &mut Apply,
    op: Op,
    existing: Option<&Entry>,
    asked: &Entry,
) -> Result<bool, Error> {
    // Compat: deleting a missing entry succeeds, also with an expected index.
    let Some(existing) = existing else { return Ok(true) };
    if op == Op::DeleteCas && existing.modify_index != asked.modify_index {
        return Ok(false);
    }
    Proposed::new(state, existing.key(), None).check(Some(existing)).map_err(Error::failed)?;
    remove(state, apply, existing);
    Ok(true)
}

/// Deletes an entry without checking whether others need it.
fn remove(state: &mut State, apply: &mut Apply, existing: &Entry) {
    touched(state, apply, existing);
    state.config_entry.by_key.remove(&existing.key());
    virtual_ip::entry_changed(state, apply, Some(existing), None);
}

/// The entry of this kind and name, noted as seen.
pub(crate) fn look_up<'a>(state: &'a State, seen: &mut ReadSet, kind: &'static str, name: &str) -> Option<&'a Entry> {
    seen.note(Topic::ConfigEntry(kind, name.into()));
    state.config_entry.get(kind, name).map(|entry| &**entry)
}

/// Whether a name is a destination outside the mesh.
pub(crate) fn is_destination(state: &State, seen: &mut ReadSet, name: &str) -> bool {
    let entry = look_up(state, seen, "service-defaults", name);
    matches!(entry.map(|entry| &entry.body), Some(Body::ServiceDefaults(defaults)) if defaults.destination.is_some())
}

/// All names that are destinations outside the mesh.
pub(crate) fn destinations(state: &State, seen: &mut ReadSet) -> Vec<String> {
    seen.note(Topic::ConfigKind("service-defaults"));
    let entries = state.config_entry.of_kind("service-defaults");
    let outside = entries
        .filter(|entry| matches!(&entry.body, Body::ServiceDefaults(defaults) if defaults.destination.is_some()));
    outside.map(|entry| entry.name().to_owned()).collect()
}

/// The protocol of a service, from its own defaults or those of all proxies.
pub(crate) fn protocol(state: &State, seen: &mut ReadSet, service: &str) -> String {
    Watched { state, seen }.protocol(service)
}

impl State {
    /// Whether there is an entry of the same kind and name.
    #[must_use]
    pub fn has_config_entry(&self, entry: &Entry) -> bool {
        self.config_entry.by_key.contains_key(&entry.key())
    }
}

fn touched(state: &mut State, apply: &mut Apply, entry: &Entry) {
    state.indexes.raise(INDEX, apply.index);
    if matches!(entry.body, Body::IngressGateway(_) | Body::TerminatingGateway(_)) {
        state.indexes.raise(GATEWAY_SERVICES, apply.index);
    }
    apply.touch(Topic::ConfigEntries);
    apply.touch(Topic::ConfigKind(entry.kind));
    apply.touch(Topic::ConfigEntry(entry.kind, entry.name().into()));
}
