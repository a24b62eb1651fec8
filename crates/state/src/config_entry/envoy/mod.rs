//! Envoy extensions for services and proxies.
//!
//! The arguments of the built-in extensions are validated here. Not here: applying them to a proxy.

mod callout;
pub(crate) mod code;
mod property_override;
mod wasm;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::callout::Callout;
use self::property_override::PropertyOverride;
use self::wasm::Wasm;
use super::several;

/// `structs.EnvoyExtension`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "EnvoyExtension!", rename_all = "PascalCase")]
pub struct EnvoyExtension {
    pub name: String,
    pub required: bool,
    pub arguments: Option<Map<String, Value>>,
    pub consul_version: String,
    pub envoy_version: String,
}

/// The errors in the arguments of one extension. All are reported at once.
#[derive(Default)]
struct Faults(Vec<String>);

impl Faults {
    fn add(&mut self, fault: impl Into<String>) {
        self.0.push(fault.into());
    }

    fn nest(&mut self, context: &str, inner: &Faults) {
        self.0.extend(several(&inner.0).err().map(|faults| format!("{context}: {faults}")));
    }

    fn require_sidecar(&mut self, proxy_type: &str) {
        if !matches!(proxy_type, "" | "connect-proxy") {
            self.add(format!("unsupported ProxyType {}, only \"connect-proxy\" is supported", go::quote(proxy_type)));
        }
    }
}

/// The errors in these extensions.
pub(super) fn extension_faults(extensions: &[EnvoyExtension]) -> Vec<String> {
    let fault = |(at, extension): (usize, &EnvoyExtension)| {
        let place = format!("invalid EnvoyExtensions[{at}]");
        let name = &extension.name;
        if name.is_empty() {
            return Some(format!("{place}: Name is required"));
        }
        for (field, constraint) in
            [("EnvoyVersion", &extension.envoy_version), ("ConsulVersion", &extension.consul_version)]
        {
            if let Some(part) = malformed(constraint) {
                return Some(format!("{place}.{field}: Malformed constraint: {part}"));
            }
        }
        extension.check().err().map(|fault| format!("{place}[{name}]: {fault}"))
    };
    extensions.iter().enumerate().filter_map(fault).collect()
}

impl EnvoyExtension {
    fn argument(&self, name: &str) -> &str {
        let found = self.arguments.iter().flatten().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.and_then(|(_, value)| value.as_str()).unwrap_or_default()
    }

    fn decoded<T: DeserializeOwned>(&self) -> Result<T, String> {
        let decoded = wire::weak::decode(&Value::Object(self.arguments.clone().unwrap_or_default()));
        decoded
            .map(|(arguments, _other_keys)| arguments)
            .map_err(|error| format!("error decoding extension arguments: {error}"))
    }

    /// Validates the arguments.
    pub fn check(&self) -> Result<(), String> {
        let mut faults = Faults::default();
        match self.name.as_str() {
            "builtin/aws/lambda" => {
                if self.argument("ARN").is_empty() {
                    faults.add("ARN is required");
                }
            }
            "builtin/lua" => {
                if self.argument("Script").is_empty() {
                    faults.add("missing Script value");
                }
                if !matches!(self.argument("ProxyType"), "" | "connect-proxy" | "api-gateway") {
                    faults.add(format!("unexpected ProxyType {}", go::quote(self.argument("ProxyType"))));
                }
                if !matches!(self.argument("Listener"), "inbound" | "outbound") {
                    faults.add(format!("unexpected Listener {}", go::quote(self.argument("Listener"))));
                }
            }
            "builtin/ext-authz" => self.decoded::<Callout>()?.check_authorization(&mut faults),
            "builtin/otel-access-logging" => self.decoded::<Callout>()?.check_logging(&mut faults),
            "builtin/property-override" => self.decoded::<PropertyOverride>()?.check(&mut faults),
            "builtin/wasm" => self.decoded::<Wasm>()?.check(&mut faults),
            "builtin/ext-proc" => return Err("this extension is not supported yet".into()),
            other => return Err(format!("name {} is not a built-in extension", go::quote(other))),
        }
        several(&faults.0)
    }
}

/// The malformed part of a version constraint (such as `>= 1.2, < 2`), if any.
fn malformed(constraint: &str) -> Option<&str> {
    constraint.split(',').filter(|_| !constraint.is_empty()).find(|part| {
        let version = part.trim().trim_start_matches(['=', '!', '<', '>', '~']).trim_start();
        let version = version.strip_prefix('v').unwrap_or(version);
        let numbers = version.split(['-', '+']).next().unwrap_or_default();
        numbers.is_empty() || !numbers.split('.').all(|number| number.parse::<u64>().is_ok())
    })
}
