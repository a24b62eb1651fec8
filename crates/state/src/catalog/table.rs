//! The stored nodes and service instances, with secondary indexes.
//!
//! Invariants:
//! - Every secondary index holds exactly what recomputing it from the rows would give.
//! - Every instance is on a node that exists; a node id belongs to one node.
//! - Keys are folded names, rows keep names as they were written.

use std::sync::Arc;

use super::node::{Node, fold};
use super::service::NodeService;
use super::service_list::NameCounts;
use crate::Folded;
use crate::byte_map::ByteMap;

/// Joins names into a key that ignores case. Keys sort by their first name, then by the second, and so on, and the key
/// of the first names is a prefix. Key order determines result order.
pub(crate) fn key_of(names: &[&str]) -> Vec<u8> {
    let mut key = Vec::with_capacity(names.iter().map(|name| name.len() + 1).sum());
    for name in names {
        let folded = (!name.is_ascii()).then(|| fold(name));
        // UTF-8 has no byte 255. Adding one keeps the order and frees zero to end the name.
        key.extend(folded.as_deref().unwrap_or(name).bytes().map(|byte| byte.to_ascii_lowercase() + 1));
        key.push(0);
    }
    key
}

/// A service instance with the names it is found under.
#[derive(Debug, Clone, PartialEq)]
pub struct Instance {
    pub(crate) node_key: Folded,
    pub(crate) id_key: Folded,
    pub(crate) name_key: Folded,
    /// The service that it makes reachable through the mesh, if any.
    pub(crate) mesh_key: Option<Folded>,
    /// The node name as spelled when this instance was registered.
    pub(crate) node: Arc<str>,
    pub(crate) service: Arc<NodeService>,
}

impl Instance {
    pub(crate) fn new(node: &str, service: Arc<NodeService>) -> Self {
        Instance {
            node_key: fold(node),
            id_key: fold(&service.id),
            name_key: fold(&service.service),
            mesh_key: service.mesh_destination().map(fold),
            node: node.into(),
            service,
        }
    }

    pub(crate) fn is_mesh_gateway(&self) -> bool {
        self.service.kind == "mesh-gateway"
    }

    fn place(&self) -> Vec<u8> {
        key_of(&[&self.node_key, &self.id_key])
    }

    fn place_under(&self, name: &str) -> Vec<u8> {
        key_of(&[name, &self.node_key, &self.id_key])
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    /// By name. Each node comes with its folded name.
    nodes: ByteMap<(Folded, Arc<Node>)>,
    /// Maps the hex digits of a node id to the node name.
    node_ids: ByteMap<Folded>,
    /// By node and id.
    instances: ByteMap<Arc<Instance>>,
    /// By service name, node and id.
    by_name: ByteMap<Arc<Instance>>,
    /// By mesh destination, node and id.
    by_destination: ByteMap<Arc<Instance>>,
    /// By node and id.
    mesh_gateways: ByteMap<Arc<Instance>>,
    name_counts: NameCounts,
}

impl Table {
    /// A node by its name, ignoring case.
    pub(crate) fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.get(&key_of(&[name])).map(|(_, node)| node)
    }

    /// The node that has exactly this id.
    pub(crate) fn node_by_id(&self, id: &str) -> Option<&Arc<Node>> {
        self.node(self.node_ids.get(id_digits(id).as_bytes())?)
    }

    /// The only node whose id starts with these digits, or why there is none.
    pub(crate) fn node_by_id_prefix(&self, digits: &str) -> Prefixed<'_> {
        let mut found = self.node_ids.with_prefix(digits).filter_map(|(_, name)| self.node(name));
        match (found.next(), found.next()) {
            (None, _) => Prefixed::Nobody,
            (Some(node), None) => Prefixed::One(node),
            (Some(_), Some(_)) => Prefixed::Several,
        }
    }

    /// Every node in order of names.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&Folded, &Arc<Node>)> {
        self.nodes.values().map(|(name, node)| (name, node))
    }

    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn instance_count(&self) -> usize {
        self.instances.len()
    }

    pub(crate) fn mesh_gateways(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.mesh_gateways.values()
    }

    /// Looks up an instance by node name and service id, ignoring case.
    pub(crate) fn instance(&self, node: &str, id: &str) -> Option<&Arc<Instance>> {
        self.instances.get(&key_of(&[node, id]))
    }

    /// Every instance in order of nodes and ids.
    pub(crate) fn instances(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.instances.values()
    }

    /// The instances on a node.
    pub(crate) fn instances_on(&self, node: &Folded) -> impl Iterator<Item = &Arc<Instance>> {
        under(&self.instances, &[node])
    }

    /// The instances of a service.
    pub(crate) fn instances_of(&self, name: &Folded) -> impl Iterator<Item = &Arc<Instance>> {
        under(&self.by_name, &[name])
    }

    /// The proxies and Connect-native instances of a service.
    pub(crate) fn mesh_instances_of(&self, destination: &Folded) -> impl Iterator<Item = &Arc<Instance>> {
        under(&self.by_destination, &[destination])
    }

    /// Every instance in order of service names.
    pub(crate) fn instances_by_name(&self) -> impl Iterator<Item = (&Folded, &Arc<Instance>)> {
        self.by_name.values().map(|instance| (&instance.name_key, instance))
    }

    pub(super) fn name_counts(&self) -> &NameCounts {
        &self.name_counts
    }

    pub(crate) fn put_node(&mut self, node: Arc<Node>) {
        let name = fold(&node.node);
        if let Some((_, previous)) = self.nodes.insert(&key_of(&[&name]), (name.clone(), Arc::clone(&node))) {
            self.forget_id(&previous.id, &name);
        }
        if !node.id.is_empty() {
            self.node_ids.insert(id_digits(&node.id).as_bytes(), name);
        }
    }

    pub(crate) fn remove_node(&mut self, name: &Folded) {
        if let Some((_, node)) = self.nodes.remove(&key_of(&[name])) {
            self.forget_id(&node.id, name);
        }
    }

    fn forget_id(&mut self, id: &str, of: &Folded) {
        let digits = id_digits(id);
        if self.node_ids.get(digits.as_bytes()) == Some(of) {
            self.node_ids.remove(digits.as_bytes());
        }
    }

    pub(crate) fn put_instance(&mut self, instance: Arc<Instance>) {
        let previous = self.instances.insert(&instance.place(), Arc::clone(&instance));
        self.name_counts.replace(previous.as_ref().map(|previous| &*previous.service), Some(&instance.service));
        if let Some(previous) = previous
            && (previous.name_key != instance.name_key
                || previous.mesh_key != instance.mesh_key
                || previous.is_mesh_gateway())
        {
            self.unindex(&previous);
        }
        if let Some(destination) = &instance.mesh_key {
            self.by_destination.insert(&instance.place_under(destination), Arc::clone(&instance));
        }
        if instance.is_mesh_gateway() {
            self.mesh_gateways.insert(&instance.place(), Arc::clone(&instance));
        }
        self.by_name.insert(&instance.place_under(&instance.name_key), instance);
    }

    pub(crate) fn remove_instance(&mut self, node: &str, id: &str) {
        if let Some(instance) = self.instances.remove(&key_of(&[node, id])) {
            self.name_counts.replace(Some(&instance.service), None);
            self.unindex(&instance);
        }
    }

    fn unindex(&mut self, instance: &Instance) {
        if instance.is_mesh_gateway() {
            self.mesh_gateways.remove(&instance.place());
        }
        self.by_name.remove(&instance.place_under(&instance.name_key));
        if let Some(destination) = &instance.mesh_key {
            self.by_destination.remove(&instance.place_under(destination));
        }
    }
}

/// The result of looking for a node by the start of its id.
pub(crate) enum Prefixed<'a> {
    Nobody,
    One(&'a Arc<Node>),
    Several,
}

/// The rows whose keys begin with these names.
pub(crate) fn under<'a, T>(map: &'a ByteMap<Arc<T>>, names: &[&str]) -> impl Iterator<Item = &'a Arc<T>> + use<'a, T> {
    map.with_prefix(key_of(names)).map(|(_, row)| row)
}

/// The hex digits of a node id, so that lookups ignore case and punctuation.
pub(crate) fn id_digits(id: &str) -> Arc<str> {
    id.chars().filter(|c| *c != '-').map(|c| c.to_ascii_lowercase()).collect::<String>().into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{fold, key_of};

    proptest! {
        #[test]
        fn keys_compare_like_lists_of_folded_names(names in proptest::array::uniform4("[\0\u{1}aAÉéΣ\u{10ffff}]{0,2}")) {
            let [a, b, c, d] = names.each_ref().map(String::as_str);
            assert_eq!(key_of(&[a, b]).cmp(&key_of(&[c, d])), [a, b].map(fold).cmp(&[c, d].map(fold)));
            assert_eq!(key_of(&[a, b]).starts_with(&key_of(&[c])), fold(a) == fold(c));
        }
    }
}
