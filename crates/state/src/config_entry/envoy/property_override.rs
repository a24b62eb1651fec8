//! The arguments of `builtin/property-override`.
//!
//! Not here: whether a path names a field of Envoy's resource. That needs Envoy's complete schema.

use serde::Deserialize;
use serde_json::Value;

use super::Faults;
use crate::catalog::CompoundName;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct PropertyOverride {
    proxy_type: String,
    patches: Vec<Patch>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Patch {
    resource_filter: Option<ResourceFilter>,
    op: String,
    path: String,
    value: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ResourceFilter {
    resource_type: String,
    traffic_direction: String,
    services: Vec<CompoundName>,
}

impl PropertyOverride {
    pub(super) fn check(&self, faults: &mut Faults) {
        if self.patches.is_empty() {
            faults.add("at least one patch is required");
        }
        for (at, patch) in self.patches.iter().enumerate() {
            if let Err(error) = patch.check() {
                faults.add(format!("invalid Patches[{at}]: {error}"));
            }
        }
        faults.require_sidecar(&self.proxy_type);
    }
}

impl Patch {
    fn check(&self) -> Result<(), String> {
        let filter = self.resource_filter.as_ref().ok_or("field ResourceFilter is required")?;
        one_of("ResourceType", &filter.resource_type, &["cluster", "cluster-load-assignment", "listener", "route"])?;
        one_of("TrafficDirection", &filter.traffic_direction, &["inbound", "outbound"])?;
        one_of("Op", &self.op, &["add", "remove"])?;
        let path = self.path.strip_prefix('/').unwrap_or(&self.path);
        let mistakes = [
            (
                !filter.services.is_empty() && filter.traffic_direction != "outbound",
                "patch contains non-empty ResourceFilter.Services but ResourceFilter.TrafficDirection is not \"outbound\"",
            ),
            (filter.services.iter().any(|service| service.name.is_empty()), "service name is required"),
            (self.op == "remove" && !self.value.is_null(), "field Value is not supported for remove operation"),
            (path.is_empty(), "non-empty, non-root Path is required"),
            (path.contains("//"), "empty field name in path"),
            (self.op == "add" && self.value.is_null(), "non-nil Value is required"),
        ];
        mistakes.iter().find(|(is_made, _)| *is_made).map_or(Ok(()), |(_, text)| Err((*text).into()))
    }
}

fn one_of(field: &str, given: &str, allowed: &[&str]) -> Result<(), String> {
    match given {
        _ if allowed.contains(&given) => Ok(()),
        "" => Err(format!("field {field} is required")),
        _ => Err(format!("invalid {field} '{}'; supported values: {}", go::quote(given), allowed.join(", "))),
    }
}
