//! Implements `Catalog.Register` and `Catalog.Deregister`.

use std::net::IpAddr;
use std::sync::Arc;

use acl::Authorizer;
use serde::{Deserialize, Deserializer, Serialize};

use super::node::{Locality, Node, StringMap, fold};
use super::permit::{Permit, Records};
use super::service::NodeService;
use super::{proxy, write};
use crate::health::{self, HealthCheck};
use crate::peering::{PeeringCommand, imports};
use crate::timeline::Author;
use crate::{Apply, Error, Index, Outcome, State};

/// Log message type 0: upserts a node, optionally a service on it, optionally checks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RegisterRequest {
    pub datacenter: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub node: String,
    pub address: String,
    pub tagged_addresses: Option<StringMap>,
    pub node_meta: Option<StringMap>,
    pub service: Option<Arc<NodeService>>,
    pub check: Option<HealthCheck>,
    #[serde(deserialize_with = "health_checks")]
    pub checks: Vec<HealthCheck>,
    /// Leaves an existing node as it is.
    pub skip_node_update: bool,
    pub peer_name: String,
    pub locality: Option<Locality>,
    /// The node's indexes. Zero except in snapshot archives.
    pub create_index: Index,
    pub modify_index: Index,
    /// For the timelines of services (see [`crate::Command::set_author`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Box<Author>>,
}

/// A separate type, because Consul's errors name it.
fn health_checks<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<HealthCheck>, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename = "structs.HealthChecks")]
    struct HealthChecks(Vec<HealthCheck>);
    HealthChecks::deserialize(deserializer).map(|list| list.0)
}

/// Log message type 1: removes a service, a check, or a whole node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    default,
    rename = "DeregisterRequest|Alias|struct { Address string; *structs.Alias }",
    rename_all = "PascalCase"
)]
pub struct DeregisterRequest {
    pub datacenter: String,
    pub node: String,
    /// Compat: accepted and ignored.
    #[serde(skip_serializing)]
    pub address: String,
    /// Takes precedence over `check_id`. If both are empty, the node itself is removed.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    #[serde(rename = "CheckID")]
    pub check_id: String,
    pub peer_name: String,
    /// For the timelines of services (see [`crate::Command::set_author`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Box<Author>>,
}

impl RegisterRequest {
    /// The node that this request describes.
    pub(crate) fn described_node(&self) -> Node {
        Node {
            id: self.id.clone(),
            node: self.node.clone(),
            address: self.address.clone(),
            datacenter: self.datacenter.clone(),
            peer_name: String::new(),
            tagged_addresses: self.tagged_addresses.clone(),
            meta: self.node_meta.clone(),
            locality: self.locality.clone(),
            create_index: self.create_index,
            modify_index: self.modify_index,
        }
    }

    /// Whether this writes the node itself, and not only what is on it.
    pub(crate) fn changes_node(&self, existing: Option<&Arc<Node>>) -> bool {
        existing.is_none_or(|existing| !self.skip_node_update && !existing.same_content(&self.described_node()))
    }

    /// Whether applying this may fail after it has changed the state. Writing the node fails before any change.
    fn may_fail_halfway(&self, state: &State) -> bool {
        let has_its_service = |check: &HealthCheck| {
            check.service_id.is_empty()
                || self.service.as_ref().is_some_and(|service| service.id == check.service_id)
                || state.catalog.instance(&self.node, &check.service_id).is_some()
        };
        let is_valid =
            |check: &HealthCheck| check.node == self.node && !check.check_id.is_empty() && has_its_service(check);
        self.node.is_empty()
            || self.service.iter().any(|service| write::refuse_bad_meta(&service.kind, service.meta.as_ref()).is_err())
            || !self.all_checks().all(is_valid)
    }

    fn all_checks(&self) -> impl Iterator<Item = &HealthCheck> {
        self.checks.iter().chain(&self.check)
    }

    pub(crate) fn prepare(&mut self, state: &State) -> Result<(), Error> {
        if self.names_a_peer() {
            return Err(Error::failed("cannot register requests with PeerName in them"));
        }
        refuse_bad_node(&self.node, &self.id)?;
        if self.address.is_empty() && !self.skip_node_update {
            return Err(Error::failed("Must provide address if SkipNodeUpdate is not set"));
        }
        if let Some(service) = &mut self.service {
            prepare_service(Arc::make_mut(service))?;
        }
        self.checks.extend(self.check.take());
        for check in &mut self.checks {
            if check.node.is_empty() {
                check.node.clone_from(&self.node);
            }
            health::prepare_check(check);
        }
        for check in &self.checks {
            self.service_of(check, state)?;
        }
        Ok(())
    }

    fn names_a_peer(&self) -> bool {
        !self.peer_name.is_empty()
            || self.service.as_ref().is_some_and(|service| !service.peer_name.is_empty())
            || self.all_checks().any(|check| !check.peer_name.is_empty())
    }

    /// The name of the service that this check belongs to, `None` for a check of the node. The check must name this
    /// node, and a service that exists or is part of this request.
    fn service_of(&self, check: &HealthCheck, records: &dyn Records) -> Result<Option<String>, Error> {
        if !check.node.is_empty() && fold(&check.node) != fold(&self.node) {
            return Err(Error::failed(format!(
                "Node '{}' for check '{}' doesn't match register request node '{}'",
                check.node,
                health::effective_id(check),
                self.node
            )));
        }
        if check.service_id.is_empty() {
            return Ok(None);
        }
        if let Some(service) = self.service.as_ref().filter(|service| effective_id(service) == check.service_id) {
            return Ok(Some(service.service.clone()));
        }
        match records.services(&self.node, &check.service_id).first() {
            Some(stored) => Ok(Some(stored.service.clone())),
            None => Err(Error::failed(format!(
                "Unknown service ID '{}' for check ID '{}'",
                check.service_id,
                health::effective_id(check)
            ))),
        }
    }

    pub(crate) fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        names_node(&self.node)?;
        let permit = Permit { records: state, node: &self.node, may };
        self.service.as_ref().map_or(Ok(()), |service| permit.put_service(service))?;
        // Registering a service needs no permission for the node if the node does not change.
        if self.changes_node(state.catalog.node(&self.node)) {
            permit.put_node(&self.id)?;
        }
        self.authorize_checks(&permit)
    }

    /// Authorizes the request's service and checks against `records`, ignoring the node.
    pub fn authorize_contents(&self, records: &dyn Records, may: &dyn Authorizer) -> Result<(), Error> {
        let permit = Permit { records, node: &self.node, may };
        self.service.as_ref().map_or(Ok(()), |service| permit.put_service(service))?;
        self.authorize_checks(&permit)
    }

    fn authorize_checks(&self, permit: &Permit<'_>) -> Result<(), Error> {
        for check in self.all_checks() {
            let service = self.service_of(check, permit.records)?;
            permit.put_check(check, service.as_deref())?;
        }
        Ok(())
    }
}

/// The id that a service gets: its own, or else its name.
pub(crate) fn effective_id(service: &NodeService) -> &str {
    if service.id.is_empty() { &service.service } else { &service.id }
}

/// Validates a node. Also used by `/v1/txn`.
pub(crate) fn refuse_bad_node(name: &str, id: &str) -> Result<(), Error> {
    if name.is_empty() {
        return Err(Error::failed("Must provide node"));
    }
    if !id.is_empty() {
        refuse_bad_uuid(id).map_err(|fault| Error::failed(format!("Bad node ID: {fault}")))?;
    }
    Ok(())
}

/// Consul's errors for an invalid UUID.
fn refuse_bad_uuid(id: &str) -> Result<(), String> {
    const DASHES: [usize; 4] = [8, 13, 18, 23];
    if id.len() != 36 {
        return Err("uuid string is wrong length".into());
    }
    if DASHES.iter().any(|at| id.as_bytes()[*at] != b'-') {
        return Err("uuid is improperly formatted".into());
    }
    let digits = || id.char_indices().filter(|(at, _)| !DASHES.contains(at)).map(|(_, c)| c);
    match digits().find(|c| !c.is_ascii_hexdigit()) {
        None => Ok(()),
        // Go reports the byte, not the character.
        Some(c) => {
            let mut bytes = [0; 4];
            let first = char::from(c.encode_utf8(&mut bytes).as_bytes()[0]);
            let shown = if first.is_ascii_graphic() || first == ' ' || u32::from(first) >= 0xA1 {
                format!(" '{first}'")
            } else {
                String::new()
            };
            Err(format!("encoding/hex: invalid byte: U+{:04X}{shown}", u32::from(first)))
        }
    }
}

/// Validates a service as Consul does, and gives it an id. Also used by `/v1/txn`.
pub(crate) fn prepare_service(service: &mut NodeService) -> Result<(), Error> {
    let mut faults = Vec::new();
    if service.locality.as_ref().is_some_and(|locality| locality.region.is_empty() && !locality.zone.is_empty()) {
        faults.push("zone cannot be set without region".into());
    }
    faults.extend(proxy::faults(service, false));
    if !faults.is_empty() {
        return Err(Error::failed(proxy::faults_text(&faults)));
    }
    if service.id.is_empty() {
        service.id.clone_from(&service.service);
    }
    // Compat: an instance with neither id nor name passes.
    if !service.id.is_empty() && service.service.is_empty() {
        return Err(Error::failed("Must provide service name (Service.Service) when service ID is provided"));
    }
    if service.address.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return Err(Error::failed("Invalid service address"));
    }
    Ok(())
}

/// Without a node name, there are no permissions to check.
fn names_node(node: &str) -> Result<(), Error> {
    if node.is_empty() { Err(Error::failed("Must provide node")) } else { Ok(()) }
}

/// Upserts a node, a service on it and checks, all or nothing. Returns [`Outcome::Done`].
pub(crate) fn register(state: &mut State, apply: &mut Apply, request: RegisterRequest) -> Outcome {
    // While a clone exists, each write has to copy the tree nodes on its path.
    let before = request.may_fail_halfway(state).then(|| state.clone());
    match try_register(state, apply, request) {
        Ok(()) => Outcome::Done,
        Err(error) => {
            if let Some(before) = before {
                *state = before;
            }
            Outcome::Failed(error)
        }
    }
}

fn try_register(state: &mut State, apply: &mut Apply, mut request: RegisterRequest) -> Result<(), Error> {
    let stored = state.catalog.node(&request.node);
    let is_respelled =
        stored.is_some_and(|stored| !request.skip_node_update && !state.is_same_node(&stored.node, &request.node));
    if request.changes_node(stored) || is_respelled {
        write::put_node(state, apply, Node { peer_name: state.peer.to_string(), ..request.described_node() })
            .map_err(|error| Error::failed(format!("failed inserting node: {error}")))?;
    }
    // Consul compares the service before it fills in defaults and virtual IPs, too.
    let is_stored = |service: &NodeService| {
        state.service_on(&request.node, &service.id).is_some_and(|stored| stored.same_content(service))
    };
    if let Some(service) = request.service.as_ref().filter(|service| state.consul.is_none() || !is_stored(service)) {
        write::put_service(state, apply, &request.node, service)
            .map_err(|error| Error::failed(format!("failed inserting service: {error}")))?;
    }
    let first = request.check.take();
    for check in first.into_iter().chain(request.checks) {
        if !state.is_same_node(&check.node, &request.node) {
            let (checked, node) = (check.node, request.node);
            return Err(Error::failed(format!("check node {checked:?} does not match node {node:?}")));
        }
        let node = check.node.clone();
        health::put_check(state, apply, check)
            .map_err(|error| Error::failed(format!("failed inserting check on node {node:?}: {error}")))?;
    }
    Ok(())
}

impl DeregisterRequest {
    pub(crate) fn prepare(&mut self, _state: &State) -> Result<(), Error> {
        names_node(&self.node)
    }

    pub(crate) fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        names_node(&self.node)?;
        // Rules for nodes name local ones.
        if state.peering(&self.peer_name).is_some() {
            return PeeringCommand::authorize(may);
        }
        let permit = Permit { records: state, node: &self.node, may };
        // Write access to a node covers everything on it, because an agent may have lost a service's token.
        let Err(denied) = permit.change_node() else { return Ok(()) };
        // In the order in which `deregister` reads the fields.
        if !self.service_id.is_empty() {
            if state.catalog.instance(&self.node, &self.service_id).is_none() {
                return Err(Error::failed(format!("Unknown service ID '{}'", self.service_id)));
            }
            permit.change_service(&self.service_id)?;
        } else if !self.check_id.is_empty() {
            let check = state.health.check(&self.node, &self.check_id);
            let check = check.ok_or_else(|| Error::failed(format!("Unknown check ID '{}'", self.check_id)))?;
            permit.remove_check(check)?;
        } else {
            return Err(denied.into());
        }
        Ok(())
    }
}

/// Removes a service, a check or a whole node; a missing one is not an error. Returns [`Outcome::Done`].
pub(crate) fn deregister(state: &mut State, apply: &mut Apply, request: &DeregisterRequest) -> Outcome {
    let remove = |state: &mut State, apply: &mut Apply| {
        if !request.service_id.is_empty() {
            write::remove_service(state, apply, &request.node, &request.service_id);
        } else if !request.check_id.is_empty() {
            health::remove_check(state, apply, &request.node, &request.check_id);
        } else {
            write::remove_node(state, apply, &request.node);
        }
    };
    if request.peer_name.is_empty() {
        remove(state, apply);
    } else if state.has_peering() {
        imports::change(state, apply, &request.peer_name, remove);
    }
    Outcome::Done
}
