//! `EnvoyExtensions`. Only `builtin/lua` is applied.
//!
//! Invariants: if an extension is required or may authorize requests, and it cannot be applied, no traffic passes.

use serde::Deserialize;
use serde_json::{Value, json};
use state::catalog::{CONNECT_PROXY, Proxy};
use state::config_entry::EnvoyExtension;

use super::Builder;
use crate::envoy::{extension, if_set};

/// Extensions that may be left out unless they are required.
pub const HARMLESS_EXTENSIONS: [&str; 3] =
    ["builtin/aws/lambda", "builtin/otel-access-logging", "builtin/property-override"];

/// The effect of a service's extensions.
#[derive(Clone, Default)]
pub(super) struct Extensions {
    /// HTTP filters for requests to the service.
    pub inbound: Vec<Value>,
    /// HTTP filters for requests to its upstreams.
    pub outbound: Vec<Value>,
    pub is_blocked: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Arguments {
    proxy_type: String,
    listener: String,
    script: String,
}

impl Builder<'_, '_> {
    pub(super) fn extensions_of(&mut self, proxy: &Proxy) -> Extensions {
        let mut extensions = Extensions::default();
        for written in &proxy.envoy_extensions {
            if let Err(error) = self.apply_extension(written, &mut extensions) {
                self.warn(format!("EnvoyExtensions: {error}; the proxy passes no traffic"));
                extensions.is_blocked = true;
            }
        }
        extensions
    }

    fn apply_extension(&mut self, written: &Value, extensions: &mut Extensions) -> Result<(), String> {
        let (EnvoyExtension { name, required, arguments, consul_version, envoy_version }, _) =
            wire::weak::decode(written)?;
        let (arguments, _): (Arguments, _) = wire::weak::decode(&arguments.unwrap_or_default().into())?;
        let fits_envoy = self.registration.envoy_version.map_or(Some(true), |own| own.meets(&envoy_version));
        let fits = fits_envoy.zip(self.settings.agent_version.meets(&consul_version));
        let fits = fits.ok_or_else(|| format!("{name} has a malformed version constraint"))?;
        let kind = if_set(arguments.proxy_type.as_str()).unwrap_or(CONNECT_PROXY);
        if fits != (true, true) || kind != self.registration.service.kind {
            return Ok(());
        }
        let lua = || {
            extension("filters.http.lua.v3.Lua", json!({"default_source_code": {"inline_string": arguments.script}}))
        };
        match (name.as_str(), arguments.listener.as_str()) {
            ("builtin/lua", "inbound") if kind == CONNECT_PROXY => extensions.inbound.push(lua()),
            ("builtin/lua", "outbound") if kind == CONNECT_PROXY => extensions.outbound.push(lua()),
            ("builtin/lua", _) => {
                return Err(format!("{name} needs a sidecar, and inbound or outbound as its Listener"));
            }
            (name, _) if !required && HARMLESS_EXTENSIONS.contains(&name) => {
                self.warn(format!("EnvoyExtensions: {name} is not supported yet and is left out"));
            }
            _ => return Err(format!("{name} is not supported yet")),
        }
        Ok(())
    }
}
