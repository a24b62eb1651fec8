//! `builtin/property-override`: patches for the finished resources of a sidecar.

use serde::Deserialize;
use serde_json::{Value, json};
use state::catalog::CompoundName;

use super::{Extensions, Side};
use crate::plan::Builder;
use crate::plan::inbound::{LOCAL_APP, PUBLIC_LISTENER};
use crate::{Kind, patch};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Arguments {
    patches: Vec<Patch>,
}

/// Without a value, it removes the field.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Patch {
    resource_filter: ResourceFilter,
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

/// Takes all patches or none. Whether a patch fits does not depend on the content of the resource.
pub(super) fn read(arguments: Arguments, extensions: &mut Extensions) -> Result<(), String> {
    for (at, patch) in arguments.patches.iter().enumerate() {
        patch.applied_to(&json!({})).map_err(|error| format!("Patches[{at}]: {error}"))?;
    }
    extensions.patches.extend(arguments.patches);
    Ok(())
}

impl Patch {
    fn kind(&self) -> Kind {
        match self.resource_filter.resource_type.as_str() {
            "cluster" => Kind::Cluster,
            "cluster-load-assignment" => Kind::Endpoints,
            "listener" => Kind::Listener,
            _ => Kind::Route,
        }
    }

    fn selects(&self, name: &str, upstream: Option<&String>) -> bool {
        let ResourceFilter { traffic_direction, services, .. } = &self.resource_filter;
        let is_inbound = upstream.is_none() && (name == LOCAL_APP || name.split(':').next() == Some(PUBLIC_LISTENER));
        is_inbound == (Side::named(traffic_direction) == Side::Inbound)
            && (services.is_empty() || services.iter().any(|service| Some(&service.name) == upstream))
    }

    fn applied_to(&self, content: &Value) -> Result<Value, String> {
        let value = Some(&self.value).filter(|value| !value.is_null());
        patch::apply(self.kind().message(), content, &self.path, value)
    }

    /// `None` if the patch is not for this resource. A static cluster contains its endpoints.
    fn changed(&self, kind: Kind, json: &str) -> Option<Result<Value, String>> {
        let content = || serde_json::from_str::<Value>(json).ok();
        match (self.kind(), kind) {
            (wanted, _) if wanted == kind => Some(self.applied_to(&content()?)),
            (Kind::Endpoints, Kind::Cluster) => {
                let cluster = content().filter(|cluster| cluster["load_assignment"].is_object())?;
                let endpoints = self.applied_to(&cluster["load_assignment"]);
                Some(endpoints.map(|endpoints| crate::envoy::with(cluster, "load_assignment", endpoints)))
            }
            _ => None,
        }
    }
}

impl Builder<'_, '_> {
    pub(in crate::plan) fn apply_patches(&mut self) {
        for patch in std::mem::take(&mut self.extensions.patches) {
            for kind in Kind::ALL {
                let selected = self.resources.of(kind).iter();
                let selected = selected.filter(|(name, _)| patch.selects(name, self.upstream_of.get(*name)));
                let changes = selected.filter_map(|(name, own)| Some((name.clone(), patch.changed(kind, &own.json)?)));
                for (name, change) in changes.collect::<Vec<_>>() {
                    match change {
                        Ok(content) => self.resources.replace(kind, &name, &content),
                        Err(error) => self.warn(format!("EnvoyExtensions: {name:?} is not patched: {error}")),
                    }
                }
            }
        }
    }
}
