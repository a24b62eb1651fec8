//! Compares this agent's records with the catalog's.
//!
//! Invariants:
//! - A listing may lack records, because ACLs filter it without always saying so. A record that it lacks is written
//!   again, but a removal never counts as done for that reason.
//! - A follower's listing may be old. It only adds marks.
//! - The tags of a service with `enable_tag_override` belong to the catalog. Ours are written only if the catalog does
//!   not have the service, or if it was registered here again with other tags.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use state::Folded;
use state::catalog::{Node, NodeService, SERF_HEALTH};
use state::health::{HealthCheck, unsynced};
use state::virtual_ip::GATEWAY_TAG_PREFIX;

use super::Sync;
use super::call::Item;
use super::marks::Marks;
use crate::change::Draft;
use crate::check::Status;
use crate::check::definition::Kind;
use crate::records::Basis;
use crate::{Local, LocalCheck};

/// The ID under which servers register themselves.
const SERVERS: &str = "consul";

/// What the catalog has for this node, as far as the agent's token may see it.
#[derive(Debug, Clone, Default)]
pub struct Listing {
    pub node: Option<Arc<Node>>,
    pub services: Vec<Arc<NodeService>>,
    pub checks: Vec<Arc<HealthCheck>>,
}

impl Sync {
    /// Takes from the listing what the catalog controls.
    ///
    /// The first time, checks that have not run yet also take their status from it, so that restarting the agent does
    /// not take healthy services out of discovery.
    pub(crate) fn adopt(&self, listing: &Listing, draft: &mut Draft) {
        let local = draft.local.clone();
        for theirs in &listing.services {
            let own =
                local.catalog_service(&Folded::from(&*theirs.id)).filter(|own| own.service.service == theirs.service);
            let Some(own) = own else { continue };
            let adopted = with_catalogs_fields(&own.service, theirs, self.marks.is_overridden(own));
            if adopted != *own.service {
                draft.update_service(own, adopted);
            }
        }
        if self.comparison.has_ended_once {
            return;
        }
        let listed: BTreeMap<_, _> = listing.checks.iter().map(|check| (check.check_id.as_str(), check)).collect();
        for own in local.checks() {
            let id = &own.check.check_id;
            let theirs = listed.get(id.as_str()).filter(|theirs| theirs.service_id == own.check.service_id);
            match (own.basis, theirs.and_then(|theirs| Some((Status::parse(&theirs.status)?, &theirs.output)))) {
                (Basis::Awaited, Some((status, output))) => draft.set_result(id, status, output),
                (Basis::Restored, Some((status, output))) if status > own.status() => {
                    draft.set_result(id, status, output)
                }
                // It gets no result by itself, and its aliases wait for one.
                (Basis::Awaited, None) if own.kind() == Some(Kind::Ttl) => draft.set_result(id, own.status(), ""),
                _ => {}
            }
        }
    }
}

fn with_catalogs_fields(ours: &NodeService, theirs: &NodeService, is_overridden: bool) -> NodeService {
    let tags = if is_overridden { &theirs.tags } else { &ours.tags }.clone();
    let mut addresses = ours.tagged_addresses.clone().unwrap_or_default();
    // The servers remove the address of a service that is no longer linked to a gateway.
    addresses.retain(|name, _| !(theirs.kind == "terminating-gateway" && name.starts_with(GATEWAY_TAG_PREFIX)));
    // They add tagged addresses of their own, under a reserved prefix.
    let reserved = theirs.tagged_addresses.iter().flatten().filter(|(name, _)| name.starts_with("consul-"));
    addresses.extend(reserved.map(|(name, address)| (name.clone(), address.clone())));
    NodeService { tags, tagged_addresses: Some(addresses).filter(|addresses| !addresses.is_empty()), ..ours.clone() }
}

impl Marks {
    /// Marks every difference from the listing. `is_deferred` says whether the output of a check may differ for now.
    pub(super) fn compare(
        &mut self,
        local: &Local,
        listing: &Listing,
        is_latest: bool,
        is_deferred: impl Fn(&Folded) -> bool,
    ) {
        let ours = &local.settings.node;
        let has_node = listing.node.as_ref().is_some_and(|theirs| {
            theirs.id == ours.id
                && theirs.address == ours.address
                && theirs.tagged_addresses == ours.tagged_addresses
                && theirs.meta == ours.meta
                && theirs.locality == ours.locality
        });
        self.judge(Item::Node, "", has_node, is_latest);
        self.compare_services(local, listing, is_latest);
        self.compare_checks(local, listing, is_latest, is_deferred);
    }

    fn judge(&mut self, item: Item, id: &str, is_same: bool, is_latest: bool) {
        if !is_same {
            self.mark(item, id);
        } else if is_latest && self.all.get(&item).is_some_and(|mark| !mark.is_doubtful) {
            self.all.remove(&item);
        }
    }

    fn compare_services(&mut self, local: &Local, listing: &Listing, is_latest: bool) {
        let mut listed: BTreeMap<_, _> =
            listing.services.iter().map(|service| (Folded::from(&*service.id), service)).collect();
        let ids: BTreeSet<_> = local.services().map(|own| Folded::from(&*own.service.id)).collect();
        for (id, own) in ids.iter().filter_map(|id| Some((id, local.catalog_service(id)?))) {
            let (item, theirs) = (Item::Service(id.clone()), listed.remove(id));
            let is_lost = theirs.is_none() && !self.all.contains_key(&item);
            self.judge(
                item.clone(),
                &own.service.id,
                theirs.is_some_and(|theirs| own.service.same_content(theirs)),
                is_latest,
            );
            let Some(mark) = self.all.get_mut(&item) else { continue };
            mark.is_lost |= is_lost;
            mark.index = Some(theirs.map(|theirs| theirs.modify_index).unwrap_or_default());
            if let Some(theirs) = theirs.filter(|_| **id != *SERVERS) {
                let is_other = theirs.service != own.service.service;
                mark.replaces_other = is_other || (mark.replaces_other && !is_latest);
                mark.has_new_tags |= is_other && is_latest;
            }
        }
        for (id, theirs) in listed.into_iter().filter(|(id, _)| **id != *SERVERS && !id.is_empty()) {
            self.mark(Item::Service(id), &theirs.id);
        }
    }

    fn compare_checks(
        &mut self,
        local: &Local,
        listing: &Listing,
        is_latest: bool,
        is_deferred: impl Fn(&Folded) -> bool,
    ) {
        let mut listed: BTreeMap<_, _> =
            listing.checks.iter().map(|check| (Folded::from(&*check.check_id), check)).collect();
        let ids: BTreeSet<_> = local.checks().map(|own| Folded::from(&*own.check.check_id)).collect();
        for (id, own) in ids.iter().filter_map(|id| Some((id, local.catalog_check(id)?))) {
            let (item, theirs) = (Item::Check(id.clone()), listed.remove(id));
            let is_same = theirs.is_some_and(|theirs| self.is_same_check(local, own, theirs, is_deferred(id)));
            self.judge(item.clone(), &own.check.check_id, is_same, is_latest);
            let Some(mark) = self.all.get_mut(&item) else { continue };
            let their_home = theirs.map(|theirs| Folded::from(&*theirs.service_id));
            mark.is_new |= their_home != Some(Folded::from(&*own.check.service_id));
            if is_latest && their_home.is_some() && !mark.is_doubtful {
                mark.homes.clear();
            }
            mark.homes.extend(their_home);
        }

        // The checks that the leader has added stand for changes that the catalog lacks.
        if self.lack_change_until(self.version()) {
            listed.retain(|_, theirs| !unsynced::is_added(theirs));
        }
        for (id, theirs) in listed.into_iter().filter(|(_, theirs)| theirs.check_id != SERF_HEALTH) {
            let home = Folded::from(&*theirs.service_id);
            self.mark(Item::Check(id.clone()), &theirs.check_id).homes.insert(home.clone());
            self.note_lost_check(home, id);
        }
    }

    fn is_same_check(&self, local: &Local, own: &LocalCheck, theirs: &HealthCheck, is_deferred: bool) -> bool {
        let mut expected = HealthCheck::clone(&own.check);
        if is_deferred {
            expected.output.clone_from(&theirs.output);
        }
        // The catalog takes the name and the tags from its own service.
        if let Some(service) = local.catalog_service(&Folded::from(&*expected.service_id)) {
            expected.service_name.clone_from(&service.service.service);
            expected.service_tags.clone_from(if self.is_overridden(service) {
                &theirs.service_tags
            } else {
                &service.service.tags
            });
        }
        expected.same_content(theirs)
    }
}
