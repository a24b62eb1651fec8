//! The services and checks that this agent registered, and which of them still need to be synced to the catalog.
//!
//! A plain value without I/O. [`Local::compare`] marks differences from the catalog, [`Local::steps`] lists the writes
//! that remove them, [`Local::settle`] marks a write as done. Anti-entropy (Consul documentation, "Anti-Entropy") calls
//! these three.
//!
//! Invariants:
//! - When nothing differs there are no steps, and so no writes.
//! - A change of only a check's output waits for `check_update_interval`; a change of status does not.
//! - A check is written with or after its service.
//! - Each service and check is written with its own token; one that is refused does not stop the others.
//! - The tags of a service with `enable_tag_override` belong to the catalog. Ours are written only if the catalog does
//!   not have the service, or if it was registered here again with other tags.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use state::Index;
use state::catalog::{DeregisterRequest, Node, NodeService, Proxy, RegisterRequest};
use state::health::HealthCheck;
use tokio::time::Instant;

/// Where a registration came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A configuration file; registered again at each start and reload.
    Config,
    /// The API; persisted in the data directory.
    Api,
}

/// A service of this agent.
#[derive(Debug, Clone)]
pub struct LocalService {
    /// The service as shown and written: the registration completed with central defaults.
    pub service: Arc<NodeService>,
    /// As it was registered. Registering the same again keeps this pointer.
    pub written: Arc<NodeService>,
    pub token: String,
    pub source: Source,
    /// Registered as the sidecar of another service, and removed with it.
    pub is_sidecar: bool,
    in_sync: bool,
    /// The tags were changed here: they replace the catalog's, even with `enable_tag_override`.
    has_new_tags: bool,
    /// The `ModifyIndex` that the last comparison found in the catalog, zero if the service was not there. `None` if
    /// either side has changed since.
    catalog_index: Option<Index>,
}

impl LocalService {
    /// Whether the catalog's tags replace ours.
    fn is_overridden(&self) -> bool {
        self.service.enable_tag_override && !self.has_new_tags
    }
}

/// A check of this agent.
#[derive(Debug, Clone)]
pub struct LocalCheck {
    pub check: Arc<HealthCheck>,
    pub token: String,
    pub source: Source,
    /// When it became critical, if it still is.
    pub critical_since: Option<Instant>,
    /// It is critical only because it has not run yet.
    pub awaits_result: bool,
    in_sync: bool,
    /// When a deferred output change is to be written.
    deferred_until: Option<Instant>,
    /// The catalog controls the tags of the check's service.
    has_overridden_tags: bool,
}

impl LocalCheck {
    /// Whether this is a TTL check that waits for its last status from the catalog.
    pub(crate) fn awaits_catalog(&self) -> bool {
        self.awaits_result && self.check.r#type == "ttl"
    }

    /// Takes the last result from the catalog.
    fn take_over(&mut self, theirs: &HealthCheck) {
        let check = Arc::make_mut(&mut self.check);
        check.status.clone_from(&theirs.status);
        check.output.clone_from(&theirs.output);
        self.awaits_result = false;
        if check.status != "critical" {
            self.critical_since = None;
        }
    }
}

/// Everything that this agent registered.
#[derive(Debug, Default)]
pub struct Local {
    services: BTreeMap<String, LocalService>,
    checks: BTreeMap<String, LocalCheck>,
    /// The ids of the checks by service id, which is empty for those of the node.
    check_ids: BTreeMap<String, BTreeSet<String>>,
    /// Ids that still have to be removed from the catalog.
    gone_services: BTreeMap<String, ()>,
    gone_checks: BTreeMap<String, ()>,
    node_in_sync: bool,
    was_compared: bool,
}

/// This agent's node as it registers it.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    pub node: Node,
}

/// One write to the catalog.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    Node(Box<RegisterRequest>),
    /// A service, with those of its checks that use the same token.
    Service {
        id: String,
        token: String,
        checks: Vec<String>,
        request: Box<RegisterRequest>,
        /// Write only if the catalog still has the service with this `ModifyIndex` (zero: does not have it). Otherwise
        /// its tags may have changed.
        if_index: Option<Index>,
    },
    Check {
        id: String,
        token: String,
        request: Box<RegisterRequest>,
    },
    RemoveService {
        id: String,
        request: DeregisterRequest,
    },
    RemoveCheck {
        id: String,
        request: DeregisterRequest,
    },
}

impl Step {
    /// What the step is about, for logs.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Step::Node(_) => "node".to_owned(),
            Step::Service { id, .. } => format!("service {id}"),
            Step::Check { id, .. } => format!("check {id}"),
            Step::RemoveService { id, .. } => format!("removal of service {id}"),
            Step::RemoveCheck { id, .. } => format!("removal of check {id}"),
        }
    }

    /// Whether the service or check was registered with a token.
    #[must_use]
    pub fn has_own_token(&self) -> bool {
        matches!(self, Step::Service { token, .. } | Step::Check { token, .. } if !token.is_empty())
    }
}

/// Says which tasks the agent must wake after a check has run. Each of these tasks scans all checks or services, so an
/// unchanged result wakes none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckUpdate {
    None,
    /// Anti-entropy must run. The check is not in the catalog yet, or its new output must be written later.
    Pending,
    /// The catalog and alias checks must be updated at once.
    Changed,
}

impl Local {
    /// The service with this id.
    #[must_use]
    pub fn service(&self, id: &str) -> Option<&LocalService> {
        self.services.get(id)
    }

    /// All services in id order.
    pub fn services(&self) -> impl Iterator<Item = &LocalService> {
        self.services.values()
    }

    /// The check with this id.
    #[must_use]
    pub fn check(&self, id: &str) -> Option<&LocalCheck> {
        self.checks.get(id)
    }

    /// All checks in id order.
    pub fn checks(&self) -> impl Iterator<Item = &LocalCheck> {
        self.checks.values()
    }

    /// The checks of a service, or of the node if the id is empty, in id order.
    pub fn checks_of<'a>(&'a self, service_id: &'a str) -> impl Iterator<Item = &'a LocalCheck> {
        self.check_ids.get(service_id).into_iter().flatten().filter_map(|id| self.checks.get(id))
    }

    /// Adds or replaces a service.
    pub fn put_service(&mut self, service: NodeService, token: String, source: Source, is_sidecar: bool) {
        let id = service.id.clone();
        // With another name it is another service, and the new token may not be allowed to replace the old one.
        let is_renamed = self.services.get(&id).is_some_and(|existing| existing.service.service != service.service);
        // The catalog may still have what was removed here, and its tags must not come back.
        let was_removed = self.gone_services.remove(&id).is_some() || is_renamed;
        if is_renamed {
            self.gone_services.insert(id.clone(), ());
        }
        let existing = self.services.get(&id);
        let unchanged = existing.filter(|existing| *existing.written == service);
        let written = unchanged.map_or_else(|| Arc::new(service), |existing| Arc::clone(&existing.written));
        let has_same_tags = existing.is_none_or(|existing| existing.written.tags == written.tags);
        let has_new_tags = was_removed || !has_same_tags || existing.is_some_and(|existing| existing.has_new_tags);
        let service = match existing {
            // If the definition is unchanged, keep the central defaults that were added.
            Some(existing) if existing.written == written => Arc::clone(&existing.service),
            Some(existing) if has_same_tags && written.enable_tag_override && existing.is_overridden() => {
                Arc::new(NodeService { tags: existing.service.tags.clone(), ..NodeService::clone(&written) })
            }
            _ => Arc::clone(&written),
        };
        let service = LocalService {
            service,
            written,
            token,
            source,
            is_sidecar,
            in_sync: false,
            has_new_tags,
            catalog_index: None,
        };
        self.services.insert(id, service);
    }

    /// Adds central defaults to the proxy of a service, unless it was registered differently meanwhile. Returns whether
    /// this changed anything.
    pub fn complete_service(&mut self, written: &Arc<NodeService>, proxy: Proxy) -> bool {
        match self.services.get_mut(&written.id) {
            Some(local) if Arc::ptr_eq(&local.written, written) && local.service.proxy != proxy => {
                Arc::make_mut(&mut local.service).proxy = proxy;
                local.in_sync = false;
                true
            }
            _ => false,
        }
    }

    /// Removes a service; its checks stay until removed. Returns whether it existed.
    pub fn remove_service(&mut self, id: &str) -> bool {
        let known = self.services.remove(id).is_some();
        if known {
            self.gone_services.insert(id.to_owned(), ());
        }
        known
    }

    /// Adds or replaces a check. An unchanged check keeps its status.
    pub fn put_check(&mut self, check: HealthCheck, token: String, source: Source, now: Instant) {
        let id = check.check_id.clone();
        if self.checks.get(&id).is_some_and(|existing| existing.check.service_id != check.service_id) {
            self.gone_checks.insert(id.clone(), ());
        } else {
            self.gone_checks.remove(&id);
        }
        let critical_since = (check.status == "critical").then(|| {
            let known = self.checks.get(&id).and_then(|existing| existing.critical_since);
            known.unwrap_or(now)
        });
        let awaits_result = self.checks.get(&id).is_some_and(|existing| existing.awaits_result);
        self.forget_check(&id);
        self.check_ids.entry(check.service_id.clone()).or_default().insert(id.clone());
        let check = LocalCheck {
            check: Arc::new(check),
            token,
            source,
            critical_since,
            awaits_result,
            in_sync: false,
            deferred_until: None,
            has_overridden_tags: false,
        };
        self.checks.insert(id, check);
    }

    /// Notes that a check has not run yet, so that its status means nothing.
    pub fn await_result(&mut self, id: &str) {
        if let Some(local) = self.checks.get_mut(id) {
            local.awaits_result = true;
        }
    }

    /// Removes a check. Returns whether it existed.
    pub fn remove_check(&mut self, id: &str) -> bool {
        let known = self.forget_check(id);
        if known {
            self.gone_checks.insert(id.to_owned(), ());
        }
        known
    }

    fn forget_check(&mut self, id: &str) -> bool {
        let Some(local) = self.checks.remove(id) else { return false };
        let service_id = &local.check.service_id;
        if self.check_ids.get_mut(service_id).is_some_and(|ids| ids.remove(id) && ids.is_empty()) {
            self.check_ids.remove(service_id);
        }
        true
    }

    /// Records the result of a check.
    ///
    /// `defer` is `check_update_interval` with its stagger; zero writes output changes at once.
    pub fn update_check(&mut self, id: &str, status: &str, output: &str, defer: Duration, now: Instant) -> CheckUpdate {
        let Some(local) = self.checks.get_mut(id) else { return CheckUpdate::None };
        let is_first = std::mem::take(&mut local.awaits_result);
        if status == "critical" {
            local.critical_since.get_or_insert(now);
        } else {
            local.critical_since = None;
        }
        let as_before = if local.in_sync { CheckUpdate::None } else { CheckUpdate::Pending };
        if local.check.status == status && local.check.output == output {
            return if is_first { CheckUpdate::Changed } else { as_before };
        }
        let same_status = local.check.status == status && !is_first;
        let check = Arc::make_mut(&mut local.check);
        status.clone_into(&mut check.status);
        output.clone_into(&mut check.output);
        if same_status && !defer.is_zero() {
            let was_deferred = local.deferred_until.is_some();
            local.deferred_until.get_or_insert(now + defer);
            return if was_deferred { as_before } else { CheckUpdate::Pending };
        }
        local.in_sync = false;
        local.deferred_until = None;
        CheckUpdate::Changed
    }

    /// Marks the deferred output changes that are due. Returns when the next one is.
    pub fn wake_deferred(&mut self, now: Instant) -> Option<Instant> {
        for local in self.checks.values_mut() {
            if local.deferred_until.is_some_and(|due| due <= now) {
                local.deferred_until = None;
                local.in_sync = false;
            }
        }
        self.checks.values().filter_map(|local| local.deferred_until).min()
    }

    /// Whether something waits to be written.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        !self.node_in_sync
            || !self.gone_services.is_empty()
            || !self.gone_checks.is_empty()
            || self.services.values().any(|service| !service.in_sync)
            || self.checks.values().any(|check| !check.in_sync)
    }

    /// Whether the catalog must be compared before anything is written: tags that belong to it may have changed.
    #[must_use]
    pub fn needs_comparison(&self) -> bool {
        self.services.values().any(|local| !local.in_sync && local.is_overridden() && local.catalog_index.is_none())
    }

    /// Records that this service was changed in the catalog by another client.
    pub fn note_conflict(&mut self, service_id: &str) {
        if let Some(local) = self.services.get_mut(service_id) {
            local.catalog_index = None;
        }
    }

    /// Marks every difference from the catalog's records of this node.
    ///
    /// The first time, checks that have not run yet adopt their status in the catalog, so that restarting the agent
    /// does not take healthy services out of discovery.
    pub fn compare<'a>(
        &mut self,
        identity: &Identity,
        node: Option<&Node>,
        services: impl IntoIterator<Item = &'a NodeService>,
        checks: impl IntoIterator<Item = &'a HealthCheck>,
    ) {
        let ours = &identity.node;
        self.node_in_sync = node.is_some_and(|theirs| {
            theirs.id == ours.id
                && theirs.address == ours.address
                && theirs.tagged_addresses == ours.tagged_addresses
                && theirs.meta == ours.meta
                && theirs.locality == ours.locality
        });
        for local in self.checks.values_mut() {
            let service = self.services.get(&local.check.service_id);
            local.has_overridden_tags = service.is_some_and(LocalService::is_overridden);
        }
        for local in self.services.values_mut() {
            local.catalog_index = Some(Index::default());
        }
        let mut services: BTreeMap<&str, &NodeService> =
            services.into_iter().map(|service| (service.id.as_str(), service)).collect();
        self.gone_services.clear();
        for (id, local) in &mut self.services {
            let theirs = services.remove(id.as_str());
            // Another service has this id. Our service's token may not be allowed to replace it, but the agent's may
            // remove it.
            if id != "consul" && theirs.is_some_and(|theirs| theirs.service != local.service.service) {
                self.gone_services.insert(id.clone(), ());
            }
            local.in_sync = theirs.is_some_and(|theirs| same_service(local, theirs));
        }
        // The servers register their own service; it is not ours to remove.
        self.gone_services.extend(services.into_keys().filter(|id| *id != "consul").map(|id| (id.to_owned(), ())));
        let mut checks: BTreeMap<&str, &HealthCheck> =
            checks.into_iter().map(|check| (check.check_id.as_str(), check)).collect();
        let is_first = !std::mem::replace(&mut self.was_compared, true);
        self.gone_checks.clear();
        for (id, local) in &mut self.checks {
            let theirs = checks.remove(id.as_str());
            if theirs.is_some_and(|theirs| theirs.service_id != local.check.service_id) {
                self.gone_checks.insert(id.clone(), ());
            }
            local.in_sync = theirs.is_some_and(|theirs| {
                if is_first && local.awaits_result {
                    local.take_over(theirs);
                }
                same_check(local, theirs)
            });
            if local.awaits_catalog() {
                local.awaits_result = false;
            }
        }
        self.gone_checks.extend(checks.into_keys().filter(|id| *id != "serfHealth").map(|id| (id.to_owned(), ())));
    }

    /// The pending writes: the node, then removals, then services with their checks, then the other checks.
    #[must_use]
    pub fn steps(&self, identity: &Identity) -> Vec<Step> {
        let mut steps = Vec::new();
        let node = &identity.node;
        let base = |skip_node_update: bool| RegisterRequest {
            datacenter: node.datacenter.clone(),
            id: node.id.clone(),
            node: node.node.clone(),
            address: node.address.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            node_meta: node.meta.clone(),
            locality: node.locality.clone(),
            skip_node_update,
            ..RegisterRequest::default()
        };
        if !self.node_in_sync {
            steps.push(Step::Node(Box::new(base(false))));
        }
        let removal = |service_id: &str, check_id: &str| DeregisterRequest {
            datacenter: node.datacenter.clone(),
            node: node.node.clone(),
            service_id: service_id.to_owned(),
            check_id: check_id.to_owned(),
            ..DeregisterRequest::default()
        };
        for id in self.gone_services.keys() {
            steps.push(Step::RemoveService { id: id.clone(), request: removal(id, "") });
        }
        for id in self.gone_checks.keys() {
            steps.push(Step::RemoveCheck { id: id.clone(), request: removal("", id) });
        }
        let mut ride: BTreeSet<&str> = BTreeSet::new();
        for (id, local) in self.services.iter().filter(|(_, local)| !local.in_sync) {
            let riders: Vec<&LocalCheck> =
                self.checks_of(id).filter(|check| !check.in_sync && check.token == local.token).collect();
            ride.extend(riders.iter().map(|check| check.check.check_id.as_str()));
            let request = RegisterRequest {
                service: Some(Arc::clone(&local.service)),
                checks: riders.iter().map(|check| HealthCheck::clone(&check.check)).collect(),
                ..base(true)
            };
            steps.push(Step::Service {
                id: id.clone(),
                token: local.token.clone(),
                checks: riders.iter().map(|check| check.check.check_id.clone()).collect(),
                request: Box::new(request),
                if_index: local.is_overridden().then(|| local.catalog_index.unwrap_or_default()),
            });
        }
        for (id, local) in &self.checks {
            // A registration adds its checks first, and then their service.
            let service_id = &local.check.service_id;
            let lacks_service = !service_id.is_empty() && !self.services.contains_key(service_id);
            if local.in_sync || ride.contains(id.as_str()) || lacks_service {
                continue;
            }
            // A check never carries its service along: the service would be written with the check's token.
            let request = RegisterRequest { checks: vec![HealthCheck::clone(&local.check)], ..base(true) };
            steps.push(Step::Check { id: id.clone(), token: local.token.clone(), request: Box::new(request) });
        }
        steps
    }

    /// Marks a step as done, or as denied (it is then skipped until the next comparison).
    pub fn settle(&mut self, step: &Step) {
        match step {
            Step::Node(_) => self.node_in_sync = true,
            Step::Service { id, checks, request, .. } => {
                if let Some(local) = self.services.get_mut(id)
                    && request.service.as_ref() == Some(&local.service)
                {
                    local.in_sync = true;
                    local.has_new_tags = false;
                    local.catalog_index = None;
                }
                for (id, written) in checks.iter().zip(&request.checks) {
                    self.settle_check(id, std::slice::from_ref(written));
                }
            }
            Step::Check { id, request, .. } => self.settle_check(id, &request.checks),
            Step::RemoveService { id, .. } => {
                self.gone_services.remove(id);
            }
            Step::RemoveCheck { id, .. } => {
                self.gone_checks.remove(id);
            }
        }
    }

    /// The check is in sync only if it has not changed since it was written.
    fn settle_check(&mut self, id: &str, written: &[HealthCheck]) {
        if let Some(local) = self.checks.get_mut(id) {
            local.in_sync = written.iter().any(|check| *check == *local.check);
        }
    }
}

/// Compares a service with the catalog's, adopting the fields that the catalog controls (overridden tags).
fn same_service(local: &mut LocalService, theirs: &NodeService) -> bool {
    local.catalog_index = Some(theirs.modify_index);
    if local.is_overridden() && local.service.tags != theirs.tags {
        Arc::make_mut(&mut local.service).tags.clone_from(&theirs.tags);
    }
    // The servers add tagged addresses of their own, under a reserved prefix.
    let reserved: BTreeMap<_, _> = theirs
        .tagged_addresses
        .iter()
        .flatten()
        .filter(|(name, _)| name.starts_with("consul-"))
        .map(|(name, address)| (name.clone(), address.clone()))
        .collect();
    let is_gateway = theirs.kind == "terminating-gateway";
    if is_gateway || !reserved.is_empty() {
        let ours = Arc::make_mut(&mut local.service);
        let mut addresses = ours.tagged_addresses.take().unwrap_or_default();
        // They also remove the address of a service that is no longer linked to a gateway.
        addresses.retain(|name, _| !(is_gateway && name.starts_with(state::virtual_ip::GATEWAY_TAG_PREFIX)));
        addresses.extend(reserved);
        ours.tagged_addresses = Some(addresses).filter(|addresses| !addresses.is_empty());
    }
    let ours = &local.service;
    ours.same_content(theirs)
}

fn same_check(local: &LocalCheck, theirs: &HealthCheck) -> bool {
    let ours = &local.check;
    if local.deferred_until.is_none() && !local.has_overridden_tags {
        return ours.same_content(theirs);
    }
    let mut theirs = theirs.clone();
    if local.deferred_until.is_some() {
        // Output changes are written separately, with a delay.
        theirs.output.clone_from(&ours.output);
    }
    if local.has_overridden_tags {
        // The catalog takes them from its own service.
        theirs.service_tags.clone_from(&ours.service_tags);
    }
    ours.same_content(&theirs)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use state::catalog::{Node, NodeService};
    use state::health::HealthCheck;
    use tokio::time::Instant;

    use super::{CheckUpdate, Identity, Local, Source, Step};

    fn identity() -> Identity {
        Identity { node: Node { node: "n1".into(), address: "127.0.0.1".into(), ..Node::default() } }
    }

    fn service(id: &str) -> NodeService {
        NodeService { id: id.into(), service: id.into(), ..NodeService::default() }
    }

    fn check(id: &str, service: &str, status: &str) -> HealthCheck {
        HealthCheck {
            node: "n1".into(),
            check_id: id.into(),
            service_id: service.into(),
            status: status.into(),
            ..HealthCheck::default()
        }
    }

    fn settle_all(local: &mut Local) -> Vec<Step> {
        let steps = local.steps(&identity());
        for step in &steps {
            local.settle(step);
        }
        steps
    }

    #[test]
    fn no_differences_means_no_steps() {
        let mut local = Local::default();
        local.put_service(service("web"), String::new(), Source::Api, false);
        local.put_check(check("c", "web", "passing"), String::new(), Source::Api, Instant::now());
        assert_eq!(settle_all(&mut local).len(), 2, "the node, and the service with its check");
        assert!(!local.is_dirty());
        local.compare(&identity(), Some(&identity().node), [&service("web")], [&check("c", "web", "passing")]);
        assert_eq!(local.steps(&identity()), []);
    }

    #[test]
    fn a_check_waits_for_its_service() {
        let mut local = Local::default();
        local.put_check(check("c", "web", "passing"), String::new(), Source::Api, Instant::now());
        assert!(matches!(settle_all(&mut local)[..], [Step::Node(_)]));
        local.put_service(service("web"), String::new(), Source::Api, false);
        assert!(matches!(&settle_all(&mut local)[..], [Step::Service { checks, .. }] if *checks == ["c"]));
    }

    #[test]
    fn the_catalog_is_synced_to_local_state() {
        let mut local = Local::default();
        local.put_service(service("web"), String::new(), Source::Api, false);
        settle_all(&mut local);
        let stray = [service("old"), service("consul")];
        let checks = [check("serfHealth", "", "passing"), check("stray", "", "passing")];
        local.compare(&identity(), Some(&identity().node), stray.iter(), checks.iter());
        let kinds: Vec<_> = local
            .steps(&identity())
            .into_iter()
            .map(|step| match step {
                Step::RemoveService { id, .. } => format!("-service {id}"),
                Step::RemoveCheck { id, .. } => format!("-check {id}"),
                Step::Service { id, .. } => format!("+service {id}"),
                other => format!("{other:?}"),
            })
            .collect();
        assert_eq!(kinds, ["-service old", "-check stray", "+service web"]);
    }

    #[test]
    fn conflicting_entries_are_removed_before_registering() {
        let (mut local, now) = (Local::default(), Instant::now());
        local.put_service(service("web"), String::new(), Source::Api, false);
        local.put_check(check("c", "web", "passing"), String::new(), Source::Api, now);
        settle_all(&mut local);
        let theirs = NodeService { service: "other".into(), ..service("web") };
        local.compare(&identity(), Some(&identity().node), [&theirs], [&check("c", "db", "passing")]);
        let names: Vec<_> = settle_all(&mut local).iter().map(Step::name).collect();
        assert_eq!(names, ["removal of service web", "removal of check c", "service web"]);
        assert!(!local.is_dirty());
    }

    #[test]
    fn an_entry_whose_service_changes_is_removed_first() {
        let (mut local, now) = (Local::default(), Instant::now());
        local.put_service(service("web"), String::new(), Source::Config, false);
        local.put_check(check("c", "web", "passing"), String::new(), Source::Config, now);
        settle_all(&mut local);
        let renamed = NodeService { service: "other".into(), ..service("web") };
        local.put_service(renamed.clone(), String::new(), Source::Config, false);
        local.put_check(check("c", "", "passing"), String::new(), Source::Config, now);
        let names: Vec<_> = settle_all(&mut local).iter().map(Step::name).collect();
        assert_eq!(names, ["removal of service web", "removal of check c", "service web", "check c"]);
        local.put_service(renamed, String::new(), Source::Config, false);
        let names: Vec<_> = settle_all(&mut local).iter().map(Step::name).collect();
        assert_eq!(names, ["service web"]);
    }

    #[test]
    fn output_changes_wait_and_status_changes_do_not() {
        let (mut local, now, defer) = (Local::default(), Instant::now(), Duration::from_secs(300));
        local.put_check(check("c", "", "passing"), String::new(), Source::Api, now);
        settle_all(&mut local);
        let mut pass = |output| local.update_check("c", "passing", output, defer, now);
        assert_eq!(
            ["text", "text", "new text"].map(&mut pass),
            [CheckUpdate::Pending, CheckUpdate::None, CheckUpdate::None]
        );
        assert!(!local.is_dirty());
        assert_eq!(local.wake_deferred(now), Some(now + defer));
        assert_eq!(local.update_check("c", "critical", "new text", defer, now), CheckUpdate::Changed);
        assert!(local.is_dirty());
        settle_all(&mut local);
        local.update_check("c", "critical", "later", defer, now);
        assert_eq!(local.wake_deferred(now + defer), None);
        assert!(local.is_dirty());
    }

    #[test]
    fn a_change_while_writing_is_written_again() {
        let (mut local, now) = (Local::default(), Instant::now());
        local.put_check(check("c", "", "passing"), String::new(), Source::Api, now);
        let steps = local.steps(&identity());
        local.update_check("c", "critical", "", Duration::ZERO, now);
        for step in &steps {
            local.settle(step);
        }
        assert!(local.is_dirty());
    }

    #[test]
    fn the_first_comparison_keeps_the_last_status_of_checks_that_have_not_run() {
        let (mut local, now) = (Local::default(), Instant::now());
        for id in ["fresh", "ran"] {
            local.put_check(check(id, "", "critical"), String::new(), Source::Config, now);
            local.await_result(id);
        }
        local.update_check("ran", "critical", "refused", Duration::ZERO, now);
        let status = |local: &Local, id: &str| local.check(id).unwrap().check.status.clone();
        let theirs = [check("fresh", "", "passing"), check("ran", "", "passing")];
        local.compare(&identity(), Some(&identity().node), [], theirs.iter());
        assert_eq!((status(&local, "fresh"), status(&local, "ran")), ("passing".to_owned(), "critical".to_owned()));
        assert_eq!(local.steps(&identity()).len(), 1, "only the check that ran is written");
        // A check that is registered later does not adopt a status from the catalog.
        local.put_check(check("late", "", "critical"), String::new(), Source::Api, now);
        local.await_result("late");
        local.compare(&identity(), Some(&identity().node), [], [&check("late", "", "passing")]);
        assert_eq!(status(&local, "late"), "critical");
    }

    #[test]
    fn overridden_tags_are_the_catalogs() {
        let mut local = Local::default();
        local.put_service(
            NodeService { enable_tag_override: true, ..service("web") },
            String::new(),
            Source::Api,
            false,
        );
        settle_all(&mut local);
        let theirs = NodeService { enable_tag_override: true, tags: vec!["x".into()], ..service("web") };
        local.compare(&identity(), Some(&identity().node), [&theirs], []);
        assert!(!local.is_dirty());
        assert_eq!(local.service("web").unwrap().service.tags, ["x"]);
    }
}
