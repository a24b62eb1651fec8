//! Checks permissions for changes to this agent's services and checks.
//!
//! Invariants: the rules are the catalog's (`state::catalog::Permit`), applied to this agent's records.
//!
//! Not here: definitions in configuration files, which need no permission.

use std::sync::Arc;

use acl::Authorizer;
use state::Error;
use state::catalog::{NodeService, Permit, Records, RegisterRequest};
use state::health::HealthCheck;

use crate::Agent;
use crate::local::Local;
use crate::registration::with_ids;
use crate::service::ServiceDefinition;
use crate::sidecar::default_checks;
use ::local::check::definition::{CheckDefinition, CheckType};

/// Each check gets a copy of the ID, name and tags of its service. This bounds the copies of one registration.
const COPIED_BYTES_MAX: usize = 32 << 20;
/// Each check is a task, two files and a record in the catalog.
const CHECKS_MAX: usize = 1000;

/// A test for this id. Catalog ids are case-insensitive, so two local records can map to one catalog record.
fn same_as(id: &str) -> impl Fn(&str) -> bool {
    let folded = id.to_lowercase();
    move |other| other == id || other.to_lowercase() == folded
}

impl Records for Local {
    fn services(&self, _node: &str, id: &str) -> Vec<Arc<NodeService>> {
        let services = Local::services(self).map(|local| &local.service);
        let is_same = same_as(id);
        services.filter(|service| is_same(&service.id)).cloned().collect()
    }

    fn checks(&self, _node: &str, id: &str) -> Vec<Arc<HealthCheck>> {
        let checks = Local::checks(self).map(|local| &local.check);
        let is_same = same_as(id);
        checks.filter(|check| is_same(&check.check_id)).cloned().collect()
    }
}

impl Agent {
    /// Whether this service may be registered here, with its checks and its sidecar.
    pub fn may_register_service(&self, definition: &ServiceDefinition, may: &dyn Authorizer) -> Result<(), Error> {
        self.may_register(definition.node_service(), definition.all_checks().cloned().collect(), may)?;
        match definition.sidecar()? {
            Some(sidecar) if sidecar.checks.is_empty() => {
                let checks = default_checks(&sidecar.service);
                self.may_register(sidecar.service, checks, may)
            }
            Some(sidecar) => self.may_register(sidecar.service, sidecar.checks, may),
            None => Ok(()),
        }
    }

    fn may_register(&self, service: NodeService, checks: Vec<CheckType>, may: &dyn Authorizer) -> Result<(), Error> {
        let node = self.settings().node_name.clone();
        // The service comes first, because building its checks is costly.
        self.with_local(|local| Permit { records: local, node: &node, may }.put_service(&service))?;
        if checks.len() > CHECKS_MAX {
            return Err(Error::invalid(format!("Too many checks: a registration may have {CHECKS_MAX}")));
        }
        let copied = [&service.id, &service.service].into_iter().chain(&service.tags);
        let copied_bytes: usize = copied.map(|text| size_of::<String>() + text.len()).sum();
        if copied_bytes.saturating_mul(checks.len()) > COPIED_BYTES_MAX {
            return Err(Error::invalid("Too many checks for a service with names and tags of this size"));
        }
        let checks = with_ids(checks, &service).map(|check| self.shown_check(&check, Some(&service))).collect();
        let request = RegisterRequest { node, service: Some(Arc::new(service)), checks, ..RegisterRequest::default() };
        self.with_local(|local| request.authorize_contents(local, may))
    }

    /// Whether this check may be registered here.
    pub fn may_register_check(&self, definition: &CheckDefinition, may: &dyn Authorizer) -> Result<(), Error> {
        let node = &self.settings().node_name;
        self.with_local(|local| {
            let service = local.service(&definition.service_id).map(|local| Arc::clone(&local.service));
            let check = self.shown_check(&definition.check, service.as_deref());
            let permit = Permit { records: local, node, may };
            Ok(permit.put_check(&check, service.as_ref().map(|service| service.service.as_str()))?)
        })
    }

    /// Whether the service with this id may be changed or removed. Allowed if there is none: the change itself then
    /// fails.
    pub fn may_change_service(&self, id: &str, may: &dyn Authorizer) -> Result<(), Error> {
        let node = &self.settings().node_name;
        self.with_local(|local| Ok(Permit { records: local, node, may }.change_service(id)?))
    }

    /// The same for a check.
    pub fn may_change_check(&self, id: &str, may: &dyn Authorizer) -> Result<(), Error> {
        let node = &self.settings().node_name;
        self.with_local(|local| {
            let permit = Permit { records: local, node, may };
            let checks = Records::checks(&*local, node, id);
            Ok(checks.iter().try_for_each(|check| permit.change_check(check))?)
        })
    }
}
