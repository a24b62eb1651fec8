//! Services and checks as configuration files define them, in the form in which the agent's API takes them.
//!
//! Invariants: a definition contains what was written, and the defaults that Consul sets while reading files;
//! empty and zero members are left out, as by Go's client. The agent validates it.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Map, Value, json};

use crate::resolve::ValueErrors;
use crate::written::{Section, Setting};

/// Compat: how much of a check's output is kept by default.
const OUTPUT_MAX_SIZE: i64 = 4096;

/// A service or a check.
#[derive(Clone, PartialEq)]
pub struct Definition(Map<String, Value>);

impl fmt::Debug for Definition {
    /// Names only, since any value may be a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Definition {
    /// The body of a registration.
    #[must_use]
    pub fn body(&self) -> Value {
        Value::Object(self.0.clone())
    }

    /// A string field; empty if it is absent.
    #[must_use]
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Locality {
    pub region: String,
    pub zone: String,
}

const KINDS: &[&str] = &["connect-proxy", "mesh-gateway", "terminating-gateway", "ingress-gateway", "api-gateway"];

/// Keys that only Consul Enterprise acts on. They are left out, with a warning.
const ENTERPRISE_KEYS: &[&str] = &["ai", "destination_port"];

fn text<'a>(section: &'a Section, key: &str) -> &'a str {
    section.text(key).unwrap_or_default()
}

/// The API's name for a key: `TLSSkipVerify` for `tls_skip_verify`.
fn api_name(key: &str) -> String {
    let word = |word: &str| match word {
        "grpc" | "http" | "id" | "os" | "tcp" | "tls" | "ttl" | "udp" => word.to_uppercase(),
        _ => word[..1].to_uppercase() + &word[1..],
    };
    match key {
        "args" => "ScriptArgs".to_owned(),
        "h2ping" => "H2PING".to_owned(),
        "h2ping_use_tls" => "H2PingUseTLS".to_owned(),
        key => key.split('_').map(word).collect(),
    }
}

fn tree(section: &Section) -> Map<String, Value> {
    let members = section
        .iter()
        .filter(|(key, _)| !ENTERPRISE_KEYS.contains(key))
        .map(|(key, setting)| (api_name(key), value(setting)));
    members.filter(|(_, value)| !is_zero(value)).collect()
}

fn value(setting: &Setting) -> Value {
    match setting {
        Setting::Bool(value) => json!(value),
        Setting::Integer(value) => json!(value),
        Setting::Unsigned(value) => json!(value),
        Setting::Float(value) => json!(value),
        Setting::Text(value) => json!(value),
        Setting::Texts(value) => json!(value),
        Setting::TextMap(value) => json!(value),
        Setting::TextsMap(value) => json!(value),
        Setting::Section(section) => Value::Object(tree(section)),
        Setting::Sections(sections) => sections.iter().map(tree).collect(),
        Setting::SectionMap(sections) => {
            sections.iter().map(|(name, section)| (name.clone(), Value::Object(tree(section)))).collect()
        }
        Setting::Free(value) => json!(value),
        Setting::Frees(values) => json!(values),
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(members) => members.is_empty(),
        Value::Number(number) => number.as_i64() == Some(0),
        Value::Bool(true) => false,
    }
}

/// Sets a member, or removes it if the value is empty or zero.
fn set(members: &mut Map<String, Value>, name: &str, value: impl Into<Value>) {
    let value = value.into();
    if is_zero(&value) {
        members.remove(name);
    } else {
        members.insert(name.to_owned(), value);
    }
}

/// A check of the agent itself.
pub(crate) fn check(section: &Section, faults: &mut ValueErrors) -> Definition {
    Definition(check_members(section, faults))
}

fn check_members(section: &Section, faults: &mut ValueErrors) -> Map<String, Value> {
    let (mut check, id) = (tree(section), text(section, "id"));
    for key in ["interval", "timeout", "ttl", "deregister_critical_service_after"] {
        let span = faults.duration(&format!("check[{id}].{key}"), section.text(key));
        set(&mut check, &api_name(key), if span.is_zero() { String::new() } else { span.to_string() });
    }
    if !section.has("output_max_size") {
        set(&mut check, "OutputMaxSize", OUTPUT_MAX_SIZE);
    }
    if !section.has("failures_before_warning") {
        set(&mut check, "FailuresBeforeWarning", section.integer("failures_before_critical").unwrap_or(0));
    }
    // Compat: an h2ping check uses TLS unless it says otherwise.
    if !text(section, "h2ping").is_empty() {
        check.insert("H2PingUseTLS".to_owned(), section.bool("h2ping_use_tls").unwrap_or(true).into());
    }
    check
}

/// A check inside of a service, which provides the service ID and the token.
fn service_check(section: &Section, faults: &mut ValueErrors) -> Value {
    let mut check = check_members(section, faults);
    check.remove("ServiceID");
    check.remove("Token");
    if let Some(id) = check.remove("ID") {
        check.insert("CheckID".to_owned(), id);
    }
    Value::Object(check)
}

pub(crate) fn service(section: &Section, faults: &mut ValueErrors) -> Definition {
    Definition(service_members(section, faults))
}

fn service_members(section: &Section, faults: &mut ValueErrors) -> Map<String, Value> {
    let (mut service, name) = (tree(section), text(section, "name"));
    let checks = section.sections("checks").iter().chain(section.section("check"));
    let checks: Vec<Value> = checks.map(|section| service_check(section, faults)).collect();
    service.remove("Check");
    set(&mut service, "Checks", checks);
    // An unknown kind counts as an ordinary service.
    let kind = text(section, "kind");
    if !KINDS.contains(&kind) {
        service.remove("Kind");
    }
    if let Err(fault) = crate::validate::metadata(&section.text_map("meta"), kind == "mesh-gateway") {
        faults.push(format!("invalid meta for service {name}: {fault}"));
        service.remove("Meta");
    }
    let weight = |key| section.integer(key).unwrap_or(1);
    let (passing, warning) = (weight("weights.passing"), weight("weights.warning"));
    if let Err(fault) = validate_weights(passing, warning) {
        faults.push(format!("Invalid weight definition for service {name}: {fault}"));
    }
    set(&mut service, "Weights", json!({"Passing": passing, "Warning": warning}));
    if (section.has("port") || section.has("address")) && section.has("socket_path") {
        let socket_path = text(section, "socket_path");
        faults.push(format!("service {name} cannot have both socket path {socket_path} and address/port"));
    }
    let addresses: BTreeMap<String, Value> = section
        .section_map("tagged_addresses")
        .into_iter()
        .map(|(tag, at)| (tag, json!({"Address": text(&at, "address"), "Port": at.integer("port").unwrap_or(0)})))
        .collect();
    set(&mut service, "TaggedAddresses", json!(addresses));
    if let Some(section) = section.section("proxy") {
        service.insert("Proxy".to_owned(), proxy(section, faults));
    }
    if let Some(section) = section.section("connect") {
        service.insert("Connect".to_owned(), connect(section, faults));
    }
    if let Some(place) = section.section("locality") {
        set(&mut service, "Locality", json!({"Region": text(place, "region"), "Zone": text(place, "zone")}));
    }
    service
}

fn validate_weights(passing: i64, warning: i64) -> Result<(), &'static str> {
    if passing < 1 {
        return Err("Passing must be greater than 0");
    }
    if warning < 0 {
        return Err("Warning must be greater or equal than 0");
    }
    if passing > 65535 || warning > 65535 {
        return Err("DNS Weight must be between 0 and 65535");
    }
    Ok(())
}

fn connect(section: &Section, faults: &mut ValueErrors) -> Value {
    let mut connect = tree(section);
    if let Some(section) = section.section("sidecar_service") {
        let mut sidecar = service_members(section, faults);
        if sidecar.remove("ID").is_some() {
            faults.push("sidecar_service can't specify an ID".to_owned());
        }
        if let Some(Value::Object(connect)) = sidecar.get_mut("Connect")
            && connect.remove("SidecarService").is_some()
        {
            faults.push("sidecar_service can't have a nested sidecar_service".to_owned());
        }
        connect.insert("SidecarService".to_owned(), Value::Object(sidecar));
    }
    Value::Object(connect)
}

fn proxy(section: &Section, faults: &mut ValueErrors) -> Value {
    let mut proxy = tree(section);
    let upstreams: Vec<Value> = section.sections("upstreams").iter().map(|section| upstream(section, faults)).collect();
    set(&mut proxy, "Upstreams", upstreams);
    check_mesh_gateway(section, &mut proxy, faults);
    let mode = text(section, "mode");
    if !matches!(mode, "" | "direct" | "transparent") {
        faults.push(format!("Invalid Proxy Mode: {mode:?}"));
    }
    if let Some(Value::Object(mut expose)) = proxy.remove("Expose") {
        // Accepted, but without effect.
        expose.remove("Port");
        set(&mut proxy, "Expose", expose);
    }
    Value::Object(proxy)
}

fn upstream(section: &Section, faults: &mut ValueErrors) -> Value {
    let mut upstream = tree(section);
    let mode = text(section, "local_bind_socket_mode");
    if section.has("local_bind_socket_mode") && u32::from_str_radix(mode, 8).is_err() {
        faults.push(format!("local_bind_socket_mode: invalid mode: {mode}"));
        set(&mut upstream, "LocalBindSocketMode", "0");
    }
    upstream.entry("DestinationType").or_insert_with(|| "service".into());
    check_mesh_gateway(section, &mut upstream, faults);
    Value::Object(upstream)
}

fn check_mesh_gateway(section: &Section, members: &mut Map<String, Value>, faults: &mut ValueErrors) {
    let mode = text(section, "mesh_gateway.mode");
    if !matches!(mode, "" | "none" | "local" | "remote") {
        faults.push(format!("Invalid Mesh Gateway Mode: {mode:?}"));
        members.remove("MeshGateway");
    }
}
