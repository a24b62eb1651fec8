//! Virtual IPs while Consul's log is replayed.
//!
//! Consul releases an address at other moments than we do: with the last instance of the service itself, even if
//! proxies remain, and never with a proxy or a deleted gateway entry. That decides the address of the next service.

use std::sync::Arc;

use super::{ENABLED, GATEWAY_TAG_PREFIX, KINDS, TAG, address_of, is_enabled, release, retag, services_of, tagged};
use crate::catalog::gateway::TERMINATING;
use crate::catalog::{Instance, NodeService, fold};
use crate::config_entry::Entry;
use crate::system_metadata::MetadataEntry;
use crate::{Apply, Folded, Rule, State};

/// Consul's leader sets these keys once all servers assign addresses to proxies, and to the services of gateways.
const FOR_PROXIES: &str = "virtual-ips";
const FOR_GATEWAYS: &str = "virtual-ips-term-gateway";

fn is_on(state: &State, key: &str) -> bool {
    state.system_metadata(key).is_some_and(|value| !value.is_empty())
}

pub(super) fn assigns_to_proxies(state: &State) -> bool {
    is_on(state, FOR_PROXIES)
}

pub(super) fn tag(state: &mut State, apply: &mut Apply, service: &mut NodeService) {
    let destination = service.mesh_destination().filter(|name| !name.is_empty() && is_on(state, FOR_PROXIES));
    if let Some(address) = destination.and_then(|name| address_of(state, apply, name)) {
        service.tagged_addresses.get_or_insert_default().insert(TAG.into(), tagged(address, service.port));
    }
    if service.kind == TERMINATING
        && is_on(state, FOR_GATEWAYS)
        && let Some(entry) = state.config_entry.get(TERMINATING, &service.service).cloned()
    {
        service.empty_fields.tagged_addresses = true;
        for name in services_of(&entry) {
            let address = address_of(state, apply, name)
                .map(|address| (format!("{GATEWAY_TAG_PREFIX}{name}"), tagged(address, 0)));
            service.tagged_addresses.get_or_insert_default().extend(address);
        }
    }
    service.empty_fields.tagged_addresses &= service.tagged_addresses.is_none();
}

pub(super) fn instance_left(state: &mut State, apply: &mut Apply, instance: &Instance) {
    let was_renamed = state.catalog.instance(&instance.node, &instance.service.id).is_some();
    // A gateway for all services still lists this one at this moment.
    let is_listed = instance.service.kind.is_empty() && !instance.service.connect.native && is_linked(state, "*");
    if !was_renamed && !is_listed {
        release_if_unused(state, apply, &instance.name_key);
    }
}

pub(super) fn entry_changed(state: &mut State, apply: &mut Apply, old: Option<&Entry>, new: Option<&Entry>) {
    let has_address = |entry: &Entry| {
        let is_wildcard = entry.kind() == "service-intentions" && entry.name().contains('*');
        KINDS.contains(&entry.kind())
            && !is_wildcard
            && state.follows(Rule::EntriesHaveVirtualIps)
            && is_on(state, FOR_PROXIES)
    };
    match (old, new) {
        (_, Some(new)) if has_address(new) => {
            address_of(state, apply, new.name());
        }
        (Some(old), None) if has_address(old) => release_if_unused(state, apply, &fold(old.name())),
        (_, Some(new))
            if new.kind() == TERMINATING
                && is_on(state, FOR_GATEWAYS)
                && old.is_none_or(|old| old.body != new.body) =>
        {
            gateway_changed(state, apply, old, new);
        }
        _ => {}
    }
}

fn gateway_changed(state: &mut State, apply: &mut Apply, old: Option<&Entry>, new: &Entry) {
    for name in services_of(new) {
        address_of(state, apply, name);
    }
    let gateways: Vec<_> = state.catalog.instances_of(&fold(new.name())).cloned().collect();
    for gateway in &gateways {
        let mut service = NodeService::clone(&gateway.service);
        let mut addresses = service.tagged_addresses.take().unwrap_or_default();
        addresses.retain(|tag, _| !tag.starts_with(GATEWAY_TAG_PREFIX));
        service.tagged_addresses = Some(addresses).filter(|addresses| !addresses.is_empty());
        tag(state, apply, &mut service);
        if !service.same_content(&gateway.service) {
            // Consul's copy of the service has no missing tags or metadata.
            service.meta.get_or_insert_default();
            service.empty_fields.tags = service.tags.is_empty();
            retag(state, apply, &Instance::new(&gateway.node, Arc::new(service)));
        }
    }
    for key in old.into_iter().flat_map(services_of).map(fold) {
        // An instance of the gateway still counts as a proxy of the service.
        if gateways.is_empty() && state.catalog.mesh_instances_of(&key).next().is_none() {
            release_if_unused(state, apply, &key);
        }
    }
}

fn is_linked(state: &State, key: &str) -> bool {
    is_on(state, FOR_GATEWAYS) && super::is_linked(state, key)
}

pub(super) fn is_kept_by_entry(state: &State, key: &str) -> bool {
    (state.follows(Rule::EntriesHaveVirtualIps) && super::has_entry(state, key)) || is_linked(state, key)
}

fn release_if_unused(state: &mut State, apply: &mut Apply, key: &Folded) {
    let is_used = state.catalog.instances_of(key).next().is_some() || is_kept_by_entry(state, key);
    if !is_used && state.virtual_ip.assigned.contains_key(key) {
        release(state, apply, key);
    }
}

/// Turns our assignment on if Consul's was, and changes no address.
pub(crate) fn take_over(state: &mut State) {
    // Consul stores them in a random order.
    for (_, stored) in state.virtual_ip.assigned.clone() {
        let mut assignment = Arc::unwrap_or_clone(stored);
        assignment.manual_ips.sort();
        state.virtual_ip.restore(assignment);
    }
    let switch = state.system_metadata.iter().find(|entry| entry.key == FOR_PROXIES).cloned();
    if let Some(switch) = switch.filter(|_| !is_enabled(state)) {
        let marker = MetadataEntry { key: ENABLED.to_owned(), ..MetadataEntry::clone(&switch) };
        state.system_metadata.restore(marker, &mut state.indexes);
    }
}
