//! Checks permissions for changes to this agent's services and checks.
//!
//! Invariants: the rules are the catalog's (`state::catalog::Permit`), applied to this agent's records.
//!
//! Not here: definitions in configuration files, which need no permission, and the node's maintenance mode, which its
//! route checks.

use std::sync::Arc;

use acl::{Authorizer, Denied};
use state::catalog::{NodeService, Permit, Records, RegisterRequest};
use state::health::HealthCheck;
use state::{Error, Folded};

use super::Change;
use super::register::with_ids;
use crate::check::definition::CheckType;
use crate::sidecar::default_checks;
use crate::{Local, LocalCheck, Source};

/// Each check gets a copy of the ID, name and tags of its service. This bounds the copies of one registration.
const COPIED_BYTES_MAX: usize = 32 << 20;
/// Each check is a task, two files and a record in the catalog.
const CHECKS_MAX: usize = 1000;

impl Records for Local {
    fn services(&self, _node: &str, id: &str) -> Vec<Arc<NodeService>> {
        self.services_like(&Folded::from(id)).map(|own| Arc::clone(&own.service)).collect()
    }

    fn checks(&self, _node: &str, id: &str) -> Vec<Arc<HealthCheck>> {
        self.checks_like(&Folded::from(id)).map(|own| Arc::clone(&own.check)).collect()
    }

    fn is_catalog(&self) -> bool {
        false
    }
}

impl Change {
    /// Whether the token may make this change. A change of a record that does not exist is allowed, and then fails.
    pub fn authorize(&self, local: &Local, may: &dyn Authorizer) -> Result<(), Error> {
        let permit = Permit { records: local, node: &local.settings.node.node, may };
        match self {
            Change::RegisterService { definition, .. } => {
                may_register(local, &permit, definition.node_service(), definition.all_checks().cloned().collect())?;
                let Some(sidecar) = definition.sidecar()? else { return Ok(()) };
                let checks = if sidecar.checks.is_empty() { default_checks(&sidecar.service) } else { sidecar.checks };
                may_register(local, &permit, sidecar.service, checks)
            }
            Change::RegisterCheck { definition, .. } => {
                let service = local.service(&definition.service_id).map(|own| &*own.service);
                let check = local.shown_check(&definition.check, service);
                Ok(permit.put_check(&check, service.map(|service| service.service.as_str()))?)
            }
            Change::DeregisterService { id, .. }
            | Change::EnterMaintenance { service_id: Some(id), .. }
            | Change::LeaveMaintenance { service_id: Some(id) } => Ok(permit.change_service(id)?),
            Change::DeregisterCheck { id } | Change::Heartbeat { id, .. } => {
                let key = Folded::from(id.as_str());
                let mut guarded = local.checks_like(&key).filter(|own| !self.is_heartbeat_of_owner(own, may));
                Ok(guarded.try_for_each(|own| permit.change_check(&own.check))?)
            }
            Change::EnterMaintenance { service_id: None, .. }
            | Change::LeaveMaintenance { service_id: None }
            | Change::Reload { .. }
            | Change::Reconfigure { .. } => Ok(()),
        }
    }

    /// Whether this heartbeat may also count for a check that has another ID.
    pub(super) fn may_report(&self, check: &LocalCheck, local: &Local, may: &dyn Authorizer) -> bool {
        let permit = Permit { records: local, node: &local.settings.node.node, may };
        self.is_heartbeat_of_owner(check, may) || permit.change_check(&check.check).is_ok()
    }

    /// After a restart in an outage, the agent knows no permissions. A healthy service must not look failed, so the token
    /// that has registered a check may go on reporting it.
    fn is_heartbeat_of_owner(&self, check: &LocalCheck, may: &dyn Authorizer) -> bool {
        let Change::Heartbeat { uses_default_token, .. } = self else { return false };
        let is_of_default_token = check.token.is_empty() && check.source == Source::Api;

        match may.secret() {
            Some(default) if *uses_default_token && is_of_default_token => may.stands_for(default.expose()),
            _ => may.stands_for(&check.token),
        }
    }
}

/// The refusal names a service that the request does not, so it gives the reason.
fn may_take_id(local: &Local, permit: &Permit<'_>, check: &HealthCheck) -> Result<(), Denied> {
    let verdict = local.checks_in_the_way(check).iter().try_for_each(|other| permit.remove_check(&other.check));

    verdict.map_err(|denied| {
        let id = go::quote(&check.check_id);
        denied.with_advice(&format!("The check ID {id} is in use on this agent; choose another one"))
    })
}

fn may_register(local: &Local, permit: &Permit<'_>, service: NodeService, checks: Vec<CheckType>) -> Result<(), Error> {
    // The service comes first, because building its checks is costly.
    permit.put_service(&service)?;
    if checks.len() > CHECKS_MAX {
        return Err(Error::invalid(format!("Too many checks: a registration may have {CHECKS_MAX}")));
    }
    let copied = [&service.id, &service.service].into_iter().chain(&service.tags);
    let copied_bytes: usize = copied.map(|text| size_of::<String>() + text.len()).sum();
    if copied_bytes.saturating_mul(checks.len()) > COPIED_BYTES_MAX {
        return Err(Error::invalid("Too many checks for a service with names and tags of this size"));
    }
    if permit.may.allows_everything() {
        return Ok(());
    }

    let checks: Vec<_> = with_ids(checks, &service).map(|check| local.shown_check(&check, Some(&service))).collect();
    checks.iter().try_for_each(|check| may_take_id(local, permit, check))?;

    let (node, service) = (permit.node.to_owned(), Some(Arc::new(service)));
    RegisterRequest { node, service, checks, ..RegisterRequest::default() }.authorize_contents(local, permit.may)
}
