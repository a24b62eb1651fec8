//! Finds the settings that can run code in a proxy: Lua and Wasm extensions, and raw Envoy JSON.
//!
//! Such code runs on every host of the service and can read its private key, so writing it needs `mesh:write`.

use go::Case as _;
use serde_json::{Map, Value};

use super::EnvoyExtension;
use crate::catalog::{NodeService, Proxy, effective_id};
use crate::config_entry::ServiceDefaults;
use crate::discovery_chain::{Entries as _, Watched};
use crate::{ReadSet, State};

/// One such setting: the name of the extension and its arguments, or a key and its value.
type Code = (String, Value);

fn runs_code(extension: &str) -> bool {
    matches!(extension, "builtin/lua" | "builtin/wasm")
}

/// Proxies match keys without regard to case or underscores. Upper case also covers `ſ`, which Go takes for an `s`.
fn canonical(key: &str) -> String {
    key.upper_case().replace('_', "")
}

fn in_config(config: &Map<String, Value>) -> impl Iterator<Item = Code> {
    let keys = config.iter().map(|(key, value)| (canonical(key), value));
    keys.filter(|(key, _)| key.starts_with("ENVOY") && key.contains("JSON")).map(|(key, value)| (key, value.clone()))
}

fn in_extensions(extensions: &[EnvoyExtension]) -> impl Iterator<Item = Code> {
    let scripts = extensions.iter().filter(|extension| runs_code(&extension.name));
    scripts.map(|extension| (extension.name.clone(), extension.arguments.clone().into()))
}

/// An extension of a registration is stored as it was sent, so it may have a field in several spellings.
fn in_raw_extension(extension: &Value) -> Vec<Code> {
    if let Value::Array(blocks) = extension {
        return blocks.iter().flat_map(in_raw_extension).collect();
    }
    let field = |name: &'static str| {
        let fields = extension.as_object().into_iter().flatten();
        fields.filter(move |(key, _)| canonical(key) == name).map(|(_, value)| value)
    };
    let arguments = match field("ARGUMENTS").collect::<Vec<_>>()[..] {
        [only] => only.clone(),
        _ => extension.clone(),
    };
    let name = field("NAME").find(|name| name.as_str().is_none_or(runs_code));
    name.map(|name| (name.as_str().unwrap_or_default().to_owned(), arguments)).into_iter().collect()
}

pub(crate) fn in_proxy(proxy: &Proxy) -> Vec<Code> {
    let configs = proxy.config.iter().chain(proxy.upstreams.iter().filter_map(|upstream| upstream.config.as_ref()));
    configs.flat_map(in_config).chain(proxy.envoy_extensions.iter().flat_map(in_raw_extension)).collect()
}

pub(crate) fn in_service_defaults(defaults: &ServiceDefaults) -> Vec<Code> {
    let upstreams = defaults.upstream_config.iter().flat_map(|config| config.overrides.iter().chain(&config.defaults));
    let overrides = upstreams.flat_map(|upstream| {
        [("envoy_listener_json", &upstream.envoy_listener_json), ("envoy_cluster_json", &upstream.envoy_cluster_json)]
    });
    let overrides =
        overrides.filter(|(_, json)| !json.is_empty()).map(|(key, json)| (canonical(key), json.as_str().into()));
    overrides.chain(in_extensions(&defaults.envoy_extensions)).collect()
}

/// Whether a registration has code that is neither in its config entries nor in the stored registration.
///
/// Agents merge config entries into a proxy, and send the result again and again with the service's own token.
pub(crate) fn is_added_by(state: &State, node: &str, service: &NodeService) -> bool {
    let code = in_proxy(&service.proxy);
    if code.is_empty() {
        return false;
    }
    let entries = &mut Watched { state, seen: &mut ReadSet::default() };
    let identity = |service: &NodeService| service.mesh_destination().unwrap_or(&service.service).to_owned();
    let mut approved = entries.service_defaults(&identity(service)).map(in_service_defaults).unwrap_or_default();
    if let Some(global) = entries.proxy_defaults() {
        approved.extend(global.config.iter().flat_map(in_config).chain(in_extensions(&global.envoy_extensions)));
    }
    let stored = state.service_on(node, effective_id(service)).filter(|stored| identity(stored) == identity(service));
    approved.extend(stored.into_iter().flat_map(|stored| in_proxy(&stored.proxy)));
    code.iter().any(|one| !approved.contains(one))
}
