//! `builtin/wasm`: a WebAssembly plugin, from a file or from a service of the mesh.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::target::{RetryPolicy, Target};
use super::{Extensions, Filter, Place, Side};
use crate::envoy::{extension, if_set};
use crate::plan::Builder;
use crate::proto::TYPE_PREFIX;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Arguments {
    protocol: String,
    listener_type: String,
    plugin_config: Plugin,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Plugin {
    name: String,
    #[serde(rename = "RootID")]
    root_id: String,
    vm_config: Vm,
    configuration: String,
    capability_restriction_configuration: Capabilities,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Capabilities {
    allowed_capabilities: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Vm {
    #[serde(rename = "VmID")]
    id: String,
    runtime: String,
    code: Code,
    configuration: String,
    environment_variables: Environment,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Environment {
    host_env_keys: Vec<String>,
    key_values: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Code {
    local: Local,
    remote: Remote,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Local {
    filename: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Remote {
    #[serde(rename = "HttpURI")]
    source: Target,
    #[serde(rename = "SHA256")]
    checksum: String,
    retry_policy: RetryPolicy,
}

impl Builder<'_, '_> {
    /// Compat: unless the extension is required, traffic passes after the plugin has failed.
    pub(super) fn add_wasm(
        &mut self,
        Arguments { protocol, listener_type, plugin_config: plugin }: &Arguments,
        is_required: bool,
        extensions: &mut Extensions,
    ) -> Result<(), String> {
        let vm = &plugin.vm_config;
        let allowed = plugin.capability_restriction_configuration.allowed_capabilities.keys();
        let allowed: Map<String, Value> = allowed.map(|name| (name.clone(), json!({}))).collect();
        let Environment { host_env_keys, key_values } = &vm.environment_variables;
        let fields = json!({"config": {
            "name": plugin.name,
            "root_id": plugin.root_id,
            "configuration": text(&plugin.configuration),
            "capability_restriction_config": if_set(allowed).map(|allowed| json!({"allowed_capabilities": allowed})),
            "failure_policy": if is_required { "FAIL_CLOSED" } else { "FAIL_OPEN" },
            "vm_config": {
                "vm_id": vm.id,
                "runtime": format!("envoy.wasm.runtime.{}", if_set(vm.runtime.as_str()).unwrap_or("v8")),
                "code": self.wasm_code(&vm.code)?,
                "configuration": text(&vm.configuration),
                "environment_variables": {"host_env_keys": host_env_keys, "key_values": key_values},
            },
        }});
        let (http, tcp) = match protocol.as_str() {
            "http" => (Some(extension("filters.http.wasm.v3.Wasm", fields)), None),
            _ => (None, Some(extension("filters.network.wasm.v3.Wasm", fields))),
        };
        let side = Side::named(listener_type);
        extensions.filters.push(Filter { side, http, tcp, is_optional: true, place: Place::default() });
        Ok(())
    }

    fn wasm_code(&mut self, Code { local, remote }: &Code) -> Result<Value, String> {
        if !local.filename.is_empty() {
            return Ok(json!({"local": {"filename": local.filename}}));
        }
        let cluster = self.add_called_service(&remote.source.service.name)?;
        Ok(json!({"remote": {
            "http_uri": remote.source.http_uri(&remote.source.uri, &cluster)?,
            "sha256": remote.checksum,
            "retry_policy": remote.retry_policy.to_envoy()?,
        }}))
    }
}

/// A text as an `Any`, unless it is empty.
fn text(value: &str) -> Option<Value> {
    if_set(value).map(|value| json!({"@type": format!("{TYPE_PREFIX}google.protobuf.StringValue"), "value": value}))
}
