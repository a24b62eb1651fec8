//! The virtual IPs of services that peers export. They come from the same range as those of local services.

use super::{Assignment, PeeredName, TAG, consul, is_enabled, tagged};
use crate::catalog::{Instance, NodeService, fold};
use crate::{Apply, Folded, ReadSet, State, Topic};

pub(crate) const INDEX: &str = "service-virtual-ips.imported";

pub(super) fn look_up<'a>(state: &'a State, seen: &mut ReadSet, peer: &str, service: &str) -> Option<&'a Assignment> {
    seen.note(Topic::ImportedVirtualIps);
    state.virtual_ip.of_peers.get(&(fold(peer), fold(service))).map(|assignment| &**assignment)
}

pub(crate) fn services<'a>(state: &'a State, seen: &mut ReadSet) -> impl Iterator<Item = &'a PeeredName> + use<'a> {
    seen.note(Topic::ImportedVirtualIps);
    state.virtual_ip.of_peers.values().map(|assignment| &assignment.service)
}

/// Sets the address of a proxy that is about to be imported.
pub(crate) fn tag(state: &mut State, apply: &mut Apply, peer: &str, service: &mut NodeService) {
    let is_on = if state.consul.is_some() { consul::assigns_to_proxies(state) } else { is_enabled(state) };
    let Some(name) = service.mesh_destination().filter(|name| is_on && !name.is_empty()) else { return };
    let key = (fold(peer), fold(name));
    if !state.virtual_ip.of_peers.contains_key(&key) {
        let Some(offset) = state.virtual_ip.allocate() else { return };
        let service = PeeredName { peer: peer.to_owned(), ..PeeredName::local(name) };
        let (create_index, modify_index) = (apply.index, apply.index);
        state.virtual_ip.restore(Assignment { service, offset, manual_ips: Vec::new(), create_index, modify_index });
        touched(state, apply);
    }
    let address = tagged(state.virtual_ip.of_peers[&key].address(), service.port);
    service.tagged_addresses.get_or_insert_default().insert(TAG.into(), address);
}

/// Call it after an instance in a peer's catalog has changed or left.
pub(crate) fn instance_changed(state: &mut State, apply: &mut Apply, imported: &State, instance: &Instance) {
    let catalog = &imported.catalog;
    let has_instances = |name: &Folded| catalog.instances_of(name).next().is_some();
    let unused: Vec<&Folded> = if state.consul.is_some() {
        let is_gone = catalog.instance(&instance.node, &instance.service.id).is_none();
        let name = Some(&instance.name_key).filter(|name| is_gone && !has_instances(name));
        name.filter(|name| !consul::is_kept_by_entry(state, name)).into_iter().collect()
    } else {
        let names = instance.mesh_key.iter().chain([&instance.name_key]);
        names.filter(|name| !has_instances(name) && catalog.mesh_instances_of(name).next().is_none()).collect()
    };
    for name in unused {
        if let Some(released) = state.virtual_ip.of_peers.remove(&(imported.peer.clone(), name.clone())) {
            state.virtual_ip.released = Some(released.offset);
            touched(state, apply);
        }
    }
}

fn touched(state: &mut State, apply: &mut Apply) {
    state.indexes.raise(super::INDEX, apply.index);
    state.indexes.raise(INDEX, apply.index);
    apply.touch(Topic::ImportedVirtualIps);
}
