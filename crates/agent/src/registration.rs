//! Registration, deregistration and maintenance mode of services and checks, for the agent API.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use state::Error;
use state::catalog::NodeService;
use state::health::{HealthCheck, NODE_MAINTENANCE, SERVICE_MAINTENANCE, is_maintenance};
use tokio::time::Instant;
use wire::duration::GoDuration;

use crate::Agent;
use crate::check::Report;
use crate::check::running::Counts;
use crate::check::script::{Allowed, Origin, permission};
use crate::check::ttl::{PersistedState, no_ttl_text};
use crate::local::Source;
use crate::persist::{PersistedCheck, PersistedService};
use crate::service::ServiceDefinition;
use crate::sidecar::{self, Sidecar};
use ::local::check::Status;
use ::local::check::definition::{CheckDefinition, CheckType, Kind};

/// How long a registration request waits until the catalog has the change.
const SYNC_WAIT: Duration = Duration::from_millis(500);
const NODE_REASON: &str =
    "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";
const SERVICE_REASON: &str =
    "Maintenance mode is enabled for this service, but no reason was provided. This is a default message.";

/// The health of one service of this agent.
#[derive(Debug, Clone)]
pub struct Health {
    /// `passing`, `warning`, `critical` or `maintenance`: the worst of node and service checks.
    pub status: &'static str,
    pub service: Arc<NodeService>,
    pub checks: Vec<Arc<HealthCheck>>,
}

/// The arguments of [`Agent::add_service`].
struct Addition<'a> {
    service: NodeService,
    checks: Vec<CheckType>,
    token: &'a str,
    source: Source,
    replace: bool,
    is_sidecar: bool,
}

impl Agent {
    /// Registers a service with its checks and its sidecar, replacing one with the same id. That one's other checks
    /// stay, unless `replace_checks` is set.
    pub fn register_service(
        &self,
        definition: &ServiceDefinition,
        token: &str,
        source: Source,
        replace_checks: bool,
    ) -> Result<(), Error> {
        self.put_service(definition, token, source, replace_checks).map(drop)
    }

    /// Registers a service with its sidecar. Returns the ids of their checks.
    fn put_service(
        &self,
        definition: &ServiceDefinition,
        token: &str,
        source: Source,
        replace_checks: bool,
    ) -> Result<BTreeSet<String>, Error> {
        let sidecar = definition.sidecar()?;
        let mut service = definition.node_service();
        service.imply_addresses();
        let checks: Vec<CheckType> = definition.all_checks().cloned().collect();
        let replace = replace_checks;
        let mut kept = self.add_service(Addition { service, checks, token, source, replace, is_sidecar: false })?;
        if let Some(mut sidecar) = sidecar {
            self.with_local(|local| sidecar.apply_defaults(local, &self.settings().sidecar_ports))?;
            let Sidecar { service, checks, token: own } = sidecar;
            let token = if own.is_empty() { token } else { &own };
            kept.extend(self.add_service(Addition { service, checks, token, source, replace, is_sidecar: true })?);
        }
        self.note_change();
        Ok(kept)
    }

    /// Registers one service. Returns the ids of its checks.
    fn add_service(&self, addition: Addition<'_>) -> Result<BTreeSet<String>, Error> {
        let Addition { service, checks, token, source, replace, is_sidecar } = addition;
        for check in &checks {
            self.permit_script(check, source)?;
        }
        let mut kept = BTreeSet::new();
        for mut check in with_ids(checks, &service) {
            if check.name.is_empty() {
                check.name = format!("Service '{}' check", service.service);
            }
            kept.insert(check.check_id.clone());
            let shown = self.service_check(&check, &service);
            self.add_check(check, shown, token, source)?;
        }
        if replace {
            let old: Vec<String> = self
                .with_local(|local| local.checks_of(&service.id).map(|check| check.check.check_id.clone()).collect());
            for id in old.iter().filter(|id| !kept.contains(*id) && !id.starts_with(SERVICE_MAINTENANCE)) {
                self.drop_check(id);
            }
        }
        if source == Source::Api {
            let persisted = PersistedService {
                token: token.to_owned(),
                service: Some(service.clone()),
                source: "remote".to_owned(),
                locally_registered_as_sidecar: is_sidecar,
            };
            self.shared.persist.save_service(&persisted).map_err(not_persisted)?;
        }
        // The checks carry the name and tags of their service, which may have changed.
        self.with_local(|local| {
            let stale: Vec<_> = local
                .checks_of(&service.id)
                .filter(|check| check.check.service_name != service.service || check.check.service_tags != service.tags)
                .map(|check| (HealthCheck::clone(&check.check), check.token.clone(), check.source))
                .collect();
            for (check, token, source) in stale {
                let service_tags = service.tags.clone();
                let check = HealthCheck { service_name: service.service.clone(), service_tags, ..check };
                local.put_check(check, token, source, Instant::now());
            }
            local.put_service(service, token.to_owned(), source, is_sidecar);
        });
        Ok(kept)
    }

    /// Removes a service with its checks and its sidecar.
    pub fn deregister_service(&self, id: &str) -> Result<(), Error> {
        if !self.with_local(|local| local.service(id).is_some()) {
            return Err(unknown_service(id));
        }
        let checks: Vec<String> =
            self.with_local(|local| local.checks_of(id).map(|check| check.check.check_id.clone()).collect());
        for check in checks {
            self.drop_check(&check);
        }
        self.shared.persist.remove_service(id);
        self.with_local(|local| local.remove_service(id));
        self.note_change();
        let sidecar = sidecar::id_of(id);
        if self.with_local(|local| local.service(&sidecar).is_some_and(|local| local.is_sidecar)) {
            return self.deregister_service(&sidecar);
        }
        Ok(())
    }

    /// Registers a standalone check.
    pub fn register_check(&self, definition: &CheckDefinition, token: &str, source: Source) -> Result<(), Error> {
        let mut check = definition.check.clone();
        if check.name.is_empty() {
            return Err(Error::invalid("Missing check name"));
        }
        if !check.status.is_empty() && Status::parse(&check.status).is_none() {
            return Err(Error::invalid("Bad check status"));
        }
        check.validate().map_err(|reason| Error::invalid(format!("Invalid check: {reason}")))?;
        self.permit_script(&check, source)?;
        if check.check_id.is_empty() {
            check.check_id.clone_from(&check.name);
        }
        let service = match definition.service_id.as_str() {
            "" => None,
            id => {
                let service = self.with_local(|local| local.service(id).map(|local| Arc::clone(&local.service)));
                Some(service.ok_or_else(|| Error::not_found(format!("ServiceID {id:?} does not exist")))?)
            }
        };
        let mut shown = self.shown_check(&check, service.as_deref());
        // Compat: a standalone check shows these fields even if they are not set.
        shown.interval = check.interval.to_string();
        shown.timeout = check.timeout.to_string();
        self.add_check(check, shown, token, source)?;
        self.note_change();
        Ok(())
    }

    /// Removes a check.
    pub fn deregister_check(&self, id: &str) -> Result<(), Error> {
        if !self.with_local(|local| local.check(id).is_some()) {
            return Err(unknown_check(id));
        }
        self.drop_check(id);
        self.note_change();
        Ok(())
    }

    fn drop_check(&self, id: &str) {
        // In this order, because exposing a check restarts it from its definition.
        self.shared.definitions.lock().remove(id);
        self.shared.runners.stop(id);
        self.shared.persist.remove_check(id);
        self.with_local(|local| local.remove_check(id));
    }

    fn permit_script(&self, check: &CheckType, source: Source) -> Result<(), Error> {
        if !check.is_script() {
            return Ok(());
        }
        let settings = self.settings();
        let origin = match source {
            Source::Config => Origin::Local,
            Source::Api => Origin::Remote,
        };
        let allowed =
            Allowed { local: settings.enable_local_script_checks, remote: settings.enable_remote_script_checks };
        permission(origin, allowed).map_err(Error::failed)
    }

    /// A check that came with a service, as the catalog shows it before its first result.
    fn service_check(&self, check: &CheckType, service: &NodeService) -> HealthCheck {
        let span = |span: GoDuration| if span.is_zero() { String::new() } else { span.to_string() };
        HealthCheck {
            interval: span(check.interval),
            timeout: span(check.timeout),
            ..self.shown_check(check, Some(service))
        }
    }

    fn add_check(&self, check: CheckType, shown: HealthCheck, token: &str, source: Source) -> Result<(), Error> {
        if source == Source::Api {
            let persisted = PersistedCheck {
                check: Some(shown.clone()),
                chk_type: Some(check.clone()),
                token: token.to_owned(),
                source: "remote".to_owned(),
            };
            self.shared.persist.save_check(&persisted).map_err(not_persisted)?;
        }
        let id = shown.check_id.clone();
        self.start_check(check, shown, token, source)?;
        if source == Source::Api {
            self.save_ttl_status(&id).map_err(not_persisted)?;
        }
        Ok(())
    }

    /// Stores the status of a TTL check that has had no update, so that it survives a restart.
    fn save_ttl_status(&self, id: &str) -> std::io::Result<()> {
        let definition = self.shared.definitions.lock().get(id).cloned();
        let ttl = definition.filter(|check| check.kind() == Some(Kind::Ttl)).map(|check| check.ttl.to_std());
        let check = self.with_local(|local| local.check(id).map(|local| Arc::clone(&local.check)));
        let Some((ttl, check)) = ttl.zip(check) else { return Ok(()) };
        if check.status == "critical" || self.shared.persist.has_state(id) {
            return Ok(());
        }
        self.shared.persist.save_state(&PersistedState {
            check_id: id.to_owned(),
            output: check.output.clone(),
            status: check.status.clone(),
            expires: unix_after(ttl),
        })
    }

    /// Stores the status that these TTL checks have taken from the catalog.
    pub(crate) fn keep_adopted_statuses(&self, ids: &[String]) {
        for id in ids {
            if let Err(error) = self.save_ttl_status(id) {
                tracing::error!(check = %id, %error, "failed to persist the status of a check");
            }
        }
    }

    fn start_check(&self, check: CheckType, mut shown: HealthCheck, token: &str, source: Source) -> Result<(), Error> {
        let id = shown.check_id.clone();
        // A registration that replaces a check keeps its status and output, so that the catalog does not flap. Compat:
        // even if the definition has an initial status.
        let known = self.with_local(|local| local.check(&id).map(|local| Arc::clone(&local.check)));
        let is_known = known.is_some();
        if let Some(known) = known {
            shown.status.clone_from(&known.status);
            shown.output.clone_from(&known.output);
        } else if check.kind() == Some(Kind::Ttl)
            && let Some(last) = self.shared.persist.state(&id, unix_now())
        {
            (shown.status, shown.output) = (last.status, last.output);
        }
        let awaits_result = !is_known && check.kind() != Some(Kind::Ttl) && shown.status == "critical";
        self.with_local(|local| {
            local.put_check(shown, token.to_owned(), source, Instant::now());
            if awaits_result {
                local.await_result(&id);
            }
        });
        // Held until the check runs, so that the runner matches the definition.
        let mut definitions = self.shared.definitions.lock();
        definitions.insert(id.clone(), check.clone());
        self.shared.runners.changed.notify_waiters();
        self.shared.runners.start(self, &id, &check).map_err(|error| {
            // The check does not run, so this is its only result.
            self.report(Report { check_id: id, status: Status::Critical, output: error.clone() });
            Error::failed(error)
        })
    }

    /// A check as the catalog shows it before its first result.
    pub(crate) fn shown_check(&self, check: &CheckType, service: Option<&NodeService>) -> HealthCheck {
        HealthCheck {
            node: self.settings().node_name.clone(),
            check_id: check.check_id.clone(),
            name: check.name.clone(),
            status: if check.status.is_empty() { "critical".to_owned() } else { check.status.clone() },
            notes: check.notes.clone(),
            service_id: service.map(|service| service.id.clone()).unwrap_or_default(),
            service_name: service.map(|service| service.service.clone()).unwrap_or_default(),
            service_tags: service.map(|service| service.tags.clone()).unwrap_or_default(),
            r#type: check.type_name().to_owned(),
            ..HealthCheck::default()
        }
    }

    /// Updates a TTL check with a status and an output.
    pub fn heartbeat(&self, id: &str, status: Status, output: &str) -> Result<(), Error> {
        if !self.with_local(|local| local.check(id).is_some()) {
            return Err(unknown_check(id));
        }
        let Some((output, span)) = self.shared.runners.heartbeat(id, output) else {
            return Err(Error::failed(no_ttl_text(id)));
        };
        let expires = unix_after(span);
        let kept = PersistedState {
            check_id: id.to_owned(),
            output: output.clone(),
            status: status.as_str().to_owned(),
            expires,
        };
        self.shared.persist.save_state(&kept).map_err(not_persisted)?;
        self.report(Report { check_id: id.to_owned(), status, output });
        Ok(())
    }

    /// Enables node maintenance mode by adding a critical check.
    pub fn enter_node_maintenance(&self, reason: &str, token: &str) {
        let reason = if reason.is_empty() { NODE_REASON } else { reason };
        let check = self.maintenance_check(NODE_MAINTENANCE, "Node Maintenance Mode", reason, None);
        self.put_maintenance(check, token);
    }

    /// Disables node maintenance mode.
    pub fn leave_node_maintenance(&self) {
        if self.with_local(|local| local.check(NODE_MAINTENANCE).is_some()) {
            self.drop_check(NODE_MAINTENANCE);
            self.note_change();
        }
    }

    /// Enables maintenance mode for a service.
    pub fn enter_service_maintenance(&self, id: &str, reason: &str, token: &str) -> Result<(), Error> {
        let service = self.with_local(|local| local.service(id).map(|local| Arc::clone(&local.service)));
        let service = service.ok_or_else(|| unknown_service(id))?;
        let reason = if reason.is_empty() { SERVICE_REASON } else { reason };
        let check_id = format!("{SERVICE_MAINTENANCE}{id}");
        let check = self.maintenance_check(&check_id, "Service Maintenance Mode", reason, Some(&service));
        self.put_maintenance(check, token);
        Ok(())
    }

    /// Disables maintenance mode for a service.
    pub fn leave_service_maintenance(&self, id: &str) -> Result<(), Error> {
        if !self.with_local(|local| local.service(id).is_some()) {
            return Err(unknown_service(id));
        }
        let check_id = format!("{SERVICE_MAINTENANCE}{id}");
        if self.with_local(|local| local.check(&check_id).is_some()) {
            self.drop_check(&check_id);
            self.note_change();
        }
        Ok(())
    }

    fn maintenance_check(&self, id: &str, name: &str, reason: &str, service: Option<&NodeService>) -> HealthCheck {
        let check = CheckType { check_id: id.to_owned(), name: name.to_owned(), ..CheckType::default() };
        HealthCheck { notes: reason.to_owned(), r#type: "maintenance".to_owned(), ..self.shown_check(&check, service) }
    }

    fn put_maintenance(&self, check: HealthCheck, token: &str) {
        if self.with_local(|local| local.check(&check.check_id).is_some()) {
            return;
        }
        let persisted = PersistedCheck {
            check: Some(check.clone()),
            chk_type: None,
            token: token.to_owned(),
            source: String::new(),
        };
        if let Err(error) = self.shared.persist.save_check(&persisted) {
            tracing::error!(%error, "failed to persist maintenance mode; a restart will disable it");
        }
        self.with_local(|local| local.put_check(check, token.to_owned(), Source::Api, Instant::now()));
        self.note_change();
    }

    /// Waits until the catalog has the latest changes, but no longer than `SYNC_WAIT`: they are written anyway.
    pub async fn synced(&self) {
        let settled = async {
            let mut versions = self.versions();
            while self.with_local(|local| local.is_dirty()) {
                versions.borrow_and_update();
                if self.with_local(|local| !local.is_dirty()) || versions.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(SYNC_WAIT, settled).await;
    }

    /// The number of running checks by kind.
    #[must_use]
    pub fn check_counts(&self) -> Counts {
        let scripts = self.shared.definitions.lock().values().filter(|check| check.is_script()).count();
        Counts { ttls: self.shared.runners.ttls(), scripts }
    }

    /// The health of one service; `None` when it is not registered here.
    #[must_use]
    pub fn health(&self, service_id: &str) -> Option<Health> {
        self.with_local(|local| {
            let service = Arc::clone(&local.service(service_id)?.service);
            let concerns = |check: &HealthCheck| check.service_id.is_empty() || check.service_id == service_id;
            let checks: Vec<_> =
                local.checks().filter(|check| concerns(&check.check)).map(|check| Arc::clone(&check.check)).collect();
            Some(Health { status: worst(&checks), service, checks })
        })
    }

    /// Replaces the services and checks of the configuration files with their new definitions.
    ///
    /// Those that remain are never missing in between, and keep the results of their checks.
    pub fn reload_configured(&self, services: &[ServiceDefinition], checks: &[CheckDefinition]) -> Result<(), Error> {
        self.shared.runners.reload_certificates();
        let (mut old_services, mut old_checks): (BTreeSet<String>, BTreeSet<String>) = self.with_local(|local| {
            let services = local.services().filter(|local| local.source == Source::Config);
            let checks = local.checks().filter(|local| local.source == Source::Config);
            (
                services.map(|local| local.service.id.clone()).collect(),
                checks.map(|local| local.check.check_id.clone()).collect(),
            )
        });
        for definition in services {
            let kept = self
                .put_service(definition, &definition.token, Source::Config, false)
                .map_err(|error| Error::failed(format!("Failed to register service {:?}: {error}", definition.name)))?;
            old_checks.retain(|id| !kept.contains(id));
            old_services.remove(&definition.node_service().id);
            if let Ok(Some(sidecar)) = definition.sidecar() {
                old_services.remove(&sidecar.service.id);
            }
        }
        for definition in checks {
            self.register_check(definition, &definition.token, Source::Config).map_err(|error| {
                Error::failed(format!("Failed to register check '{}': {error}", definition.check.name))
            })?;
            let CheckType { check_id, name, .. } = &definition.check;
            old_checks.remove(if check_id.is_empty() { name } else { check_id });
        }
        for id in old_checks {
            self.drop_check(&id);
        }
        for id in old_services {
            // A sidecar was already removed with its service.
            if self.with_local(|local| local.service(&id).is_some()) {
                self.deregister_service(&id)?;
            }
        }
        if !*self.shared.is_configured.borrow() {
            self.load_remaining_checks();
        }
        self.shared.is_configured.send_replace(true);
        self.note_change();
        Ok(())
    }

    /// Registers the services and checks that are stored in the data directory.
    pub(crate) fn load_persisted(&self) {
        self.shared.persist.adopt_old_files();
        for kept in self.shared.persist.services() {
            let Some(service) = kept.service else { continue };
            self.with_local(|local| {
                local.put_service(service, kept.token, Source::Api, kept.locally_registered_as_sidecar)
            });
        }
        for kept in self.shared.persist.checks() {
            if kept.check.as_ref().is_some_and(|check| self.has_service_of(check)) {
                self.restore_check(kept);
            }
        }
        self.check_bare_sidecars();
    }

    /// Registers the stored checks of services in configuration files, and removes those without any service.
    fn load_remaining_checks(&self) {
        for kept in self.shared.persist.checks() {
            let Some(check) = &kept.check else { continue };
            if !self.has_service_of(check) {
                tracing::warn!(check = %check.check_id, "removing a persisted check of an unknown service");
                self.shared.persist.remove_check(&check.check_id);
            } else if self.with_local(|local| {
                let service = local.service(&check.service_id);
                service.is_some_and(|service| service.source == Source::Config)
                    && local.check(&check.check_id).is_none()
            }) {
                self.restore_check(kept);
            }
        }
    }

    fn has_service_of(&self, check: &HealthCheck) -> bool {
        check.service_id.is_empty() || self.with_local(|local| local.service(&check.service_id).is_some())
    }

    fn restore_check(&self, kept: PersistedCheck) {
        let Some(mut shown) = kept.check else { return };
        shown.node.clone_from(&self.settings().node_name);
        let service = self.with_local(|local| local.service(&shown.service_id).map(|local| Arc::clone(&local.service)));
        if let Some(service) = service {
            shown.service_name.clone_from(&service.service);
            shown.service_tags.clone_from(&service.tags);
        }
        let Some(check) = kept.chk_type else {
            return self.with_local(|local| local.put_check(shown, kept.token, Source::Api, Instant::now()));
        };
        let id = shown.check_id.clone();
        // Compat: Consul stores no state before the first update. Only the catalog knows whether the TTL has expired.
        let asks_catalog =
            check.kind() == Some(Kind::Ttl) && shown.status != "critical" && !self.shared.persist.has_state(&id);
        // Compat: after a restart a check is critical, unless its TTL has not expired yet. Checks that run at
        // intervals adopt their last status from the catalog.
        "critical".clone_into(&mut shown.status);
        shown.output.clear();
        let permitted = self.permit_script(&check, Source::Api);
        match permitted.and_then(|()| self.start_check(check, shown, &kept.token, Source::Api)) {
            Ok(()) if asks_catalog => self.with_local(|local| local.await_result(&id)),
            Ok(()) => {}
            Err(error) => tracing::error!(check = %id, %error, "failed to start a persisted check"),
        }
    }

    /// Compat: Consul does not store the default checks of sidecars; it creates them again.
    fn check_bare_sidecars(&self) {
        let bare: Vec<(NodeService, String)> = self.with_local(|local| {
            let sidecars = local.services().filter(|local| local.is_sidecar);
            let bare = sidecars.filter(|sidecar| local.checks_of(&sidecar.service.id).next().is_none());
            bare.map(|sidecar| (NodeService::clone(&sidecar.written), sidecar.token.clone())).collect()
        });
        for (service, token) in bare {
            let (id, checks) = (service.id.clone(), sidecar::default_checks(&service));
            let (token, source) = (token.as_str(), Source::Api);
            let added = self.add_service(Addition { service, checks, token, source, replace: false, is_sidecar: true });
            if let Err(error) = added {
                tracing::error!(service = %id, %error, "failed to start checks of a persisted sidecar");
            }
        }
    }
}

/// Gives each check without an id one that is derived from the service's.
pub(crate) fn with_ids(checks: Vec<CheckType>, service: &NodeService) -> impl Iterator<Item = CheckType> {
    let several = checks.len() > 1;
    checks.into_iter().enumerate().map(move |(at, mut check)| {
        if check.check_id.is_empty() {
            check.check_id = format!("service:{}", service.id);
            if several {
                check.check_id.push_str(&format!(":{}", at + 1));
            }
        }
        check
    })
}

/// The worst status, as `/v1/agent/health` aggregates.
fn worst(checks: &[Arc<HealthCheck>]) -> &'static str {
    if checks.iter().any(|check| is_maintenance(&check.check_id)) {
        return "maintenance";
    }
    let has = |status: &str| checks.iter().any(|check| check.status == status);
    if has("critical") {
        "critical"
    } else if has("warning") {
        "warning"
    } else {
        "passing"
    }
}

fn unknown_service(id: &str) -> Error {
    Error::not_found(format!("Unknown service ID {id:?}. Ensure that the service ID is passed, not the service name."))
}

fn unknown_check(id: &str) -> Error {
    Error::not_found(format!("Unknown check ID {id:?}. Ensure that the check ID is passed, not the check name."))
}

fn not_persisted(error: std::io::Error) -> Error {
    Error::failed(format!("failed to persist: {error}"))
}

fn unix_after(span: Duration) -> i64 {
    unix_now().saturating_add(i64::try_from(span.as_secs()).unwrap_or(i64::MAX))
}

fn unix_now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| i64::try_from(since.as_secs()).unwrap_or(i64::MAX))
}
