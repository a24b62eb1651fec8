//! The changes of an agent's services and checks, as values.
//!
//! Invariants: a change is made on a [`Draft`], which is a copy. If it fails, the copy is dropped, so nothing is left
//! of it. Permissions are checked on the state that the change will find.

mod draft;
pub(crate) mod exposed;
mod permit;
mod register;
mod reload;
pub(crate) mod restore;
pub(crate) mod shared_id;

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::Authorizer;
use state::Error;
use state::catalog::NodeService;
use state::health::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use state::timeline::accessor_of;

pub(crate) use self::draft::{Draft, Touch};
pub use self::register::default_check_id;
pub use self::shared_id::renamed_id;
use crate::check::Status;
use crate::check::definition::CheckDefinition;
use crate::service::ServiceDefinition;
use crate::{Local, Now, Settings, Source};

/// A request to change the services or checks.
#[derive(Debug, Clone)]
pub enum Change {
    /// Registers a service with its checks and its sidecar. The other checks of a service with this ID stay, unless
    /// `replace_checks` is set.
    RegisterService {
        definition: Box<ServiceDefinition>,
        token: String,
        replace_checks: bool,
    },
    /// Removes a service with its checks and its sidecar.
    DeregisterService {
        id: String,
        order: Option<RemovalOrder>,
    },
    RegisterCheck {
        definition: Box<CheckDefinition>,
        token: String,
    },
    DeregisterCheck {
        id: String,
    },
    /// Reports the status of a TTL check, and restarts its TTL.
    Heartbeat {
        id: String,
        status: Status,
        output: String,
        /// The request has no token, so the agent's default token counts.
        uses_default_token: bool,
    },
    /// Enables maintenance mode for a service or for the node.
    EnterMaintenance {
        service_id: Option<String>,
        reason: String,
        token: String,
    },
    LeaveMaintenance {
        service_id: Option<String>,
    },
    /// Replaces the services and checks of the configuration files. Those that remain keep their results.
    Reload {
        services: Vec<ServiceDefinition>,
        checks: Vec<CheckDefinition>,
    },
    /// Applies the other settings that a reload can change.
    Reconfigure {
        node_meta: BTreeMap<String, String>,
        discard_check_output: bool,
    },
}

/// What a change needs from the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// It takes effect after it was stored, and is refused if it cannot be.
    Required,
    /// It takes effect at once. The answer is an error if it cannot be stored.
    Reported,
    /// It takes effect at once. The answer waits for one attempt to store it.
    Attempted,
    /// The answer does not wait for the disk.
    Later,
}

/// A removal that was requested at another agent.
#[derive(Debug, Clone)]
pub struct RemovalOrder {
    /// The removal fails if another service has the ID by now.
    pub service: Arc<NodeService>,
    pub agent: String,
}

impl Change {
    pub(crate) fn durability(&self) -> Durability {
        match self {
            Change::RegisterService { .. } | Change::RegisterCheck { .. } => Durability::Required,
            Change::DeregisterService { .. } | Change::DeregisterCheck { .. } => Durability::Reported,
            Change::EnterMaintenance { .. } | Change::LeaveMaintenance { .. } => Durability::Attempted,
            Change::Heartbeat { .. } | Change::Reload { .. } | Change::Reconfigure { .. } => Durability::Later,
        }
    }

    /// Whether it must take effect after the changes that have arrived before it, even if those wait for the disk.
    pub(crate) fn is_ordered(&self) -> bool {
        !matches!(self, Change::Heartbeat { .. } | Change::Reconfigure { .. })
    }

    /// The state after this change.
    pub(crate) fn draft(&self, local: &Local, may: &dyn Authorizer, now: Now) -> Result<Draft, Error> {
        self.authorize(local, may)?;
        let mut draft = Draft::new(local, now);
        match self {
            Change::RegisterService { definition, token, replace_checks } => {
                definition.refuse_bad_addresses()?;
                draft.register_service(definition, token, Source::Api, *replace_checks)?;
            }
            Change::DeregisterService { id, order } => {
                let own = local.service(id).ok_or_else(|| unknown_service(id))?;
                if order.as_ref().is_some_and(|order| order.service != own.written) {
                    return Err(Error::failed(format!("the service {id:?} has been replaced")));
                }
                accessor_of(may).unwrap_or_default().clone_into(&mut draft.accessor);
                draft.asking_agent = order.as_ref().map(|order| order.agent.clone()).unwrap_or_default();
                draft.deregister_service(id);
            }
            Change::RegisterCheck { definition, token } => draft.register_check(definition, token, Source::Api)?,
            Change::DeregisterCheck { id } => {
                local.check(id).ok_or_else(|| unknown_check(id))?;
                draft.remove_check(id);
            }
            Change::Heartbeat { id, status, output, .. } => {
                let renamed = local.renamed_checks(id).filter(|own| self.may_report(own, local, may));
                draft.shared_heartbeat(id, renamed.chain(local.check(id)), *status, output)?;
            }
            Change::EnterMaintenance { service_id, reason, token } => {
                draft.enter_maintenance(
                    maintenance_id(local, service_id.as_deref())?,
                    service_id.as_deref(),
                    reason,
                    token,
                );
            }
            Change::LeaveMaintenance { service_id } => {
                draft.leave_maintenance(&maintenance_id(local, service_id.as_deref())?, service_id.as_deref());
            }
            Change::Reload { services, checks } => draft.reload(services, checks)?,
            Change::Reconfigure { node_meta, discard_check_output } => {
                let mut settings = Settings::clone(&local.settings);
                settings.node.meta = Some(node_meta.clone());
                settings.discard_check_output = *discard_check_output;
                draft.local.settings = Arc::new(settings);
            }
        }
        Ok(draft.finish())
    }
}

/// The ID of the check that stands for maintenance mode.
fn maintenance_id(local: &Local, service_id: Option<&str>) -> Result<String, Error> {
    let Some(id) = service_id else { return Ok(NODE_MAINTENANCE.to_owned()) };
    local.service(id).ok_or_else(|| unknown_service(id))?;
    Ok(format!("{SERVICE_MAINTENANCE}{id}"))
}

fn unknown_service(id: &str) -> Error {
    Error::not_found(format!("Unknown service ID {id:?}. Ensure that the service ID is passed, not the service name."))
}

fn unknown_check(id: &str) -> Error {
    Error::not_found(format!("Unknown check ID {id:?}. Ensure that the check ID is passed, not the check name."))
}
