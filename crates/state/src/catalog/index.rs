//! Updates indexes and topics when the catalog changes.
//!
//! The index names are Consul's. Most exist twice, for all peers and for the local cluster, because Consul's archives
//! contain both and its queries read the local one.

use super::table::Instance;
use crate::{Apply, Folded, Index, Indexes, State, Topic};

pub(crate) const NODES: &str = "peer.internal:nodes";
pub(crate) const SERVICES: &str = "peer.internal:services";
pub(crate) const CHECKS: &str = "peer.internal:checks";
pub(crate) const NODE_EXTINCTION: &str = "peer.internal:node_last_extinction";
pub(crate) const SERVICE_EXTINCTION: &str = "peer.internal:service_last_extinction";

/// Index of one node and the services on it. Takes a folded name.
pub(crate) fn of_node(node: &str) -> String {
    ["peer.internal:node.", node].concat()
}

/// Index of one service: its instances, their nodes and checks. Takes a folded name.
pub(crate) fn of_service(service: &str) -> String {
    ["peer.internal:service.", service].concat()
}

/// Index of all services of a kind.
pub(crate) fn of_kind(kind: &str) -> String {
    ["peer.internal:service_kind.", kind_word(kind)].concat()
}

/// Index of the proxies and native instances through which the mesh reaches a service. Consul has no such index,
/// and its watchers miss these changes. Its archives accept unknown names.
fn of_mesh(destination: &str) -> String {
    ["peer.internal:curule_connect.", destination].concat()
}

fn kind_word(kind: &str) -> &str {
    if kind.is_empty() { "typical" } else { kind }
}

/// The index for a response about one service. If the service does not exist, this is when a service last disappeared,
/// so that a watcher of its last instance is woken.
pub(crate) fn reported_for_service(indexes: &Indexes, service: &str, exists: bool, with_checks: bool) -> Index {
    if !exists && indexes.contains(SERVICE_EXTINCTION) {
        return indexes.get(SERVICE_EXTINCTION);
    }
    let name = of_service(service);
    if indexes.contains(&name) {
        return indexes.get(&name);
    }
    indexes.max(if with_checks { &[SERVICES, NODES, CHECKS] } else { &[SERVICES, NODES] })
}

/// When the proxies and native instances of a service in the mesh last changed. Without any, this is when a service last
/// disappeared.
pub(crate) fn reported_for_mesh(indexes: &Indexes, destination: &str) -> Index {
    let name = of_mesh(destination);
    indexes.get(if indexes.contains(&name) { &name } else { SERVICE_EXTINCTION })
}

pub(crate) fn raise_nodes(indexes: &mut Indexes, node: &str, index: Index) {
    indexes.raise("nodes", index);
    indexes.raise(NODES, index);
    indexes.raise(&of_node(node), index);
}

pub(crate) fn raise_services(indexes: &mut Indexes, index: Index) {
    indexes.raise("services", index);
    indexes.raise(SERVICES, index);
}

pub(crate) fn raise_checks(indexes: &mut Indexes, index: Index) {
    indexes.raise("checks", index);
    indexes.raise(CHECKS, index);
}

pub(crate) fn raise_kind(indexes: &mut Indexes, kind: &str, index: Index) {
    indexes.raise(&["service_kind.", kind_word(kind)].concat(), index);
    indexes.raise(&of_kind(kind), index);
}

pub(crate) fn raise_instance(indexes: &mut Indexes, instance: &Instance, index: Index) {
    indexes.raise(&of_service(&instance.name_key), index);
    raise_kind(indexes, &instance.service.kind, index);
    if let Some(destination) = &instance.mesh_key {
        indexes.raise(&of_mesh(destination), index);
    }
}

/// Records that an instance was removed or renamed. Removing a service's last instance deletes the service's index,
/// because queries for a missing service report when any service last disappeared.
pub(crate) fn instance_left(state: &mut State, apply: &mut Apply, instance: &Instance) {
    touch_instance(apply, instance);
    raise_instance(&mut state.indexes, instance, apply.index);
    if state.catalog.instances_of(&instance.name_key).next().is_none() {
        state.indexes.forget(&of_service(&instance.name_key));
        state.indexes.raise(SERVICE_EXTINCTION, apply.index);
    }
    if let Some(destination) = &instance.mesh_key
        && state.catalog.mesh_instances_of(destination).next().is_none()
    {
        state.indexes.forget(&of_mesh(destination));
        state.indexes.raise(SERVICE_EXTINCTION, apply.index);
    }
}

/// Records a change that is visible in responses about this instance.
pub(crate) fn instance_changed(state: &mut State, apply: &mut Apply, instance: &Instance) {
    raise_instance(&mut state.indexes, instance, apply.index);
    touch_instance(apply, instance);
}

/// Records a change that is visible in responses about any instance on this node.
pub(crate) fn instances_changed(state: &mut State, apply: &mut Apply, node: &Folded) {
    let State { catalog, indexes, .. } = state;
    for instance in catalog.instances_on(node) {
        raise_instance(indexes, instance, apply.index);
        touch_instance(apply, instance);
    }
}

fn touch_instance(apply: &mut Apply, instance: &Instance) {
    apply.journal.instances.push(instance.clone());
    apply.touch(Topic::Service(instance.name_key.clone()));
    if instance.is_mesh_gateway() {
        apply.touch(Topic::MeshGateways);
    }
    if let Some(destination) = &instance.mesh_key {
        apply.touch(Topic::Connect(destination.clone()));
    }
}
