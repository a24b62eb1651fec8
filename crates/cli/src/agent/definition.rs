//! A service to register, with the top-level checks of its files that name it.
//!
//! Invariants: the service and all its checks are one request, so it is never listed without them. Each check gets the ID
//! that an agent would give it in the same files. A check is never left out without a warning.

use serde_json::{Value, json};

use crate::client::Failure;

#[derive(Clone)]
pub(super) struct Definition {
    service: Value,
    /// The checks that stand beside the service, in the form of those inside it.
    separate: Vec<Value>,
}

impl Definition {
    pub(super) fn new(service: Value) -> Self {
        Definition { service, separate: Vec::new() }
    }

    /// Gives each check to its service. Returns a warning for each of the others.
    pub(super) fn assemble(services: Vec<Value>, checks: Vec<Value>) -> (Vec<Definition>, Vec<String>) {
        let mut services: Vec<Definition> = services.into_iter().map(Definition::new).collect();
        let mut warnings = Vec::new();

        for check in checks {
            let owner = text_of(&check, "ServiceID").to_owned();
            let check = as_service_check(check);

            // A check without a service would take all services of the node out of discovery when it fails.
            if owner.is_empty() {
                warnings.push(left_out(&check, "it has no service_id. Only the agent's own files define node checks"));
            } else if let Some(service) = services.iter_mut().rfind(|service| service.id() == owner) {
                service.separate.push(check);
            } else {
                warnings.push(left_out(&check, &format!("the files define no service with the ID {owner:?}")));
            }
        }
        (services, warnings)
    }

    pub(super) fn id(&self) -> &str {
        id_of(&self.service)
    }

    pub(super) fn name(&self) -> &str {
        text_of(&self.service, "Name")
    }

    /// The body of its registration.
    pub(super) fn body(&self) -> Value {
        with_checks(self.service.clone(), self.separate.clone())
    }

    /// Removes the separate checks for which `refusal` gives a reason. Returns the warnings.
    pub(super) fn drop_separate_checks(&mut self, refusal: impl Fn(&Value) -> Option<String>) -> Vec<String> {
        let warnings = self.separate.iter().filter_map(|check| Some(left_out(check, &refusal(check)?))).collect();
        self.separate.retain(|check| refusal(check).is_none());
        warnings
    }

    /// What to try after a refusal, and the warning if that succeeds.
    ///
    /// Compat: Consul ignores separate checks. So a file with a script registers also at an agent that allows no scripts.
    pub(super) fn without_refused_scripts(&self, failure: &Failure) -> Option<(Definition, String)> {
        let Failure::Status { code: 400 | 500, .. } = failure else { return None };

        let mut reduced = self.clone();
        let warnings = reduced.drop_separate_checks(|check| check.get("ScriptArgs").map(|_| failure.to_string()));
        (!warnings.is_empty()).then(|| (reduced, warnings.join("\n")))
    }
}

pub(super) fn text_of<'a>(body: &'a Value, name: &str) -> &'a str {
    body.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// The ID that the agent gives to this service or top-level check.
pub(super) fn id_of(body: &Value) -> &str {
    Some(text_of(body, "ID")).filter(|id| !id.is_empty()).unwrap_or_else(|| text_of(body, "Name"))
}

/// Appends checks to a service. Its own keep their IDs, although the agent numbers them if there are several.
pub(super) fn with_checks(mut service: Value, added: Vec<Value>) -> Value {
    if added.is_empty() {
        return service;
    }

    let mut checks = service["Checks"].as_array().cloned().unwrap_or_default();
    if let [only] = &mut checks[..]
        && text_of(only, "CheckID").is_empty()
    {
        only["CheckID"] = json!(format!("service:{}", id_of(&service)));
    }

    checks.extend(added);
    service["Checks"] = checks.into();
    service
}

/// Its ID and its name stand in for each other, as at an agent.
fn as_service_check(mut check: Value) -> Value {
    let id = json!(id_of(&check));
    if text_of(&check, "Name").is_empty() {
        check["Name"] = id.clone();
    }
    check["CheckID"] = id;

    if let Some(fields) = check.as_object_mut() {
        fields.retain(|field, _| !["ID", "ServiceID", "Token"].contains(&field.as_str()));
    }
    check
}

fn left_out(check: &Value, reason: &str) -> String {
    format!("Warning: check {} is not registered: {reason}", go::quote(text_of(check, "CheckID")))
}
