//! The services and checks of an agent, as an immutable value. A clone costs a few pointers.
//!
//! Invariants: the indexes change only together with the records.
//! Not here: what may be changed, and what follows from it (`change`).

use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use state::Folded;
use state::catalog::{ExposePath, NodeService};
use state::health::{HealthCheck, is_maintenance};

use crate::Settings;
use crate::change::exposed::Exposure;
use crate::change::restore::Startup;
use crate::check::Status;
use crate::check::definition::{CheckType, Kind};
use crate::id::{Id, spellings};
use crate::store::files::StoredRemoval;
use crate::sync::Item;

/// Where a registration came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A configuration file; registered again at each start and reload.
    Config,
    /// The API; stored in the data directory.
    Api,
}

/// A service of this agent.
#[derive(Debug, Clone)]
pub struct LocalService {
    /// The service as it is shown and written: with central defaults, and with what the catalog controls.
    pub service: Arc<NodeService>,
    /// As it was registered. Registering the same again keeps this pointer.
    pub written: Arc<NodeService>,
    pub token: String,
    pub source: Source,
    /// Registered as the sidecar of another service, and removed with it.
    pub is_sidecar: bool,
    /// Higher for a later registration.
    pub(crate) serial: u64,
}

/// A check of this agent.
#[derive(Debug, Clone)]
pub struct LocalCheck {
    /// The check as it is shown and written, with its last result.
    pub check: Arc<HealthCheck>,
    /// As it was registered, before its first result.
    pub(crate) initial: Arc<HealthCheck>,
    /// `None` for maintenance mode.
    pub definition: Option<Arc<CheckType>>,
    pub token: String,
    pub source: Source,
    pub(crate) basis: Basis,
    /// When its deregistration timer starts, if it is critical. That is the first failure of a regular run or of a TTL.
    pub(crate) critical_since: Option<Duration>,
    pub(crate) exposure: Option<Arc<Exposure>>,
    /// Changes whenever the check has to start again. Results of earlier runs are ignored.
    pub(crate) run: u64,
    /// Orders the registrations of a shared ID. `None` if it was restored or renamed since its last one.
    pub(crate) claim: Option<u64>,
}

/// What the status of a check is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// A result, or the definition.
    Known,
    /// It is critical only because it has no result yet.
    Awaited,
    /// A file from before the start. A later status may not have reached the disk.
    Restored,
    /// It cannot run, and stays critical. The output says why.
    Broken,
}

impl LocalCheck {
    #[must_use]
    pub fn kind(&self) -> Option<Kind> {
        self.definition.as_ref().filter(|_| self.basis != Basis::Broken)?.kind()
    }

    /// Whether it is critical, although no regular run has failed.
    #[must_use]
    pub fn has_unconfirmed_failure(&self) -> bool {
        let has_runs = self.definition.as_ref().is_some_and(|definition| !definition.interval.is_zero());
        has_runs && self.basis == Basis::Known && self.status() == Status::Critical && self.critical_since.is_none()
    }

    pub(crate) fn status(&self) -> Status {
        Status::parse(&self.check.status).unwrap_or(Status::Critical)
    }
}

/// The health of one service of this agent.
#[derive(Debug, Clone)]
pub struct Health {
    /// `passing`, `warning`, `critical` or `maintenance`: the worst of node and service checks.
    pub status: &'static str,
    pub service: Arc<NodeService>,
    pub checks: Vec<Arc<HealthCheck>>,
}

/// Everything that an agent has registered.
#[derive(Debug, Clone)]
pub struct Local {
    pub(crate) settings: Arc<Settings>,
    services: OrdMap<Id, Arc<LocalService>>,
    checks: OrdMap<Id, Arc<LocalCheck>>,
    /// The checks by the ID of their service, which is empty for those of the node.
    by_service: OrdSet<(Folded, Id)>,
    /// The alias checks with a target on this agent, by the ID of that service.
    aliases: OrdSet<(Folded, Id)>,
    /// The proxies with `expose.checks`, and the checks that they expose.
    exposing: OrdSet<Id>,
    exposed: OrdSet<Id>,
    /// What was removed here, and may still be in the catalog.
    pub(crate) removed: OrdMap<Item, Arc<StoredRemoval>>,
    /// What the data directory has for the services and checks of the configuration, until they are registered.
    pub(crate) startup: Option<Arc<Startup>>,
    serial: u64,
}

impl Local {
    pub(crate) fn new(settings: Settings) -> Self {
        Local {
            settings: Arc::new(settings),
            services: OrdMap::new(),
            checks: OrdMap::new(),
            by_service: OrdSet::new(),
            aliases: OrdSet::new(),
            exposing: OrdSet::new(),
            exposed: OrdSet::new(),
            removed: OrdMap::new(),
            startup: None,
            serial: 0,
        }
    }

    /// The service with this ID.
    #[must_use]
    pub fn service(&self, id: &str) -> Option<&LocalService> {
        self.services.get(&Id::new(id)).map(Arc::as_ref)
    }

    /// All services, in the order of their IDs in lower case.
    pub fn services(&self) -> impl Iterator<Item = &LocalService> {
        self.services.values().map(Arc::as_ref)
    }

    /// The check with this ID.
    #[must_use]
    pub fn check(&self, id: &str) -> Option<&LocalCheck> {
        self.checks.get(&Id::new(id)).map(Arc::as_ref)
    }

    /// All checks, in the order of their IDs in lower case.
    pub fn checks(&self) -> impl Iterator<Item = &LocalCheck> {
        self.checks.values().map(Arc::as_ref)
    }

    /// The checks of a service, or of the node if the ID is empty.
    pub fn checks_of<'a>(&'a self, service_id: &'a str) -> impl Iterator<Item = &'a LocalCheck> {
        let checks = under(&self.by_service, &Folded::from(service_id)).filter_map(|id| self.checks.get(id));
        checks.map(Arc::as_ref).filter(move |own| own.check.service_id == service_id)
    }

    /// The checks of a service and of the node, in the order of their IDs.
    pub(crate) fn checks_concerning<'a>(&'a self, service_id: &'a str) -> Vec<&'a LocalCheck> {
        let of_node = self.checks_of("").filter(|_| !service_id.is_empty());
        let mut checks: Vec<_> = of_node.chain(self.checks_of(service_id)).collect();
        checks.sort_by_key(|own| &own.check.check_id);
        checks
    }

    /// The health of one service; `None` if it is not registered here.
    #[must_use]
    pub fn health(&self, service_id: &str) -> Option<Health> {
        let service = Arc::clone(&self.service(service_id)?.service);
        let checks = self.checks_concerning(service_id);
        let status = if checks.iter().any(|own| is_maintenance(&own.check.check_id)) {
            "maintenance"
        } else {
            checks.iter().map(|own| own.status()).max().unwrap_or(Status::Passing).as_str()
        };
        Some(Health { status, service, checks: checks.iter().map(|own| Arc::clone(&own.check)).collect() })
    }

    /// The services that the catalog should have, each with the worst of its own and the node's checks. That is `None`
    /// if it depends on a check without a result.
    pub fn known_statuses(&self) -> impl Iterator<Item = (&NodeService, Option<Status>)> {
        let of_node = self.known_status("");
        let listed = self.services().filter_map(|own| self.catalog_service(&Folded::from(&*own.service.id)));
        listed.map(move |own| (&*own.service, worse(of_node, self.known_status(&own.service.id))))
    }

    /// The same for the checks of one service alone, or with an empty ID for those of the node.
    #[must_use]
    pub fn known_status(&self, service_id: &str) -> Option<Status> {
        let statuses = self.checks_of(service_id).map(|own| self.is_certain(own).then(|| own.status()));
        statuses.fold(Some(Status::Passing), worse)
    }

    /// An alias of another node is also critical if no server answers. So is a sidecar's alias of its service then.
    fn is_certain(&self, own: &LocalCheck) -> bool {
        let may_lack_servers = |own: &LocalCheck| {
            own.status() == Status::Critical && own.definition.as_ref().is_some_and(|own| !own.alias_node.is_empty())
        };
        let target = own.definition.as_ref().map(|own| own.alias_service.as_str()).filter(|id| !id.is_empty());

        let mut involved = target.into_iter().flat_map(|id| self.checks_of(id).chain(self.checks_of(""))).chain([own]);
        own.basis != Basis::Awaited && !involved.any(may_lack_servers)
    }

    /// The IDs of the services that were removed here, and may still be in the catalog.
    pub fn removed_services(&self) -> impl Iterator<Item = &str> {
        self.removed.keys().filter_map(|item| if let Item::Service(id) = item { Some(&**id) } else { None })
    }

    /// The paths that a proxy has to serve for checks.
    #[must_use]
    pub fn exposed_paths(&self, proxy_id: &str) -> Vec<ExposePath> {
        let exposures = self.exposed_checks().filter_map(|own| own.exposure.as_ref());
        exposures.filter(|exposure| exposure.proxy_id == proxy_id).map(|exposure| exposure.path.clone()).collect()
    }

    pub(crate) fn exposed_checks(&self) -> impl Iterator<Item = &LocalCheck> {
        self.exposed.iter().filter_map(|id| self.checks.get(id)).map(Arc::as_ref)
    }

    pub(crate) fn exposing_proxies(&self) -> impl Iterator<Item = &LocalService> {
        self.exposing.iter().filter_map(|id| self.services.get(id)).map(Arc::as_ref)
    }

    /// The aliases that depend on the checks of this service. All of them depend on those of the node.
    pub(crate) fn aliases_of(&self, service_id: &Folded) -> Vec<Id> {
        if service_id.is_empty() {
            return self.aliases.iter().map(|(_, id)| id.clone()).collect();
        }
        under(&self.aliases, service_id).cloned().collect()
    }

    pub(crate) fn alias_count(&self) -> usize {
        self.aliases.len()
    }

    pub(crate) fn services_like(&self, id: &Folded) -> impl Iterator<Item = &LocalService> + use<'_> {
        spellings(&self.services, id).map(Arc::as_ref)
    }

    pub(crate) fn checks_like(&self, id: &Folded) -> impl Iterator<Item = &LocalCheck> + use<'_> {
        spellings(&self.checks, id).map(Arc::as_ref)
    }

    pub(crate) fn checks_with_prefix(&self, prefix: Folded) -> impl Iterator<Item = &LocalCheck> {
        let from = self.checks.range(Id::first(&prefix)..);
        from.take_while(move |(id, _)| id.folded.starts_with(&*prefix)).map(|(_, own)| &**own)
    }

    /// The service that the catalog should have under this ID: of several spellings, the last one that was registered.
    pub(crate) fn catalog_service(&self, id: &Folded) -> Option<&LocalService> {
        self.services_like(id).max_by_key(|own| own.serial)
    }

    /// The check that the catalog should have under this ID: of several spellings, the one with the worst status.
    pub(crate) fn catalog_check(&self, id: &Folded) -> Option<&LocalCheck> {
        self.checks_like(id).max_by_key(|own| (own.status(), own.run))
    }

    /// The checks that the catalog should have for a service.
    pub(crate) fn catalog_checks_of(
        &self,
        service_id: &Folded,
    ) -> impl Iterator<Item = (&Folded, &LocalCheck)> + use<'_> {
        under(&self.by_service, service_id).filter_map(|id| {
            let own = self.catalog_check(&id.folded).filter(|own| *own.check.check_id == *id.exact)?;
            Some((&id.folded, own))
        })
    }

    pub(crate) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Stores a service, or removes it. Returns the one that had the ID.
    pub(crate) fn set_service(&mut self, id: &str, own: Option<LocalService>) -> Option<Arc<LocalService>> {
        let id = Id::new(id);
        if own.as_ref().is_some_and(|own| own.service.proxy.expose.checks) {
            self.exposing.insert(id.clone());
        } else {
            self.exposing.remove(&id);
        }
        match own {
            Some(own) => self.services.insert(id, Arc::new(own)),
            None => self.services.remove(&id),
        }
    }

    /// Stores a check, or removes it. Returns the one that had the ID.
    pub(crate) fn set_check(&mut self, id: &str, own: Option<LocalCheck>) -> Option<Arc<LocalCheck>> {
        let id = Id::new(id);
        let old = self.checks.get(&id).cloned();
        let node = &self.settings.node.node;
        let keys = |key: &dyn Fn(&LocalCheck) -> Option<Folded>| {
            [old.as_deref(), own.as_ref()].map(|own| Some((key(own?)?, id.clone())))
        };
        move_key(&mut self.by_service, keys(&|own| Some(Folded::from(&*own.check.service_id))));
        move_key(&mut self.aliases, keys(&|own| Some(Folded::from(&*own.local_alias(node)?.service_id))));
        let exposed = [old.as_deref(), own.as_ref()].map(|own| own?.exposure.as_ref().map(|_| id.clone()));
        move_key(&mut self.exposed, exposed);
        match own {
            Some(own) => self.checks.insert(id, Arc::new(own)),
            None => self.checks.remove(&id),
        }
    }
}

fn worse(one: Option<Status>, other: Option<Status>) -> Option<Status> {
    one.max(other).filter(|worst| *worst == Status::Critical || one.min(other).is_some())
}

fn under<'a>(index: &'a OrdSet<(Folded, Id)>, key: &Folded) -> impl Iterator<Item = &'a Id> + use<'a> {
    let (key, first) = (key.clone(), Id::new(""));
    index.range((key.clone(), first)..).take_while(move |(other, _)| *other == key).map(|(_, id)| id)
}

fn move_key<K: Ord + Clone>(index: &mut OrdSet<K>, [old, new]: [Option<K>; 2]) {
    if old == new {
        return;
    }
    if let Some(old) = old {
        index.remove(&old);
    }
    index.extend(new);
}
