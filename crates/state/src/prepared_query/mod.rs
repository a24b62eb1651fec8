//! Prepared queries: named, stored lookups of healthy instances (`/v1/query`).
//!
//! Invariants: query names are unique and never equal another query's id; a query bound to a session is deleted with
//! it.
//!
//! Not here: asking other datacenters and shuffling, which need other agents and randomness.

mod failover;
mod remote;
mod template;

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Denied, Need, Resource, Secret};
use go::Case as _;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use wire::duration::GoDuration;

pub use self::remote::PreparedQueryExecuteRemote;
use crate::by_id::{ById, Case};
use crate::catalog::{CheckServiceNode, ServiceQuery as InstanceQuery, fold};
use crate::coordinate::{self, Source};
use crate::health::HealthServiceNodes;
use crate::{Apply, Error, Folded, Found, Index, Indexes, Outcome, Query, ReadSet, Rule, State, Topic};

/// A stored query (`structs.PreparedQuery`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreparedQuery {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The query is deleted when this session ends.
    pub session: String,
    /// A captured token, used for execution instead of the caller's.
    pub token: String,
    pub template: Template,
    pub service: ServiceQuery,
    #[serde(rename = "DNS")]
    pub dns: DnsOptions,
    pub create_index: Index,
    pub modify_index: Index,
}

/// Makes a query match every name that starts with its own (`structs.QueryTemplateOptions`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename = "QueryTemplateOptions", rename_all = "PascalCase")]
pub struct Template {
    /// Empty, or `name_prefix_match`.
    pub r#type: String,
    pub regexp: String,
    pub remove_empty_tags: bool,
}

/// What to look up (`structs.ServiceQuery`). `None` is Go's nil, shown as `null`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceQuery {
    pub service: String,
    pub sameness_group: String,
    pub failover: Failover,
    pub only_passing: bool,
    #[serde(rename = "IgnoreCheckIDs")]
    pub ignore_check_ids: Option<Vec<String>>,
    pub near: String,
    /// `!tag` excludes instances with that tag.
    pub tags: Option<Vec<String>>,
    pub node_meta: Option<BTreeMap<String, String>>,
    pub service_meta: Option<BTreeMap<String, String>>,
    pub connect: bool,
    pub peer: String,
}

/// The targets to try if no local instance is healthy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename = "QueryFailoverOptions", rename_all = "PascalCase")]
pub struct Failover {
    pub nearest_n: i64,
    pub datacenters: Option<Vec<String>>,
    pub targets: Option<Vec<FailoverTarget>>,
}

/// A peer or datacenter to fail over to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename = "QueryFailoverTarget", rename_all = "PascalCase")]
pub struct FailoverTarget {
    pub peer: String,
    pub datacenter: String,
}

/// DNS settings for the query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename = "QueryDNSOptions", rename_all = "PascalCase")]
pub struct DnsOptions {
    #[serde(rename = "TTL")]
    pub ttl: String,
}

/// Log message type 7. The proposer chooses the id of a new query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreparedQueryRequest {
    pub datacenter: String,
    /// `create`, `update` or `delete`.
    pub op: String,
    pub query: PreparedQuery,
}

/// A value of [`PreparedQueryRequest::op`].
pub const CREATE: &str = "create";
/// See [`CREATE`].
pub const UPDATE: &str = "update";
/// See [`CREATE`].
pub const DELETE: &str = "delete";
/// The placeholder for a captured token that the caller may not see.
pub const HIDDEN_TOKEN: &str = acl::secret::HIDDEN;
const NAME_PREFIX_MATCH: &str = "name_prefix_match";

impl PreparedQuery {
    /// Fails if this is a template that cannot be compiled.
    pub fn check_template(&self) -> Result<(), Error> {
        let compiled = if self.is_template() { template::compile(self) } else { Ok(()) };
        compiled.map_err(|error| Error::failed(format!("failed compiling template: {error}")))
    }

    fn is_template(&self) -> bool {
        !self.template.r#type.is_empty()
    }

    /// The name that ACL rules apply to. Unnamed queries are protected only by their unguessable id.
    #[must_use]
    pub fn guarded_name(&self) -> Option<&str> {
        (!self.name.is_empty() || self.is_template()).then_some(self.name.as_str())
    }

    /// Whether an instance is healthy enough and carries the metadata and tags that are asked for.
    #[must_use]
    pub fn selects(&self, instance: &CheckServiceNode) -> bool {
        let asked = &self.service;
        let ignored = |id: &str| asked.ignore_check_ids.iter().flatten().any(|ignored| ignored == id);
        let healthy = instance
            .checks
            .iter()
            .filter(|check| !ignored(&check.check_id))
            .all(|check| check.status != "critical" && (!asked.only_passing || check.status == "passing"));
        let has_tag = |tag: &str| instance.service.tags.iter().any(|own| own.caseless() == tag);
        healthy
            && holds(instance.node.meta.as_ref(), asked.node_meta.as_ref())
            && holds(instance.service.meta.as_ref(), asked.service_meta.as_ref())
            && asked.tags.iter().flatten().all(|tag| {
                let tag = tag.caseless();
                tag.strip_prefix('!').map_or_else(|| has_tag(&tag), |tag| !has_tag(tag))
            })
    }
}

fn holds(meta: Option<&BTreeMap<String, String>>, asked: Option<&BTreeMap<String, String>>) -> bool {
    asked.into_iter().flatten().all(|(key, value)| meta.is_some_and(|meta| meta.get(key) == Some(value)))
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    by_id: ById<PreparedQuery>,
    /// Name → id, as it is stored.
    by_name: OrdMap<Folded, Arc<str>>,
    by_session: OrdMap<Folded, OrdSet<Arc<str>>>,
}

impl Table {
    pub(crate) fn get(&self, id: &str, case: Case) -> Option<&Arc<PreparedQuery>> {
        self.by_id.get(id, case)
    }

    fn named(&self, name: &str) -> Option<&Arc<PreparedQuery>> {
        self.by_name.get(&fold(name)).and_then(|id| self.get(id, Case::Exact))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.by_id.values()
    }

    fn insert(&mut self, query: Arc<PreparedQuery>, case: Case) {
        let id: Arc<str> = query.id.as_str().into();
        self.remove(&id, case);
        // A catch-all template is indexed under the empty name.
        if query.guarded_name().is_some() {
            self.by_name.insert(fold(&query.name), Arc::clone(&id));
        }
        if !query.session.is_empty() {
            self.by_session.entry(fold(&query.session)).or_default().insert(Arc::clone(&id));
        }
        self.by_id.insert(id, query);
    }

    fn remove(&mut self, id: &str, case: Case) -> Option<Arc<PreparedQuery>> {
        let query = Arc::clone(self.get(id, case)?);
        let (id, name, session) = (query.id.as_str(), fold(&query.name), fold(&query.session));
        self.by_id.remove(id);
        if self.by_name.get(&name).is_some_and(|holder| &**holder == id) {
            self.by_name.remove(&name);
        }
        if let Some(ids) = self.by_session.get_mut(&session) {
            ids.remove(id);
            if ids.is_empty() {
                self.by_session.remove(&session);
            }
        }
        Some(query)
    }

    pub(crate) fn restore(&mut self, query: PreparedQuery, indexes: &mut Indexes) {
        indexes.raise("prepared-queries", query.modify_index);
        self.insert(Arc::new(query), Case::Exact);
    }

    /// Looks up a query by name or id, rendering it if it is a template.
    pub(crate) fn resolve(&self, id_or_name: &str) -> Result<Option<PreparedQuery>, Error> {
        if id_or_name.is_empty() {
            return Err(Error::failed("Missing Query ID"));
        }
        if let Some(query) = self.get(id_or_name, Case::Ignored) {
            if query.is_template() {
                return Err(Error::failed("prepared query templates can only be resolved up by name, not by ID"));
            }
            return Ok(Some(PreparedQuery::clone(query)));
        }
        let prefixes = id_or_name.char_indices().map(|(at, _)| at).chain([id_or_name.len()]).rev();
        let template = || {
            prefixes
                .map(|end| &id_or_name[..end])
                .find_map(|prefix| self.named(prefix).filter(|query| query.is_template()))
        };
        match self.named(id_or_name).or_else(template) {
            None => Ok(None),
            Some(query) if query.is_template() => template::render(query, id_or_name).map(Some),
            Some(query) => Ok(Some(PreparedQuery::clone(query))),
        }
    }
}

impl PreparedQueryRequest {
    pub(crate) fn prepare(&mut self, state: &State) -> Result<(), Error> {
        if self.op != CREATE && state.prepared_query.get(&self.query.id, state.id_case()).is_none() {
            check_uuid(&self.query.id).map_err(|reason| {
                Error::failed(format!(
                    "Prepared Query lookup failed: failed prepared query lookup: index error: {reason}"
                ))
            })?;
            return Err(Error::failed(format!("Cannot modify non-existent prepared query: '{}'", self.query.id)));
        }
        match self.op.as_str() {
            CREATE | UPDATE => {
                check(&self.query).map_err(|reason| Error::failed(format!("Invalid prepared query: {reason}")))
            }
            DELETE => Ok(()),
            other => Err(Error::failed(format!("Unknown prepared query operation: {other}"))),
        }
    }

    pub(crate) fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        if let Some(name) = self.query.guarded_name() {
            may.require(Need::write(Resource::PreparedQuery(name)))?;
        }
        // A new query may reuse the id of an existing one, which it would replace.
        if let Some(existing) = state.prepared_query.get(&self.query.id, Case::Ignored)
            && let Some(name) = existing.guarded_name()
        {
            may.require(Need::write(Resource::PreparedQuery(name)))?;
        }
        Ok(())
    }
}

fn check(query: &PreparedQuery) -> Result<(), String> {
    if query.name.is_empty() && !query.is_template() && query.session.is_empty() {
        return Err("Must be bound to a session".to_owned());
    }
    if query.token == HIDDEN_TOKEN {
        return Err(format!(
            "Bad Token '{HIDDEN_TOKEN}', it looks like a query definition with a redacted token was submitted"
        ));
    }
    let service = &query.service;
    if service.service.is_empty() {
        return Err("Must provide a Service name to query".to_owned());
    }
    if !service.sameness_group.is_empty() {
        return Err("sameness-groups are an enterprise-only feature".to_owned());
    }
    let failover = &service.failover;
    if failover.nearest_n < 0 {
        return Err(format!("Bad NearestN '{}', must be >= 0", failover.nearest_n));
    }
    let has_datacenters = failover.datacenters.as_ref().is_some_and(|list| !list.is_empty());
    if (failover.nearest_n != 0 || has_datacenters) && failover.targets.as_ref().is_some_and(|list| !list.is_empty()) {
        return Err("Targets cannot be populated with NearestN or Datacenters".to_owned());
    }
    if !query.dns.ttl.is_empty() {
        let ttl =
            GoDuration::parse(&query.dns.ttl).map_err(|error| format!("Bad DNS TTL '{}': {error}", query.dns.ttl))?;
        if ttl.0 < 0 {
            return Err(format!("DNS TTL '{}', must be >=0", ttl.0));
        }
    }
    if query.is_template() { template::check_size(query) } else { Ok(()) }
}

/// Returns [`Outcome::Done`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, request: PreparedQueryRequest) -> Outcome {
    let result = match request.op.as_str() {
        CREATE | UPDATE => set(state, apply, request.query),
        DELETE => {
            delete(state, apply, &request.query.id);
            Ok(())
        }
        other => Err(Error::failed(format!("Unknown prepared query operation: {other}"))),
    };
    match result {
        Ok(()) => Outcome::Done,
        Err(error) => Outcome::Failed(Error::failed(format!("raft apply failed: {error}"))),
    }
}

fn set(state: &mut State, apply: &mut Apply, mut query: PreparedQuery) -> Result<(), Error> {
    if query.id.is_empty() {
        return Err(Error::failed("Missing Query ID"));
    }
    let case = state.id_case();
    let existing = state.prepared_query.get(&query.id, case);
    query.create_index = existing.map_or(apply.index, |existing| existing.create_index);
    query.modify_index = apply.index;
    if let Some(existing) = existing {
        let same = PreparedQuery { modify_index: existing.modify_index, ..query.clone() };
        if same == **existing && state.follows(Rule::UnchangedObjectKeepsIndex) {
            return Ok(());
        }
    }
    // An ambiguous name would let one query hijack another's callers.
    if let Some(other) = state.prepared_query.named(&query.name)
        && query.guarded_name().is_some()
        && existing.is_none_or(|existing| existing.id != other.id)
    {
        return Err(Error::failed(match query.name.as_str() {
            "" => "a query template with an empty name already exists".to_owned(),
            name => format!("name '{name}' aliases an existing query name"),
        }));
    }
    if state.prepared_query.get(&query.name, case).is_some() {
        return Err(Error::failed(format!("name '{}' aliases an existing query ID", query.name)));
    }
    if !query.session.is_empty() && state.session.get(&query.session, case).is_none() {
        return Err(Error::failed(format!("invalid session {:?}", query.session)));
    }
    query.check_template()?;
    state.prepared_query.insert(Arc::new(query), case);
    touched(state, apply);
    Ok(())
}

fn delete(state: &mut State, apply: &mut Apply, id: &str) {
    if state.prepared_query.remove(id, state.id_case()).is_some() {
        touched(state, apply);
    }
}

fn touched(state: &mut State, apply: &mut Apply) {
    state.indexes.raise("prepared-queries", apply.index);
    apply.touch(Topic::PreparedQueries);
}

/// Deletes the prepared queries bound to a session that has ended.
pub(crate) fn session_gone(state: &mut State, apply: &mut Apply, session: &str) {
    let (table, case) = (&state.prepared_query, state.id_case());
    let is_bound = |id: &&Arc<str>| table.get(id, case).is_some_and(|query| case.equates(&query.session, session));
    let ids: Vec<_> = table.by_session.get(&fold(session)).into_iter().flatten().filter(is_bound).cloned().collect();
    for id in ids {
        delete(state, apply, &id);
    }
}

/// One query by id; an empty list when it does not exist.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreparedQueryGet {
    #[serde(rename = "QueryID")]
    pub query_id: String,
}

impl Query for PreparedQueryGet {
    const METHOD: &'static str = "PreparedQuery.Get";
    type Answer = Vec<PreparedQuery>;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        // Knowing the id of an unnamed query is enough.
        let query = state.prepared_query.get(&self.query_id, Case::Ignored);
        match query.and_then(|query| query.guarded_name()) {
            Some(name) => may_see(name, may),
            None => Ok(()),
        }
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::PreparedQueries);
        check_uuid(&self.query_id)
            .map_err(|reason| Error::failed(format!("failed prepared query lookup: index error: {reason}")))?;
        let query = state.prepared_query.get(&self.query_id, Case::Ignored);
        let Some(query) = query else { return Err(Error::not_found("Query not found")) };
        let index = state.indexes.get("prepared-queries");
        Ok(Found::new(index, vec![PreparedQuery::clone(query)]))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        hide_tokens(answer, may);
        false
    }
}

/// Compat: the error does not name the missing permission.
fn may_see(name: &str, may: &dyn Authorizer) -> Result<(), Error> {
    let may = may.allows(Need::read(Resource::PreparedQuery(name))) || may.allows(Need::write(Resource::Acl));
    if may { Ok(()) } else { Err(Denied::because("").into()) }
}

/// Hides captured tokens unless the caller has management permissions.
fn hide_tokens(queries: &mut [PreparedQuery], may: &dyn Authorizer) {
    if may.allows(Need::write(Resource::Acl)) {
        return;
    }
    for query in queries.iter_mut().filter(|query| !query.token.is_empty()) {
        HIDDEN_TOKEN.clone_into(&mut query.token);
    }
}

/// All queries.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PreparedQueryList {}

impl Query for PreparedQueryList {
    const METHOD: &'static str = "PreparedQuery.List";
    type Answer = Vec<PreparedQuery>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::PreparedQueries);
        let queries = state.prepared_query.iter().map(|query| PreparedQuery::clone(query)).collect();
        Ok(Found::new(state.indexes.get("prepared-queries"), queries))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        redact(answer, may)
    }
}

/// Management sees everything; others see named queries that they may read, without captured tokens.
fn redact(queries: &mut Vec<PreparedQuery>, may: &dyn Authorizer) -> bool {
    if may.allows(Need::write(Resource::Acl)) {
        return false;
    }
    let before = queries.len();
    queries
        .retain(|query| query.guarded_name().is_some_and(|name| may.allows(Need::read(Resource::PreparedQuery(name)))));
    hide_tokens(queries, may);
    queries.len() != before
}

/// The result of a query, before sorting and limits.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Executed {
    /// The query as executed, templates rendered.
    pub query: PreparedQuery,
    pub nodes: Vec<CheckServiceNode>,
    /// The order is significant, so the nodes must not be shuffled.
    pub is_sorted: bool,
    /// The datacenter of the result; empty for the local one.
    pub datacenter: String,
    /// The number of failover targets that were tried.
    pub failovers: i64,
}

/// Executes a query by id or name in this datacenter.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreparedQueryExecute {
    #[serde(rename = "QueryIDOrName")]
    pub query_id_or_name: String,
    /// The maximum number of instances; zero means unlimited.
    pub limit: i64,
    /// Selects mesh-capable instances, overriding the query's setting.
    pub connect: bool,
    /// Sorts by distance from here; wins over the query's own `Near`.
    pub source: Source,
    /// The executing agent, which `_agent` refers to.
    pub agent: Source,
}

impl Query for PreparedQueryExecute {
    const METHOD: &'static str = "PreparedQuery.Execute";
    type Answer = Executed;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        // Executing needs no query permission; the instances are redacted by service and node permissions.
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::PreparedQueries);
        let query = state.prepared_query.resolve(&self.query_id_or_name)?;
        let Some(query) = query else { return Err(Error::not_found("Query not found")) };
        let Found { index, answer: mut nodes, .. } = select(&query, self.connect, state, seen)?;
        let index = index.max(state.indexes.get("prepared-queries"));
        let source = self.source(state, seen, &query);
        coordinate::sort_by_distance(state, seen, &source, &mut nodes, |instance| &instance.node.node);
        put_first(&mut nodes, &source.node);
        let is_sorted = !source.node.is_empty();
        Ok(Found::new(index, Executed { query, nodes, is_sorted, ..Executed::default() }))
    }

    fn captured_token(&self, state: &State) -> Option<Secret> {
        let query = state.prepared_query.resolve(&self.query_id_or_name).ok()??;
        (!query.token.is_empty()).then(|| Secret::new(query.token))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        keep_readable(answer, may)
    }
}

/// The instances that a query selects, in no particular order.
fn select(
    query: &PreparedQuery,
    connect: bool,
    state: &State,
    seen: &mut ReadSet,
) -> Result<Found<Vec<CheckServiceNode>>, Error> {
    if query.service.service.is_empty() {
        // A template may render to an empty service name, which has no instances.
        return Ok(Found::new(Index::default(), Vec::new()));
    }
    let lookup = HealthServiceNodes(InstanceQuery {
        service_name: query.service.service.clone(),
        peer_name: query.service.peer.clone(),
        connect: query.service.connect || connect,
        ..InstanceQuery::default()
    });
    let mut found = lookup.run(state, seen)?;
    found.answer.retain(|instance| query.selects(instance));
    // A captured token lends its right to discover, but not its right to see secrets.
    if !query.token.is_empty() {
        found.answer.iter_mut().flat_map(|row| &mut row.checks).for_each(crate::health::hide_headers);
    }
    Ok(found)
}

fn keep_readable(executed: &mut Executed, may: &dyn Authorizer) -> bool {
    crate::health::redact_instances(&mut executed.nodes, may)
}

/// If the source node is among this many nearest results, it is moved to the front.
const SELF_SEARCH_MAX: usize = 10;

fn put_first(nodes: &mut [CheckServiceNode], node: &str) {
    let own = nodes.iter().take(SELF_SEARCH_MAX).position(|instance| instance.node.node.eq_ignore_ascii_case(node));
    if let Some(at) = own.filter(|_| !node.is_empty()) {
        nodes.swap(0, at);
    }
}

impl PreparedQueryExecute {
    /// The origin for sorting: from the request, or else from the query, with `_agent` and `_ip` resolved.
    fn source(&self, state: &State, seen: &mut ReadSet, query: &PreparedQuery) -> Source {
        let mut source = self.source.clone();
        if source.node.is_empty() {
            source.node.clone_from(&query.service.near);
        }
        if source.node == "_agent" {
            source.node.clone_from(&self.agent.node);
        } else if source.node == "_ip" {
            seen.note(Topic::Nodes);
            let mut nodes = state.catalog.nodes();
            let sender = nodes.find(|(_, node)| !source.ip.is_empty() && node.address == source.ip);
            source.node = sender.map(|(_, node)| node.node.clone()).unwrap_or_default();
        }
        source
    }
}

/// Shows a query as it would be executed for a name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreparedQueryExplain {
    #[serde(rename = "QueryIDOrName")]
    pub query_id_or_name: String,
}

impl Query for PreparedQueryExplain {
    const METHOD: &'static str = "PreparedQuery.Explain";
    type Answer = PreparedQuery;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        let name = state.prepared_query.resolve(&self.query_id_or_name)?;
        if let Some(name) = name.as_ref().and_then(PreparedQuery::guarded_name) {
            may_see(name, may)?;
        }
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::PreparedQueries);
        let query = state.prepared_query.resolve(&self.query_id_or_name)?;
        let Some(query) = query else { return Err(Error::not_found("Query not found")) };
        Ok(Found::new(state.indexes.get("prepared-queries"), query))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        if !answer.token.is_empty() && !may.allows(Need::write(Resource::Acl)) {
            HIDDEN_TOKEN.clone_into(&mut answer.token);
        }
        false
    }
}

/// Validates a UUID, with Consul's error messages.
pub(crate) fn check_uuid(id: &str) -> Result<(), String> {
    if id.len() != 36 {
        return Err("UUID must be 36 characters".to_owned());
    }
    let hyphens = id.bytes().filter(|byte| *byte == b'-').count();
    if hyphens > 4 {
        return Err(format!("UUID should have maximum of 4 \"-\"; got {hyphens}"));
    }
    let digits = id.bytes().filter(|byte| *byte != b'-');
    match digits.clone().find(|byte| !byte.is_ascii_hexdigit()) {
        Some(byte) => Err(format!("encoding/hex: invalid byte: {:?}", char::from(byte))),
        None if digits.count() % 2 == 1 => Err("UUID must be of even length".to_owned()),
        None => Ok(()),
    }
}
