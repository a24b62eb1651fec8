//! Registrations, deregistrations, maintenance mode, and the removal of services that stay critical.

use std::collections::BTreeSet;
use std::sync::Arc;

use state::Error;
use state::catalog::NodeService;
use state::health::{Definition, HealthCheck, PROGRAM_RUNS, SERVICE_MAINTENANCE};
use state::timeline::Cause;
use wire::duration::GoDuration;

use super::draft::{Draft, NewCheck, Touch};
use crate::check::Status;
use crate::check::definition::{CheckDefinition, CheckType};
use crate::mistakes::is_implausible;
use crate::service::ServiceDefinition;
use crate::sidecar::{self, Sidecar};
use crate::store::files::StoredRemoval;
use crate::{Local, LocalCheck, Source};

const NODE_REASON: &str =
    "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";
const SERVICE_REASON: &str =
    "Maintenance mode is enabled for this service, but no reason was provided. This is a default message.";

impl Draft {
    /// Registers a service with its checks and its sidecar.
    pub(super) fn register_service(
        &mut self,
        definition: &ServiceDefinition,
        token: &str,
        source: Source,
        replace_checks: bool,
    ) -> Result<(), Error> {
        let sidecar = definition.sidecar()?;
        let mut service = definition.node_service();
        service.imply_addresses();
        let service = Arc::new(service);
        let is_takeover = self.local.runs_other_program(&service);
        let replace_checks = replace_checks || is_takeover;

        self.put_service(Arc::clone(&service), token, source, false);
        self.put_checks(&service, definition.all_checks().cloned().collect(), token, source, replace_checks)?;
        self.remove_obsolete_run_checks(&service.id, definition, is_takeover);

        let Some(mut sidecar) = sidecar else { return Ok(()) };
        sidecar.apply_defaults(&self.local, &self.local.settings.sidecar_ports)?;
        let Sidecar { service, checks, token: own } = sidecar;
        let (service, token) = (Arc::new(service), if own.is_empty() { token } else { &own });
        self.put_service(Arc::clone(&service), token, source, true);
        self.put_checks(&service, checks, token, source, replace_checks)
    }

    /// Registers the checks that came with a service. With `replace`, its other checks go, except those of maintenance mode
    /// and `services run`.
    pub(super) fn put_checks(
        &mut self,
        service: &NodeService,
        checks: Vec<CheckType>,
        token: &str,
        source: Source,
        replace: bool,
    ) -> Result<(), Error> {
        let span = |span: GoDuration| if span.is_zero() { String::new() } else { span.to_string() };
        let mut given = BTreeSet::new();
        let mut has_new_check = false;
        for mut check in with_ids(checks, service) {
            self.local.settings.admit(&check, source)?;
            if check.name.is_empty() {
                check.name = format!("Service '{}' check", service.service);
            }
            let shown = self.local.shown_check(&check, Some(service));
            let initial =
                Arc::new(HealthCheck { interval: span(check.interval), timeout: span(check.timeout), ..shown });
            let new = NewCheck { initial, definition: Some(Arc::new(check)), token: token.to_owned(), source };
            has_new_check |= self.local.check(&new.initial.check_id).is_none();
            given.insert(self.put_check_beside_others(new)?);
        }

        let is_replaced = |own: &&LocalCheck| {
            let id = &own.check.check_id;
            // A client does not know the ID of a renamed check, so a check with a new ID replaces it.
            let is_replaceable = replace || own.shared_id().is_some() && has_new_check;
            is_replaceable && !given.contains(id) && !id.starts_with(SERVICE_MAINTENANCE) && !is_run_check(id)
        };
        let replaced = self.local.checks_of(&service.id).filter(is_replaced);
        let ids: Vec<_> = replaced.map(|own| own.check.check_id.clone()).collect();
        ids.iter().for_each(|id| self.remove_check(id));
        Ok(())
    }

    /// The check of `services run` outlasts the registrations of its own program. It goes if another program or run takes
    /// the ID, or if a run has left it behind in maintenance mode, where no timer removes it.
    fn remove_obsolete_run_checks(&mut self, service_id: &str, definition: &ServiceDefinition, is_takeover: bool) {
        let new_run = definition.all_checks().map(|check| &check.check_id).find(|id| is_run_check(id));
        let has_timer = |check: &CheckType| !check.deregister_critical_service_after.is_zero();
        let is_obsolete = |own: &&LocalCheck| match new_run {
            Some(id) => *id != own.check.check_id,
            None => {
                is_takeover || own.status() == Status::Critical && !own.definition.as_deref().is_some_and(has_timer)
            }
        };

        let runs = self.local.checks_of(service_id).filter(|own| is_run_check(&own.check.check_id));
        let obsolete: Vec<_> = runs.filter(is_obsolete).map(|own| own.check.check_id.clone()).collect();
        obsolete.iter().for_each(|id| self.remove_check(id));
    }

    /// Removes a service with its checks and its sidecar.
    pub(super) fn deregister_service(&mut self, id: &str) {
        self.remove_service(id);
        let sidecar = sidecar::id_of(id);
        if self.local.service(&sidecar).is_some_and(|own| own.is_sidecar) {
            self.deregister_service(&sidecar);
        }
    }

    /// Registers a check by itself.
    pub(super) fn register_check(
        &mut self,
        definition: &CheckDefinition,
        token: &str,
        source: Source,
    ) -> Result<(), Error> {
        let mut check = definition.check.clone();
        if check.name.is_empty() {
            return Err(Error::invalid("Missing check name"));
        }
        if !check.status.is_empty() && Status::parse(&check.status).is_none() {
            return Err(Error::invalid("Bad check status"));
        }
        check.validate().map_err(|reason| Error::invalid(format!("Invalid check: {reason}")))?;
        self.local.settings.admit(&check, source)?;
        if check.check_id.is_empty() {
            check.check_id.clone_from(&check.name);
        }
        let missing = |id| Error::not_found(format!("ServiceID {id:?} does not exist"));
        let service = match definition.service_id.as_str() {
            "" => None,
            id => Some(&*self.local.service(id).ok_or_else(|| missing(id))?.written),
        };
        let shown = self.local.shown_check(&check, service);
        // Compat: a check by itself shows these fields even if they are not set.
        let initial =
            Arc::new(HealthCheck { interval: check.interval.to_string(), timeout: check.timeout.to_string(), ..shown });
        let new = NewCheck { initial, definition: Some(Arc::new(check)), token: token.to_owned(), source };
        self.put_check_beside_others(new).map(drop)
    }

    /// Adds the critical check that stands for maintenance mode. One that exists keeps its reason.
    pub(super) fn enter_maintenance(&mut self, check_id: String, service_id: Option<&str>, reason: &str, token: &str) {
        if self.local.check(&check_id).is_some() {
            self.checks.insert(check_id, Touch::Defined);
            return;
        }
        let service = service_id.and_then(|id| self.local.service(id)).map(|own| &*own.written);
        let (name, default) = match service {
            Some(_) => ("Service Maintenance Mode", SERVICE_REASON),
            None => ("Node Maintenance Mode", NODE_REASON),
        };
        let notes = if reason.is_empty() { default } else { reason }.to_owned();
        let check = CheckType { check_id, name: name.to_owned(), notes, ..CheckType::default() };
        let initial =
            Arc::new(HealthCheck { r#type: "maintenance".to_owned(), ..self.local.shown_check(&check, service) });
        self.put_check(NewCheck { initial, definition: None, token: token.to_owned(), source: Source::Api });
    }

    /// Removes the check that stands for maintenance mode.
    ///
    /// A crash can leave the check of a service only in the catalog, where the agent's token may not see it. So with
    /// ACLs it is removed there even if the agent does not have it.
    pub(super) fn leave_maintenance(&mut self, check_id: &str, service_id: Option<&str>) {
        if let Some(own) = service_id.and_then(|id| self.local.service(id)).filter(|_| self.local.settings.has_acls) {
            self.note_removal(StoredRemoval::new(&own.written.id, check_id, &own.token, own.source));
        }
        self.remove_check(check_id);
    }

    /// Removes the services that have been critical for longer than one of their checks allows. Returns their IDs.
    pub(crate) fn reap(&mut self) -> BTreeSet<String> {
        let floor = self.local.settings.check_deregister_interval_min;
        let overdue = self.local.checks().filter(|own| {
            let patience = own.definition.as_ref().filter(|_| own.kind().is_some());
            let patience = patience.and_then(|check| check.deregister_after(floor));
            own.critical_since
                .zip(patience)
                .is_some_and(|(since, patience)| self.now.uptime.saturating_sub(since) > patience)
        });
        let ids: BTreeSet<_> = overdue.map(|own| own.check.service_id.clone()).filter(|id| !id.is_empty()).collect();
        self.removal_cause = Cause::Timeout;
        ids.iter().for_each(|id| self.deregister_service(id));
        ids
    }
}

fn is_run_check(id: &str) -> bool {
    id.starts_with(PROGRAM_RUNS)
}

impl Local {
    /// Whether `services run` has this ID for a program that listens elsewhere. Its checks would fail the new instance, and
    /// then remove it.
    fn runs_other_program(&self, new: &NodeService) -> bool {
        let is_elsewhere = |old: &NodeService| {
            let has_other_address = !NodeService::may_be_same_address(&old.address, &new.address);
            has_other_address || old.port != new.port || old.socket_path != new.socket_path
        };

        self.service(&new.id).is_some_and(|own| is_elsewhere(&own.written))
            && self.checks_of(&new.id).any(|own| is_run_check(&own.check.check_id))
    }

    /// A check as the catalog shows it before its first result.
    pub(super) fn shown_check(&self, check: &CheckType, service: Option<&NodeService>) -> HealthCheck {
        // Compat: the catalog gets no definition. Only a mistaken duration goes there, so that every agent can name it.
        let if_mistaken = |duration| if is_implausible(duration) { duration } else { GoDuration::ZERO };
        let definition = Definition {
            ttl: if_mistaken(check.ttl),
            deregister_critical_service_after: if_mistaken(check.deregister_critical_service_after),
            ..Definition::default()
        };

        HealthCheck {
            node: self.settings.node.node.clone(),
            check_id: check.check_id.clone(),
            name: check.name.clone(),
            status: if check.status.is_empty() { "critical".to_owned() } else { check.status.clone() },
            notes: check.notes.clone(),
            service_id: service.map(|service| service.id.clone()).unwrap_or_default(),
            service_name: service.map(|service| service.service.clone()).unwrap_or_default(),
            service_tags: service.map(|service| service.tags.clone()).unwrap_or_default(),
            r#type: check.type_name().to_owned(),
            definition,
            ..HealthCheck::default()
        }
    }
}

/// Gives each check without an ID one that is derived from the service's.
pub(super) fn with_ids(checks: Vec<CheckType>, service: &NodeService) -> impl Iterator<Item = CheckType> {
    let several = checks.len() > 1;
    checks.into_iter().enumerate().map(move |(at, mut check)| {
        if check.check_id.is_empty() {
            check.check_id = default_check_id(&service.id, several.then_some(at + 1));
        }
        check
    })
}

/// The ID of a service's only check, or of one of several.
#[must_use]
pub fn default_check_id(service_id: &str, number: Option<usize>) -> String {
    match number {
        Some(number) => format!("service:{service_id}:{number}"),
        None => format!("service:{service_id}"),
    }
}
