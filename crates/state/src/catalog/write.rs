//! Single changes of nodes and instances, shared by registration, deregistration and transactions.
//!
//! Each change is complete or returns an error; writing what is already stored does nothing. If a transaction fails
//! later, it restores the previous state.

use std::sync::Arc;

use super::index;
use super::node::{Node, StringMap, fold};
use super::service::{NodeService, Weights};
use super::table::Instance;
use crate::{Apply, Error, Folded, Index, Rule, State, Topic, coordinate, health, session, virtual_ip};

/// The check that shows whether gossip sees a node alive.
pub const SERF_HEALTH: &str = "serfHealth";

/// Whether a check-and-set may proceed: an expected index of zero means that nothing must exist.
pub(crate) fn as_expected(existing: Option<Index>, expected: Index) -> bool {
    match existing {
        None => expected.is_zero(),
        Some(index) => !expected.is_zero() && index == expected,
    }
}

/// Creates or replaces a node. If its id is known under another name, the node is renamed: the old name is removed with
/// its services and checks, and the new one keeps the creation index.
pub(crate) fn put_node(state: &mut State, apply: &mut Apply, mut node: Node) -> Result<(), Error> {
    let key = fold(&node.node);
    let mut existing = None;
    if !node.id.is_empty() {
        match state.catalog.node_by_id(&node.id).cloned() {
            Some(known) => {
                if !state.is_same_node(&known.node, &node.node) {
                    refuse_taken_name(state, &node, false).map_err(|error| {
                        let (id, address) = (&node.id, &node.address);
                        Error::failed(format!("Error while renaming Node ID: {id:?} ({address}): {error}"))
                    })?;
                    remove_node(state, apply, &known.node);
                }
                existing = Some(known);
            }
            None => refuse_taken_name(state, &node, true)
                .map_err(|error| Error::failed(format!("Error while renaming Node ID: {:?}: {error}", node.id)))?,
        }
    }
    if let Some(existing) = existing.or_else(|| state.catalog.node(&node.node).cloned()) {
        if is_unchanged_node(state, &existing, &node) {
            return Ok(());
        }
        if existing.id != node.id && !existing.id.is_empty() {
            // Clients may watch the node by its old id, so this counts as the removal of a node.
            state.indexes.raise(index::NODE_EXTINCTION, apply.index);
        }
        node.create_index = existing.create_index;
    } else {
        node.create_index = apply.index;
    }
    node.modify_index = apply.index;
    apply.journal.nodes.extend(state.catalog.node(&key).cloned());
    state.catalog.put_node(Arc::new(node));
    index::raise_nodes(&mut state.indexes, &key, apply.index);
    apply.touch(Topic::Nodes);
    // Responses about services show their nodes.
    index::instances_changed(state, apply, &key);
    apply.touch(Topic::Node(key));
    Ok(())
}

impl State {
    /// Whether replacing one name of a node by the other is no change.
    pub(crate) fn is_same_node(&self, one: &str, other: &str) -> bool {
        one == other || (self.follows(Rule::NodeNamesIgnoreCase) && fold(one) == fold(other))
    }
}

fn is_unchanged_node(state: &State, stored: &Node, node: &Node) -> bool {
    let is_same = if state.follows(Rule::NodeLocalityIsCompared) {
        stored.same_content(node)
    } else {
        stored.same_content(&Node { locality: stored.locality.clone(), ..node.clone() })
    };
    is_same && state.is_same_node(&stored.node, &node.node)
}

fn is_unchanged_service(state: &State, stored: &Instance, node: &str, service: &NodeService) -> bool {
    let is_same = if state.follows(Rule::ServiceLocalityIsCompared) {
        NodeService::same_content
    } else {
        NodeService::same_for_consul
    };
    is_same(&stored.service, service) && state.is_same_node(&stored.node, node)
}

/// Checks whether a node may take a name. The holder keeps its name while gossip sees it alive. A holder that has
/// failed, or that gossip does not know, loses its name, and so does one without an id (if `claim` is set: the new
/// node's id is not known yet).
///
/// A new id at the same address is the same machine, reinstalled. Consul refuses it while the holder is alive.
fn refuse_taken_name(state: &State, node: &Node, claim: bool) -> Result<(), Error> {
    let Some(holder) = state.catalog.node(&node.node).filter(|holder| holder.id != node.id) else {
        return Ok(());
    };
    if claim && holder.address == node.address && state.follows(Rule::ReinstalledNodeKeepsName) {
        return Ok(());
    }
    let alive = state.health.check(&holder.node, SERF_HEALTH).is_some_and(|check| check.status != health::CRITICAL);
    if alive && !(claim && holder.id.is_empty()) {
        return Err(Error::failed(format!(
            "Node name {} is reserved by node {} with name {} ({})",
            node.node, holder.id, holder.node, holder.address
        )));
    }
    Ok(())
}

/// Removes a node with its services, checks, coordinates and sessions; nothing happens when there is none.
pub(crate) fn remove_node(state: &mut State, apply: &mut Apply, name: &str) {
    let key = fold(name);
    let Some(node) = state.catalog.node(&key).cloned() else { return };
    let instances: Vec<_> = state.catalog.instances_on(&key).cloned().collect();
    for instance in &instances {
        remove_instance(state, apply, instance);
    }
    health::remove_checks_on(state, apply, &key);
    coordinate::node_gone(state, apply, &key);
    apply.journal.nodes.push(Arc::clone(&node));
    state.catalog.remove_node(&key);
    index::raise_nodes(&mut state.indexes, &key, apply.index);
    state.indexes.forget(&index::of_node(&key));
    state.indexes.raise(index::NODE_EXTINCTION, apply.index);
    apply.touch(Topic::Nodes);
    apply.touch(Topic::Node(key));
    session::node_gone(state, apply, &node.node);
}

/// Creates or replaces a service instance on a node that exists.
pub(crate) fn put_service(
    state: &mut State,
    apply: &mut Apply,
    node: &str,
    service: &NodeService,
) -> Result<(), Error> {
    refuse_bad_meta(&service.kind, service.meta.as_ref()).map_err(|fault| invalid_meta(node, &service.id, &fault))?;
    if state.catalog.node(node).is_none() {
        return Err(missing_node());
    }
    let existing = state.catalog.instance(node, &service.id).cloned();
    let mut service = NodeService { peer_name: state.peer.to_string(), ..service.clone() };
    if state.peer.is_empty() {
        service.connect.peer_meta = None;
    }
    // Compat: weights out of range are not refused here but replaced.
    if !service.weights.as_ref().is_some_and(Weights::valid) {
        service.weights = Some(Weights::default());
    }
    virtual_ip::tag(state, apply, &mut service);
    service.create_index = apply.index;
    if let Some(existing) = &existing {
        if is_unchanged_service(state, existing, node, &service) {
            return Ok(());
        }
        service.create_index = existing.service.create_index;
        apply.journal.instances.push(Instance::clone(existing));
        if existing.is_mesh_gateway() {
            apply.touch(Topic::MeshGateways);
        }
        if existing.service.kind != service.kind && state.follows(Rule::KindChangeRaisesOldKind) {
            index::raise_kind(&mut state.indexes, &existing.service.kind, apply.index);
        }
    }
    service.modify_index = apply.index;
    let instance = Arc::new(Instance::new(node, Arc::new(service)));
    state.catalog.put_instance(Arc::clone(&instance));

    // Consul does not update the indexes of the old name when an instance is renamed, so watchers of that name
    // are not woken. Here the rename counts as a removal from the old name.
    let names = |instance: &Instance| (instance.name_key.clone(), instance.mesh_key.clone());
    if let Some(existing) = existing.filter(|existing| names(existing) != names(&instance)) {
        index::instance_left(state, apply, &existing);
        virtual_ip::instance_left(state, apply, &existing);
    }
    index::raise_services(&mut state.indexes, apply.index);
    index::instance_changed(state, apply, &instance);
    node_services_changed(state, apply, &instance.node_key);
    Ok(())
}

/// Removes a service instance with its checks; nothing happens when there is none.
pub(crate) fn remove_service(state: &mut State, apply: &mut Apply, node: &str, id: &str) {
    if let Some(instance) = state.catalog.instance(node, id).cloned() {
        remove_instance(state, apply, &instance);
    }
}

fn remove_instance(state: &mut State, apply: &mut Apply, instance: &Instance) {
    health::remove_checks_of(state, apply, &instance.node_key, &instance.id_key);
    // Compat: also when the service had no checks.
    index::raise_checks(&mut state.indexes, apply.index);
    state.catalog.remove_instance(&instance.node_key, &instance.id_key);
    index::raise_services(&mut state.indexes, apply.index);
    node_services_changed(state, apply, &instance.node_key);
    index::instance_left(state, apply, instance);
    virtual_ip::instance_left(state, apply, instance);
}

fn node_services_changed(state: &mut State, apply: &mut Apply, node: &Folded) {
    // Compat: node indexes advance when services change, although node lists do not include services.
    index::raise_nodes(&mut state.indexes, node, apply.index);
    apply.touch(Topic::Services);
    apply.touch(Topic::Node(node.clone()));
}

pub(crate) fn missing_node() -> Error {
    Error::failed("Missing node registration")
}

fn invalid_meta(node: &str, id: &str, fault: &str) -> Error {
    Error::failed(format!("Invalid Service Meta for node {node} and serviceID {id}: {fault}"))
}

const META_PAIRS: usize = 64;
const META_KEY_BYTES: usize = 128;
const META_VALUE_BYTES: usize = 512;

/// The rules of service and node metadata. Keys that begin with `consul-` are Consul's own.
pub fn refuse_bad_meta(kind: &str, meta: Option<&StringMap>) -> Result<(), String> {
    let Some(meta) = meta else { return Ok(()) };
    if meta.len() > META_PAIRS {
        return Err(format!("Node metadata cannot contain more than {META_PAIRS} key/value pairs"));
    }
    for (key, value) in meta {
        let fault: String = if key.is_empty() {
            "Key cannot be blank".into()
        } else if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-') {
            "Key contains invalid characters".into()
        } else if key.len() > META_KEY_BYTES {
            format!("Key is too long (limit: {META_KEY_BYTES} characters)")
        } else if key.starts_with("consul-") && !(kind == "mesh-gateway" && key == "consul-wan-federation") {
            "Key prefix 'consul-' is reserved for internal use".into()
        } else if value.len() > META_VALUE_BYTES {
            format!("Value is too long (limit: {META_VALUE_BYTES} characters)")
        } else {
            continue;
        };
        return Err(format!("Couldn't load metadata pair ('{key}', '{value}'): {fault}"));
    }
    Ok(())
}
