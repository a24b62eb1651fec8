//! Catalog queries.

use std::collections::BTreeSet;
use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use go::Case as _;
use serde::{Deserialize, Serialize};

use super::node::{Node, StringMap, fold, meta_matches};
use super::row::{NodeServiceList, NodeServices, ServiceNode};
use super::service::NodeService;
use super::table::{Instance, Prefixed};
use super::{gateway, index};
use crate::config_entry;
use crate::coordinate::{self, Source};
use crate::health::HealthFilter;
use crate::peering::imports;
use crate::{Error, Found, Index, Query, ReadSet, State, Topic};

/// The fields of `structs.DCSpecificRequest`, without the common read options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodesQuery {
    /// Pairs that the metadata of a node must all have.
    pub node_meta_filters: StringMap,
    /// Sorts the response by distance from here.
    pub source: Source,
    pub peer_name: String,
}

/// The fields of `structs.NodeSpecificRequest`, without the common read options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeQuery {
    pub node: String,
    pub peer_name: String,
    /// Merges central defaults into proxies and gateways.
    pub merge_central_config: bool,
}

/// The fields of `structs.ServiceSpecificRequest`, without the common read options. This is the most frequent request
/// of agents, so its empty fields are not sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceQuery {
    #[serde(skip_serializing_if = "is_default")]
    pub peer_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub node_meta_filters: StringMap,
    pub service_name: String,
    /// The single tag of agents before 1.3; wins over `service_tags` when set.
    #[serde(skip_serializing_if = "is_default")]
    pub service_tag: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_tags: Vec<String>,
    /// If set, finds instances by address instead of by name.
    #[serde(skip_serializing_if = "is_default")]
    pub service_address: String,
    /// Whether to filter by tags.
    #[serde(skip_serializing_if = "is_default")]
    pub tag_filter: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub health_filter_type: HealthFilter,
    #[serde(skip_serializing_if = "is_default")]
    pub source: Source,
    /// Finds the proxies, native instances and gateways through which the mesh reaches the service.
    #[serde(skip_serializing_if = "is_default")]
    pub connect: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ingress: bool,
    /// Merges central defaults into proxies and gateways.
    #[serde(skip_serializing_if = "is_default")]
    pub merge_central_config: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl ServiceQuery {
    /// Whether the instance has every tag asked for, ignoring case.
    #[must_use]
    pub fn wants_tags_of(&self, service: &NodeService) -> bool {
        let has = |wanted: &str| {
            let wanted = wanted.caseless();
            service.tags.iter().any(|tag| tag.caseless() == wanted)
        };
        if !self.tag_filter || self.connect {
            true
        } else if self.service_tag.is_empty() {
            self.service_tags.iter().all(|tag| has(tag))
        } else {
            has(&self.service_tag)
        }
    }

    /// The instances that match the name, before any filter, and the index at which they last changed. Notes them as
    /// seen.
    pub(crate) fn instances<'a>(
        &self,
        state: &'a State,
        seen: &mut ReadSet,
        with_checks: bool,
    ) -> (Index, Vec<&'a Arc<Instance>>) {
        let name = fold(&self.service_name);
        if self.connect {
            seen.note(Topic::Connect(name.clone()));
            let in_mesh = state.catalog.mesh_instances_of(&name);
            // Services outside the mesh are reached through terminating gateways.
            let (at, at_edge) = gateway::before(state, seen, &self.service_name, gateway::TERMINATING);
            // Consul has no index for the mesh, so its watchers miss some of these changes.
            (at.max(index::reported_for_mesh(&state.indexes, &name)), in_mesh.chain(at_edge).collect())
        } else {
            seen.note(Topic::Service(name.clone()));
            let instances: Vec<_> = state.catalog.instances_of(&name).collect();
            (index::reported_for_service(&state.indexes, &name, !instances.is_empty(), with_checks), instances)
        }
    }
}

/// Every node.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CatalogListNodes(pub NodesQuery);

impl Query for CatalogListNodes {
    const METHOD: &'static str = "Catalog.ListNodes";
    type Answer = Vec<Arc<Node>>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        if let Some(found) = imports::run(state, &self.0.peer_name, seen, |state, seen| self.run(state, seen)) {
            return found;
        }
        seen.note(Topic::Nodes);
        let mut nodes: Vec<_> = state
            .catalog
            .nodes()
            .filter(|(_, node)| meta_matches(node.meta.as_ref(), &self.0.node_meta_filters))
            .map(|(_, node)| Arc::clone(node))
            .collect();
        coordinate::sort_by_distance(state, seen, &self.0.source, &mut nodes, |node| &node.node);
        Ok(Found::new(self.drifting_index(state), nodes))
    }

    fn drifting_index(&self, state: &State) -> Index {
        state.index_in(&self.0.peer_name, |state| state.indexes.get(index::NODES))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let may = &imports::rights(&self.0.peer_name, may);
        keep(answer, |node| may.allows(Need::read(Resource::Node(&node.node))))
    }
}

/// The names of all services.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CatalogServiceList(pub NodesQuery);

impl Query for CatalogServiceList {
    const METHOD: &'static str = "Catalog.ServiceList";
    type Answer = BTreeSet<String>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        if let Some(found) = imports::run(state, &self.0.peer_name, seen, |state, seen| self.run(state, seen)) {
            return found;
        }
        seen.note(Topic::Services);
        let names = state.catalog.instances().map(|instance| instance.service.service.clone()).collect();
        Ok(Found::new(state.indexes.get(index::SERVICES), names))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let may = &imports::rights(&self.0.peer_name, may);
        let before = answer.len();
        answer.retain(|name| may.allows(Need::read(Resource::Service(name))));
        answer.len() != before
    }
}

/// The instances of a service with their nodes.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CatalogServiceNodes(pub ServiceQuery);

impl Query for CatalogServiceNodes {
    const METHOD: &'static str = "Catalog.ServiceNodes";
    type Answer = Vec<ServiceNode>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        if let Some(found) = imports::run(state, &self.0.peer_name, seen, |state, seen| self.run(state, seen)) {
            return found;
        }
        let query = &self.0;
        if query.service_name.is_empty() && query.service_address.is_empty() {
            return Err(Error::failed("Must provide service name"));
        }
        let (mut at, mut rows) = if query.service_address.is_empty() || query.connect {
            let (at, instances) = query.instances(state, seen, false);
            // Compat: a list of proxies has at least the index of their service.
            let own = || {
                index::reported_for_service(&state.indexes, &fold(&query.service_name), !instances.is_empty(), false)
            };
            (if query.connect { at.max(own()) } else { at }, join(state, instances))
        } else {
            (state.indexes.max(&[index::SERVICES, index::NODES]), at_address(state, seen, query))
        };
        if query.merge_central_config {
            at = at.max(merge_rows(state, seen, &mut rows));
        }
        rows.retain(|row| {
            query.wants_tags_of(row.service()) && meta_matches(row.node().meta.as_ref(), &query.node_meta_filters)
        });
        coordinate::sort_by_distance(state, seen, &query.source, &mut rows, ServiceNode::node_name);
        Ok(Found::new(at, rows))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let may = &imports::rights(&self.0.peer_name, may);
        // Compat: without permission to read the service, the response is empty, but does not say that rows were left
        // out.
        if self.0.connect && !may.allows(Need::read(Resource::Service(&self.0.service_name))) {
            answer.clear();
            return false;
        }
        keep(answer, |row| may_read_row(row, may))
    }
}

/// Adds central defaults to proxies and gateways. Returns the highest index of the defaults.
fn merge_rows(state: &State, seen: &mut ReadSet, rows: &mut [ServiceNode]) -> Index {
    let mut highest = Index::default();
    for row in rows {
        if let Some((service, index)) = config_entry::merged(state, seen, row.service()) {
            // Compat: such a row has only the name of its node.
            let node = Node { node: row.node_name().to_owned(), ..Node::default() };
            *row = row.with(Arc::new(node), service);
            highest = highest.max(index);
        }
    }
    highest
}

fn at_address(state: &State, seen: &mut ReadSet, query: &ServiceQuery) -> Vec<ServiceNode> {
    seen.note(Topic::Services);
    seen.note(Topic::Nodes);
    let wanted = &query.service_address;
    join(
        state,
        state.catalog.instances().filter(|instance| {
            let service = &instance.service;
            service.address == *wanted
                || service.tagged_addresses.iter().flatten().any(|(_, address)| address.address == *wanted)
        }),
    )
}

/// One node with its services.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CatalogNodeServices(pub NodeQuery);

impl Query for CatalogNodeServices {
    const METHOD: &'static str = "Catalog.NodeServices";
    type Answer = Option<NodeServices>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        if let Some(found) = imports::run(state, &self.0.peer_name, seen, |state, seen| self.run(state, seen)) {
            return found;
        }
        let (at, found) = node_with_services(state, seen, &self.0)?;
        let answer = found.map(|(node, instances)| NodeServices {
            node: Arc::clone(node),
            services: instances.iter().map(|one| (one.service.id.clone(), Arc::clone(&one.service))).collect(),
        });
        Ok(Found::new(at, answer))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let may = &imports::rights(&self.0.peer_name, may);
        let Some(found) = answer else { return false };
        if !may.allows(Need::read(Resource::Node(&found.node.node))) {
            *answer = None;
            return true;
        }
        let before = found.services.len();
        found.services.retain(|_, service| may_read_service(&service.service, may));
        found.services.len() != before
    }
}

/// One node with its services as a list.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CatalogNodeServiceList(pub NodeQuery);

impl Query for CatalogNodeServiceList {
    const METHOD: &'static str = "Catalog.NodeServiceList";
    type Answer = NodeServiceList;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        if let Some(found) = imports::run(state, &self.0.peer_name, seen, |state, seen| self.run(state, seen)) {
            return found;
        }
        let (mut at, found) = node_with_services(state, seen, &self.0)?;
        let mut answer = found.map(|(node, instances)| NodeServiceList {
            node: Some(Arc::clone(node)),
            services: instances.iter().map(|instance| Arc::clone(&instance.service)).collect(),
        });
        if self.0.merge_central_config {
            for service in answer.iter_mut().flat_map(|answer| &mut answer.services) {
                if let Some((merged, index)) = config_entry::merged(state, seen, service) {
                    *service = merged;
                    at = at.max(index);
                }
            }
        }
        Ok(Found::new(at, answer.unwrap_or_default()))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let may = &imports::rights(&self.0.peer_name, may);
        let Some(node) = &answer.node else { return false };
        if !may.allows(Need::read(Resource::Node(&node.node))) {
            *answer = NodeServiceList::default();
            return true;
        }
        keep(&mut answer.services, |service| may_read_service(&service.service, may))
    }
}

type NodeWithInstances<'a> = (&'a Arc<Node>, Vec<&'a Arc<Instance>>);

/// The minimum length of a node id prefix.
const MIN_ID_PREFIX_BYTES: usize = 2;
/// Length of a UUID as text.
const MAX_ID_PREFIX_BYTES: usize = 36;

/// Looks up a node by name, falling back to an id prefix.
fn node_with_services<'a>(
    state: &'a State,
    seen: &mut ReadSet,
    query: &NodeQuery,
) -> Result<(Index, Option<NodeWithInstances<'a>>), Error> {
    if query.node.is_empty() {
        return Err(Error::failed("Must provide node"));
    }
    seen.note(Topic::Node(fold(&query.node)));
    let removal = state.indexes.get(index::NODE_EXTINCTION);
    let (node, least) = match state.catalog.node(&query.node) {
        Some(node) => (node, Index::default()),
        None if query.node.len() < MIN_ID_PREFIX_BYTES => return Ok((removal, None)),
        None => {
            // Any node may match later.
            seen.note(Topic::Nodes);
            let digits = id_prefix(&query.node);
            match digits.as_deref().map_or(Prefixed::Nobody, |digits| state.catalog.node_by_id_prefix(digits)) {
                // It may match only because another node was removed.
                Prefixed::One(node) => (node, removal),
                Prefixed::Nobody => return Ok((removal, None)),
                Prefixed::Several => return Ok((state.indexes.get(index::NODES), None)),
            }
        }
    };
    let key = fold(&node.node);
    let instances = state.catalog.instances_on(&key).collect();
    let at = state.indexes.get(&index::of_node(&key)).max(least);
    seen.note(Topic::Node(key));
    Ok((at, Some((node, instances))))
}

/// The hex digits of a UUID prefix.
///
/// Compat: whole bytes only. The text is first cut to an even length and must then, without dashes, have an
/// even number of digits.
fn id_prefix(text: &str) -> Option<String> {
    let text = text.get(..text.len() - text.len() % 2)?;
    if text.len() > MAX_ID_PREFIX_BYTES || text.matches('-').count() > 4 {
        return None;
    }
    let digits = text.replace('-', "").to_ascii_lowercase();
    (digits.len() % 2 == 0 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(digits)
}

/// Instances with their nodes.
pub(crate) fn join<'a>(state: &State, instances: impl IntoIterator<Item = &'a Arc<Instance>>) -> Vec<ServiceNode> {
    let mut rows = Vec::new();
    // Lists of all instances are in the order of their nodes, so most lookups can be skipped.
    let (mut name, mut node) = (None, None);
    for instance in instances {
        if name.replace(&instance.node_key) != Some(&instance.node_key) {
            node = state.catalog.node(&instance.node_key);
        }
        if let Some(node) = node {
            rows.push(ServiceNode::new(Arc::clone(node), Arc::clone(instance)));
        }
    }
    rows
}

fn may_read_row(row: &ServiceNode, may: &dyn Authorizer) -> bool {
    may_read(row.node_name(), &row.service().service, may)
}

/// Whether a row about a service on a node may be shown.
pub(crate) fn may_read(node: &str, service: &str, may: &dyn Authorizer) -> bool {
    may.allows(Need::read(Resource::Node(node))) && may_read_service(service, may)
}

pub(super) fn may_read_service(service: &str, may: &dyn Authorizer) -> bool {
    service.is_empty() || may.allows(Need::read(Resource::Service(service)))
}

fn keep<T>(rows: &mut Vec<T>, mut wanted: impl FnMut(&T) -> bool) -> bool {
    let before = rows.len();
    rows.retain(|row| wanted(row));
    rows.len() != before
}
