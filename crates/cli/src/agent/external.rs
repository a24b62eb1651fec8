//! `services register -external` and its opposite: a definition file as a registration in the catalog.
//!
//! Invariants: a node of an agent is never changed. Registering a service again keeps the statuses of its checks.

use std::collections::BTreeSet;

use go::Case as _;
use net::http_client::{Scheme, Url};
use serde_json::{Map, Value, json};
use state::catalog::SERF_HEALTH;
use state::health::external::NODE_KEY;

use super::definition::{Definition, text_of};
use crate::client::{Path, Request};
use crate::{CommandError, Exit, Invocation};

const TARGETS: [&str; 5] = ["HTTP", "TCP", "UDP", "GRPC", "H2PING"];
/// The fields of a check that belong into its `Definition`.
const DEFINITION: [&str; 22] = [
    "HTTP",
    "Method",
    "Header",
    "Body",
    "DisableRedirects",
    "TCP",
    "TCPUseTLS",
    "GRPC",
    "GRPCUseTLS",
    "UDP",
    "H2PING",
    "H2PingUseTLS",
    "TLSServerName",
    "TLSSkipVerify",
    "TTL",
    "Interval",
    "Timeout",
    "DeregisterCriticalServiceAfter",
    "OutputMaxSize",
    "SuccessBeforePassing",
    "FailuresBeforeWarning",
    "FailuresBeforeCritical",
];

/// A service as the catalog takes it.
struct Registration {
    node: String,
    id: String,
    service: Value,
    checks: Vec<Value>,
}

impl Registration {
    fn of(body: &Value, invocation: &Invocation<'_>) -> Result<Self, String> {
        let name = text_of(body, "Name");
        let id = Some(text_of(body, "ID")).filter(|id| !id.is_empty()).unwrap_or(name).to_owned();
        if name.is_empty() || text_of(body, "Address").is_empty() {
            return Err("a service without an agent needs a name and an address".to_owned());
        }
        if !body["Connect"]["SidecarService"].is_null() {
            return Err("a sidecar is not supported yet with -external".to_owned());
        }
        let mut service = body.as_object().cloned().unwrap_or_default();
        service.retain(|field, _| !["Name", "Checks", "Token"].contains(&field.as_str()));
        service.extend([("ID".to_owned(), json!(id)), ("Service".to_owned(), json!(name))]);
        let written = body["Checks"].as_array().map_or(&[][..], Vec::as_slice);
        let checks = written.iter().zip(1..).map(|(written_check, number)| {
            let suffix = if written.len() > 1 { format!(":{number}") } else { String::new() };
            let defaults =
                json!({"CheckID": format!("service:{id}{suffix}"), "Name": format!("Service '{name}' check"), "ServiceID": id});
            check(written_check, defaults)
        });
        let (checks, mut ids) = (checks.collect::<Result<Vec<_>, _>>()?, BTreeSet::new());
        if let Some(repeated) =
            checks.iter().map(|check| text_of(check, "CheckID")).find(|id| !ids.insert(id.lower_case()))
        {
            return Err(format!("two checks have the ID {repeated:?}; the catalog ignores letter case"));
        }
        Ok(Registration { node: node_of(invocation, &id), id, service: service.into(), checks })
    }
}

fn check(written: &Value, mut check: Value) -> Result<Value, String> {
    let mut definition = Map::new();
    for (field, value) in written.as_object().into_iter().flatten().filter(|(_, value)| **value != "") {
        match field.as_str() {
            "CheckID" | "Name" | "Notes" | "Status" => check[field] = value.clone(),
            known if DEFINITION.contains(&known) => drop(definition.insert(field.clone(), value.clone())),
            _ if *value == false || *value == 0 => {}
            "ScriptArgs" => {
                return Err("the cluster runs no scripts; use an HTTP, TCP, UDP, gRPC, H2PING or TTL check".to_owned());
            }
            _ => return Err(format!("a check with {field} is not supported yet with -external")),
        }
    }
    check["Definition"] = definition.into();
    refuse_bad_target(&check["Definition"])?;

    let threshold = |field| check["Definition"][field].as_i64().unwrap_or(0);
    if threshold("FailuresBeforeWarning") > threshold("FailuresBeforeCritical") {
        return Err("failures_before_warning cannot be higher than failures_before_critical".to_owned());
    }
    Ok(check)
}

/// Such a check could never pass, and might get its service deregistered.
fn refuse_bad_target(definition: &Value) -> Result<(), String> {
    let [http, tcp, udp, grpc, h2ping] = TARGETS.map(|field| text_of(definition, field));
    if !http.is_empty() && !Url::parse(http).is_ok_and(|url| matches!(url.scheme, Scheme::Http | Scheme::Https)) {
        return Err(format!("{http:?} is not an http:// or https:// address"));
    }
    let mut addresses =
        [tcp, udp, h2ping, grpc.split('/').next().unwrap_or_default()].into_iter().filter(|own| !own.is_empty());
    addresses.try_for_each(|address| net::dial::split_host_port(address).map(drop).map_err(|cause| cause.to_string()))
}

fn default_node(id: &str) -> String {
    format!("external-{id}")
}

fn node_of(invocation: &Invocation<'_>, id: &str) -> String {
    Some(invocation.parsed.text("node")).filter(|node| !node.is_empty()).map_or_else(|| default_node(id), str::to_owned)
}

fn get(invocation: &mut Invocation<'_>, route: &'static str, node: &str, words: &str) -> Result<Value, CommandError> {
    let answer = invocation.ask(Request::get(Path::to(route, node)), words)?;
    Ok(answer.json().map_err(|failure| format!("{words}: {failure}"))?)
}

/// These routes take the datacenter from the body.
fn put(invocation: &mut Invocation<'_>, route: &'static str, mut body: Value, words: &str) -> Result<(), CommandError> {
    body["Datacenter"] = invocation.parsed.text("datacenter").into();
    invocation.ask(Request::put(route).json(&body).map_err(|failure| format!("{words}: {failure}"))?, words).map(drop)
}

/// The node with its services, which is null if there is none, and its checks.
fn look_up(invocation: &mut Invocation<'_>, node: &str, words: &str) -> Result<(Value, Vec<Value>), CommandError> {
    let found = get(invocation, "/v1/catalog/node/", node, words)?;
    let checks = get(invocation, "/v1/health/node/", node, words)?.as_array().cloned().unwrap_or_default();
    if checks.iter().any(|check| check["CheckID"] == SERF_HEALTH) {
        return Err(format!("{words}: the node {node:?} has an agent").into());
    }
    if !found.is_null() && found["Node"]["Meta"][NODE_KEY] != "true" {
        return Err(format!("{words}: the node {node:?} exists, and lacks the metadata {NODE_KEY}=true").into());
    }
    Ok((found, checks))
}

pub(super) fn register(invocation: &mut Invocation<'_>, mut services: Vec<Definition>) -> Exit {
    for service in &mut services {
        for warning in service.drop_separate_checks(|written| check(written, json!({})).err()) {
            invocation.io.complain(warning);
        }
    }

    let bodies: Vec<Value> = services.iter().map(Definition::body).collect();
    let words = |body: &Value| format!("Error registering service {}", go::quote(text_of(body, "Name")));
    let all = bodies
        .iter()
        .map(|body| Registration::of(body, invocation).map_err(|fault| format!("{}: {fault}", words(body))));
    for (registration, body) in all.collect::<Result<Vec<_>, _>>()?.into_iter().zip(&bodies) {
        let node = registration.node.clone();
        store(invocation, registration, &words(body))?;
        invocation.io.say(format_args!("Registered service: {} on node {node}", text_of(body, "Name")));
    }
    Ok(0)
}

fn store(invocation: &mut Invocation<'_>, registration: Registration, words: &str) -> Result<(), CommandError> {
    let Registration { node, id, service, mut checks } = registration;
    let (found, mut old_checks) = look_up(invocation, &node, words)?;
    let is_same = |one: &Value, field, text: &str| text_of(one, field).lower_case() == text.lower_case();
    for check in &mut checks {
        let check_id = text_of(check, "CheckID").to_owned();
        let Some(old) = old_checks.extract_if(.., |old| is_same(old, "CheckID", &check_id)).next() else { continue };
        if !is_same(&old, "ServiceID", &id) {
            return Err(format!("{words}: the node {node:?} already has a check {check_id:?}").into());
        }
        check["Status"] = old["Status"].clone();
        if TARGETS.iter().all(|field| check["Definition"][field] == old["Definition"][field]) {
            check["Output"] = old["Output"].clone();
        }
    }
    let request = json!({
        "Node": node,
        "Address": service["Address"],
        "NodeMeta": if found.is_null() { json!({NODE_KEY: "true"}) } else { found["Node"]["Meta"].clone() },
        // Other services may use the address of a node that was named.
        "SkipNodeUpdate": node != default_node(&id),
        "Service": service,
        "Checks": checks,
    });
    put(invocation, "/v1/catalog/register", request, words)?;
    for old in old_checks.iter().filter(|old| is_same(old, "ServiceID", &id)) {
        put(invocation, "/v1/catalog/deregister", json!({"Node": node, "CheckID": old["CheckID"]}), words)?;
    }
    Ok(())
}

/// The service's own node goes with it.
pub(super) fn deregister(invocation: &mut Invocation<'_>, id: &str) -> Result<(), CommandError> {
    let (node, words) = (node_of(invocation, id), &format!("Error deregistering service {}", go::quote(id)));
    let (found, _) = look_up(invocation, &node, words)?;
    let is_own = node == default_node(id) && !found.is_null();
    if found["Services"].as_object().is_some_and(|all| all.keys().any(|own| own.lower_case() == id.lower_case())) {
        put(invocation, "/v1/catalog/deregister", json!({"Node": node, "ServiceID": id}), words)?;
    } else if !is_own {
        return Err(format!("{words}: the node {node:?} has no service {id:?}").into());
    }
    if !is_own {
        return Ok(());
    }
    let answer = invocation.ask(Request::get(Path::to("/v1/catalog/node/", &node)), words)?;
    let is_empty = answer.json::<Value>().is_ok_and(|rest| rest["Services"].as_object().is_some_and(Map::is_empty));
    // The token may not see all services of the node.
    if is_empty && !answer.headers.contains_key("X-Consul-Results-Filtered-By-ACLs") {
        put(invocation, "/v1/catalog/deregister", json!({"Node": node}), words)?;
    }
    Ok(())
}
