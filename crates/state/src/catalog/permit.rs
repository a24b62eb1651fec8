//! Permissions for changing nodes, services and checks.
//!
//! All registrations, deregistrations and transactions are checked here, including registrations with an agent.
//!
//! Invariants: a write needs permission for the data that it stores, and for each record that it replaces or removes.
//! The owner of a record is looked up; the request's own claim counts only if there is no record yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use acl::{Authorizer, Denied, Need, Resource};

use super::node::{Node, fold};
use super::service::{CONNECT_PROXY, NodeService};
use super::{SERF_HEALTH, effective_id};
use crate::State;
use crate::config_entry::code;
use crate::health::{HealthCheck, NODE_MAINTENANCE, SERVICE_MAINTENANCE, effective_id as check_id};

/// The id and name under which servers register themselves.
pub(crate) const SERVERS: &str = "consul";

/// The records that a write can replace: the catalog's, or those of one agent.
pub trait Records {
    /// The services of a node that have this id, ignoring case. An agent can have several.
    fn services(&self, node: &str, id: &str) -> Vec<Arc<NodeService>>;

    /// The checks of a node that have this id, ignoring case. An agent can have several.
    fn checks(&self, node: &str, id: &str) -> Vec<Arc<HealthCheck>>;

    /// `false` for the records of an agent.
    fn is_catalog(&self) -> bool {
        true
    }

    /// The node of this name, ignoring case.
    fn node(&self, _name: &str) -> Option<Arc<Node>> {
        None
    }

    /// The node that has this id, whatever its name.
    fn node_with_id(&self, _id: &str) -> Option<Arc<Node>> {
        None
    }

    /// Other spellings of a service's name that exist in the catalog. Lookups ignore case, so they find the same
    /// service.
    fn other_spellings(&self, _service: &str) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Whether a managed cluster has given this token to the programs of another host than `node`.
    fn is_of_other_host(&self, _accessor: &str, _node: &str) -> bool {
        false
    }

    /// Whether storing this service would bring new code into its proxy.
    fn adds_code(&self, _node: &str, service: &NodeService) -> bool {
        !code::in_proxy(&service.proxy).is_empty()
    }
}

impl Records for State {
    fn services(&self, node: &str, id: &str) -> Vec<Arc<NodeService>> {
        self.catalog.instance(node, id).map(|instance| Arc::clone(&instance.service)).into_iter().collect()
    }

    fn checks(&self, node: &str, id: &str) -> Vec<Arc<HealthCheck>> {
        self.health.check(node, id).cloned().into_iter().collect()
    }

    fn node(&self, name: &str) -> Option<Arc<Node>> {
        self.catalog.node(name).cloned()
    }

    fn node_with_id(&self, id: &str) -> Option<Arc<Node>> {
        self.catalog.node_by_id(id).cloned()
    }

    fn other_spellings(&self, service: &str) -> BTreeSet<String> {
        let key = fold(service);
        let names = self.catalog.instances_of(&key).map(|instance| &instance.service.service);
        names.filter(|name| *name != service).cloned().collect()
    }

    fn is_of_other_host(&self, accessor: &str, node: &str) -> bool {
        self.is_token_of_other_host(accessor, node)
    }

    fn adds_code(&self, node: &str, service: &NodeService) -> bool {
        code::is_added_by(self, node, service)
    }
}

/// Checks changes of one node and its services and checks.
pub struct Permit<'a> {
    pub records: &'a dyn Records,
    /// The node name as spelled in the request.
    pub node: &'a str,
    pub may: &'a dyn Authorizer,
}

impl Permit<'_> {
    /// Changing or removing the node, or a check of the node itself.
    pub fn change_node(&self) -> Result<(), Denied> {
        self.may.require(Need::write(Resource::Node(self.node)))?;
        match self.records.node(self.node) {
            Some(stored) if stored.node != self.node => self.may.require(Need::write(Resource::Node(&stored.node))),
            _ => Ok(()),
        }
    }

    /// Storing the node with this id: a node that had the id under another name is removed.
    pub fn put_node(&self, id: &str) -> Result<(), Denied> {
        self.change_node()?;
        let renamed = if id.is_empty() { None } else { self.records.node_with_id(id) };
        match renamed {
            Some(known) if fold(&known.node) != fold(self.node) => {
                self.may.require(Need::write(Resource::Node(&known.node)))
            }
            _ => Ok(()),
        }
    }

    /// Storing a service. A proxy acts for its destination, so it needs permission for both services.
    pub fn put_service(&self, service: &NodeService) -> Result<(), Denied> {
        self.stay_on_own_host()?;
        let replaced = self.records.services(self.node, effective_id(service));
        let is_known = replaced.iter().any(|replaced| replaced.service == service.service);
        self.join_service(&service.service, is_known)?;
        if service.kind == CONNECT_PROXY {
            self.join_service(&service.proxy.destination_service_name, is_known)?;
        }
        if !self.may.allows_everything() && self.records.adds_code(self.node, service) {
            self.may.require(Need::write(Resource::Mesh))?;
        }
        self.replace_services(&replaced)?;
        if *fold(effective_id(service)) == *SERVERS { self.write_service(SERVERS) } else { Ok(()) }
    }

    /// Removing a service, or replacing it by another one.
    pub fn change_service(&self, id: &str) -> Result<(), Denied> {
        self.replace_services(&self.records.services(self.node, id))
    }

    /// Storing a check of the service `of`, or of the node.
    pub fn put_check(&self, check: &HealthCheck, of: Option<&str>) -> Result<(), Denied> {
        self.stay_on_own_host()?;
        match of {
            Some(service) => self.write_service(service)?,
            None => self.change_node()?,
        }
        for replaced in self.records.checks(self.node, check_id(check)) {
            self.remove_check(&replaced)?;
        }
        self.check_reserved_id(&fold(check_id(check)))
    }

    /// Removing a stored check, or replacing it by another one. In the catalog, permission to change the node is enough
    /// for all of its checks, because the agent writes them again.
    pub fn remove_check(&self, stored: &HealthCheck) -> Result<(), Denied> {
        match self.change_check(stored) {
            Err(_) if self.records.is_catalog() && self.change_node().is_ok() => Ok(()),
            result => result,
        }
    }

    /// Updating a stored check.
    pub fn change_check(&self, stored: &HealthCheck) -> Result<(), Denied> {
        if stored.service_id.is_empty() {
            return self.change_node();
        }
        // The service may have been renamed since the check was written.
        let services = self.records.services(self.node, &stored.service_id);
        let owner = services.iter().find(|service| service.id == stored.service_id).or(services.first());
        self.write_service(owner.map_or(&stored.service_name, |owner| &owner.service))
    }

    /// Some check ids are special on any service: they mark node liveness or maintenance mode. Writing them needs
    /// permission for the affected node or service.
    fn check_reserved_id(&self, check_id: &str) -> Result<(), Denied> {
        if *check_id == *fold(SERF_HEALTH) || check_id == NODE_MAINTENANCE {
            return self.change_node();
        }
        match check_id.strip_prefix(SERVICE_MAINTENANCE) {
            Some(service) => self.change_service(service),
            None => Ok(()),
        }
    }

    /// Adding an instance to a service. Lookups ignore case, so it also joins services with other spellings of the
    /// name.
    fn join_service(&self, name: &str, is_known: bool) -> Result<(), Denied> {
        self.write_service(name)?;
        if is_known || self.may.allows_everything() {
            return Ok(());
        }
        self.records.other_spellings(name).iter().try_for_each(|other| self.write_service(other))
    }

    /// A member's default token needs permission for another node to store anything there.
    fn stay_on_own_host(&self) -> Result<(), Denied> {
        let is_foreign = self.may.accessor().is_some_and(|accessor| self.records.is_of_other_host(accessor, self.node));
        if is_foreign { self.change_node() } else { Ok(()) }
    }

    fn replace_services(&self, stored: &[Arc<NodeService>]) -> Result<(), Denied> {
        stored.iter().try_for_each(|stored| self.write_service(&stored.service))
    }

    fn write_service(&self, name: &str) -> Result<(), Denied> {
        self.may.require(Need::write(Resource::Service(name)))
    }
}
