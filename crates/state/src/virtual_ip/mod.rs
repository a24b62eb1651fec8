//! Virtual IPs: one address in 240.0.0.0/4 for each service of the mesh, for transparent proxies to intercept.
//!
//! A service gets its address with its first proxy, native instance, config entry or terminating gateway, in the same
//! command. The catalog and the config entries call this module whenever one of those changes.
//!
//! Invariants:
//! - No two services have the same address.
//! - A service keeps its address while any instance, proxy, entry or gateway refers to it.
//! - Assignment starts at one position in the log (see [`enabling`]), so servers that replay an older log from
//!   different snapshots reach the same addresses.

pub(crate) mod consul;
pub(crate) mod imported;
mod manual;
mod query;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub(crate) use self::manual::apply;
pub use self::manual::{AssignManualIps, ManualIpsAssigned, ManualIpsRequest};
pub use self::query::VirtualIpGet;
use crate::catalog::gateway::TERMINATING;
use crate::catalog::{self, CompoundName, Instance, NodeService, ServiceAddress, fold};
use crate::config_entry::{Body, Entry};
use crate::octets::Octets;
use crate::snapshot::Record;
use crate::system_metadata::SystemMetadataRequest;
use crate::{Apply, Command, Folded, Index, ReadSet, State, Topic};

pub(crate) const INDEX: &str = "service-virtual-ips";
/// The key in the system metadata that turns assignment on.
pub(crate) const ENABLED: &str = "curule-virtual-ips";
/// The tagged address of proxies and native instances.
pub const TAG: &str = "consul-virtual";
/// A terminating gateway has one tagged address for each linked service: this prefix and the service's name.
pub const GATEWAY_TAG_PREFIX: &str = "consul-virtual:";
const NETWORK: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 0);
const OFFSET_MAX: u32 = 0x0fff_fffd;
/// An entry of these kinds gives its service an address.
const KINDS: [&str; 5] =
    ["service-defaults", "service-intentions", "service-resolver", "service-router", "service-splitter"];

/// The addresses of a service. Snapshot record type 32.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Assignment {
    service: PeeredName,
    #[serde(rename = "IP")]
    offset: Offset,
    /// Addresses chosen elsewhere, such as Kubernetes cluster IPs. Sorted.
    #[serde(rename = "ManualIPs")]
    pub(crate) manual_ips: Vec<String>,
    create_index: Index,
    modify_index: Index,
}

impl Assignment {
    #[must_use]
    pub fn service(&self) -> &PeeredName {
        &self.service
    }
}

/// `structs.PeeredServiceName`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PeeredName {
    service_name: CompoundName,
    peer: String,
    /// Where archives of Consul 1.12 and older have the name.
    #[serde(skip_serializing)]
    name: String,
}

/// The highest address assigned so far, or one that was released. Snapshot record type 33.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FreeAddress {
    #[serde(rename = "IP")]
    offset: Offset,
    is_counter: bool,
}

/// The distance of an address from [`NETWORK`]. It is stored in the form of an IP address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Octets", into = "Octets")]
struct Offset(u32);

impl From<Octets> for Offset {
    fn from(octets: Octets) -> Self {
        Offset(octets.0.last_chunk().copied().map_or(0, u32::from_be_bytes))
    }
}

impl From<Offset> for Octets {
    fn from(offset: Offset) -> Self {
        Octets::copied(&Ipv4Addr::from_bits(offset.0).to_ipv6_mapped().octets())
    }
}

impl Assignment {
    pub(crate) fn address(&self) -> Ipv4Addr {
        NETWORK | Ipv4Addr::from_bits(self.offset.0)
    }

    fn name(&self) -> &str {
        &self.service.service_name.name
    }
}

impl PeeredName {
    /// Empty for a local service.
    #[must_use]
    pub fn peer(&self) -> &str {
        &self.peer
    }

    #[must_use]
    pub fn service(&self) -> &str {
        &self.service_name.name
    }

    fn local(name: &str) -> Self {
        PeeredName { service_name: CompoundName { name: name.to_owned() }, ..PeeredName::default() }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    /// By the folded name of the service.
    assigned: OrdMap<Folded, Arc<Assignment>>,
    /// By the folded names of the peer and the service.
    of_peers: OrdMap<(Folded, Folded), Arc<Assignment>>,
    highest: Option<Offset>,
    /// Compat: only the address that was released last is used again.
    released: Option<Offset>,
}

impl Table {
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let assigned = self.assigned.values().chain(self.of_peers.values());
        let free = [(self.released, false), (self.highest, true)].into_iter();
        let free = free.filter_map(|(offset, is_counter)| Some(FreeAddress { offset: offset?, is_counter }));
        assigned.map(|one| Record::VirtualIp(Assignment::clone(one))).chain(free.map(Record::FreeVirtualIp))
    }

    pub(crate) fn restore(&mut self, mut assignment: Assignment) {
        if assignment.name().is_empty() {
            assignment.service = PeeredName::local(&assignment.service.name);
        }
        if assignment.service.peer.is_empty() {
            self.assigned.insert(fold(assignment.name()), Arc::new(assignment));
        } else {
            self.of_peers.insert((fold(&assignment.service.peer), fold(assignment.name())), Arc::new(assignment));
        }
    }

    pub(crate) fn restore_free(&mut self, free: &FreeAddress) {
        *(if free.is_counter { &mut self.highest } else { &mut self.released }) = Some(free.offset);
    }

    /// `None` if the range is used up.
    fn allocate(&mut self) -> Option<Offset> {
        self.released.take().or_else(|| {
            let highest = self.highest.unwrap_or_default().0;
            (highest < OFFSET_MAX).then(|| *self.highest.insert(Offset(highest + 1)))
        })
    }
}

/// The command that turns assignment on, unless it is on.
#[must_use]
pub fn enabling(state: &State) -> Option<Command> {
    (!is_enabled(state)).then(marker)
}

pub(crate) fn marker() -> Command {
    Command::SystemMetadata(SystemMetadataRequest::set(ENABLED, "on".into()))
}

/// Whether this is the marker as the release of level 2 wrote it. Later releases write another value.
#[must_use]
pub fn is_marker_of_level_2_release(command: &Command) -> bool {
    matches!(command, Command::SystemMetadata(set) if set.entry.key == ENABLED && set.entry.value == "true")
}

pub(crate) fn is_enabled(state: &State) -> bool {
    state.system_metadata(ENABLED).is_some()
}

pub(crate) fn look_up<'a>(state: &'a State, seen: &mut ReadSet, service: &str) -> Option<&'a Assignment> {
    let key = fold(service);
    seen.note(Topic::VirtualIp(key.clone()));
    state.virtual_ip.assigned.get(&key).map(|assignment| &**assignment)
}

/// The services that have an address.
pub(crate) fn services<'a>(state: &'a State, seen: &mut ReadSet) -> impl Iterator<Item = &'a str> + use<'a> {
    seen.note(Topic::VirtualIps);
    state.virtual_ip.assigned.values().map(|assignment| assignment.name())
}

/// Gives addresses to everything that existed before assignment was turned on.
pub(crate) fn assign_all(state: &mut State, apply: &mut Apply) {
    let before = state.clone();
    for instance in before.catalog.instances().filter(|instance| instance.mesh_key.is_some()) {
        retag(state, apply, instance);
    }
    for entry in before.config_entry.iter() {
        entry_changed(state, apply, None, Some(entry));
    }
}

/// Sets the tagged addresses of an instance that is about to be stored.
pub(crate) fn tag(state: &mut State, apply: &mut Apply, service: &mut NodeService) {
    if state.consul.is_some() {
        return consul::tag(state, apply, service);
    }
    if let Some(address) = service.mesh_destination().and_then(|name| assign(state, apply, name)) {
        service.tagged_addresses.get_or_insert_default().insert(TAG.into(), tagged(address, service.port));
    }
    if service.kind == TERMINATING && is_enabled(state) {
        let mut addresses = service.tagged_addresses.take().unwrap_or_default();
        addresses.retain(|tag, _| !tag.starts_with(GATEWAY_TAG_PREFIX));
        let entry = state.config_entry.get(TERMINATING, &service.service).cloned();
        for name in entry.iter().flat_map(|entry| services_of(entry)) {
            let address = assign(state, apply, name);
            addresses.extend(address.map(|address| (format!("{GATEWAY_TAG_PREFIX}{name}"), tagged(address, 0))));
        }
        service.tagged_addresses = Some(addresses).filter(|addresses| !addresses.is_empty());
    }
}

/// An instance without its virtual IP, which means nothing in another cluster.
pub(crate) fn untagged(service: &NodeService) -> NodeService {
    let mut addresses = service.tagged_addresses.clone().unwrap_or_default();
    addresses.remove(TAG);
    NodeService { tagged_addresses: Some(addresses).filter(|addresses| !addresses.is_empty()), ..service.clone() }
}

fn tagged(address: Ipv4Addr, port: i64) -> ServiceAddress {
    ServiceAddress { address: address.to_string(), port }
}

/// Call it after an instance was removed or renamed.
pub(crate) fn instance_left(state: &mut State, apply: &mut Apply, instance: &Instance) {
    if state.consul.is_some() {
        return consul::instance_left(state, apply, instance);
    }
    for key in instance.mesh_key.iter().chain([&instance.name_key]) {
        release_if_unused(state, apply, key);
    }
}

/// Call it after an entry was written or deleted.
pub(crate) fn entry_changed(state: &mut State, apply: &mut Apply, old: Option<&Entry>, new: Option<&Entry>) {
    if state.consul.is_some() {
        return consul::entry_changed(state, apply, old, new);
    }
    if !is_enabled(state) {
        return;
    }
    for name in new.into_iter().flat_map(services_of) {
        assign(state, apply, name);
    }
    if let Some(gateway) = new.or(old).filter(|entry| entry.kind() == TERMINATING) {
        let instances: Vec<_> = state.catalog.instances_of(&fold(gateway.name())).cloned().collect();
        for instance in instances {
            retag(state, apply, &instance);
        }
    }
    for name in old.into_iter().flat_map(services_of) {
        release_if_unused(state, apply, &fold(name));
    }
}

/// The services that need an address because of this entry.
fn services_of(entry: &Entry) -> Vec<&str> {
    match &entry.body {
        Body::TerminatingGateway(gateway) => gateway.services.iter().flatten().map(|linked| &*linked.name).collect(),
        _ if KINDS.contains(&entry.kind()) => vec![entry.name()],
        _ => Vec::new(),
    }
}

fn retag(state: &mut State, apply: &mut Apply, instance: &Instance) {
    // This fails only for invalid metadata from an archive. The instance then stays as it is.
    let _ = catalog::put_service(state, apply, &instance.node, &instance.service);
}

fn assign(state: &mut State, apply: &mut Apply, service: &str) -> Option<Ipv4Addr> {
    if !is_enabled(state) || matches!(service, "" | "*") {
        return None;
    }
    address_of(state, apply, service)
}

/// Assigns an address if the service has none.
fn address_of(state: &mut State, apply: &mut Apply, service: &str) -> Option<Ipv4Addr> {
    if let Some(assignment) = state.virtual_ip.assigned.get(&fold(service)) {
        return Some(assignment.address());
    }
    let (service, offset) = (PeeredName::local(service), state.virtual_ip.allocate()?);
    let assignment = Assignment { service, offset, create_index: apply.index, ..Assignment::default() };
    let address = assignment.address();
    store(state, apply, assignment);
    Some(address)
}

fn release_if_unused(state: &mut State, apply: &mut Apply, key: &Folded) {
    if state.virtual_ip.assigned.contains_key(key) && is_enabled(state) && !is_used(state, key) {
        release(state, apply, key);
    }
}

fn release(state: &mut State, apply: &mut Apply, key: &Folded) {
    state.virtual_ip.released = state.virtual_ip.assigned.remove(key).map(|assignment| assignment.offset);
    touched(state, apply, key.clone());
}

fn is_used(state: &State, key: &Folded) -> bool {
    state.catalog.instances_of(key).chain(state.catalog.mesh_instances_of(key)).next().is_some()
        || has_entry(state, key)
        || is_linked(state, key)
}

fn has_entry(state: &State, key: &str) -> bool {
    KINDS.iter().any(|kind| state.config_entry.get(kind, key).is_some())
}

fn is_linked(state: &State, key: &str) -> bool {
    state.config_entry.of_kind(TERMINATING).flat_map(|entry| services_of(entry)).any(|name| *fold(name) == *key)
}

fn store(state: &mut State, apply: &mut Apply, assignment: Assignment) {
    let key = fold(assignment.name());
    state.virtual_ip.assigned.insert(key.clone(), Arc::new(Assignment { modify_index: apply.index, ..assignment }));
    touched(state, apply, key);
}

fn touched(state: &mut State, apply: &mut Apply, key: Folded) {
    state.indexes.raise(INDEX, apply.index);
    apply.touch(Topic::VirtualIps);
    apply.touch(Topic::VirtualIp(key));
}
