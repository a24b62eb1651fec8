//! The flags of `connect envoy` that select and register a gateway.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};

use go::flags::{Flag, Kind, Parsed};
use serde_json::{Value, json};
use state::catalog::ServiceAddress;

use super::ids_where;
use crate::client::Request;
use crate::{CommandError, Invocation};

pub(super) const INGRESS: &str = "ingress-gateway";
const API: &str = "api-gateway";
const PORT_DEFAULT: u16 = 8443;

pub(super) const FLAGS: &[Flag] = &[
    Flag::new("gateway", Kind::Text, "Run a gateway: api, ingress, terminating or mesh."),
    Flag::new("mesh-gateway", Kind::Bool, "The older form of -gateway=mesh."),
    Flag::new("register", Kind::Bool, "Register the gateway with the local agent first."),
    Flag::new("service", Kind::Text, "Service name to register the gateway with."),
    Flag::new("address", Kind::Text, "LAN address of the gateway. May be an address template."),
    Flag::new("wan-address", Kind::Text, "WAN address of the gateway. May be an address template."),
    Flag::new("bind-address", Kind::List, "Listen on name=ip:port instead of these addresses. May be repeated."),
    Flag::new(
        "deregister-after-critical",
        Kind::Text,
        "Deregister the gateway after its check has failed for this long.",
    )
    .or("6h"),
    Flag::new(
        "expose-servers",
        Kind::Bool,
        "Let this mesh gateway carry the traffic between the servers of federated datacenters.",
    ),
];

/// The service kind that the flags ask for; `None` for a sidecar.
pub(super) fn kind(parsed: &Parsed) -> Result<Option<&'static str>, &'static str> {
    let exposes = parsed.bool("expose-servers");
    match (parsed.text("gateway"), parsed.bool("mesh-gateway")) {
        (gateway, false) if exposes && gateway != "mesh" => Err("'-expose-servers' can only be used for mesh gateways"),
        _ if exposes && !parsed.bool("register") => Err("'-expose-servers' requires '-register'"),
        ("", true) | ("mesh", false) => Ok(Some("mesh-gateway")),
        (_, true) => Err("The mesh-gateway flag is deprecated and cannot be used alongside the gateway flag"),
        ("", _) if parsed.bool("register") => Err("Auto-Registration can only be used for gateways"),
        ("", _) => Ok(None),
        ("ingress", _) => Ok(Some(INGRESS)),
        ("terminating", _) => Ok(Some("terminating-gateway")),
        ("api", _) => Ok(Some(API)),
        _ => Err("Gateway must be one of: api, terminating, mesh, or ingress"),
    }
}

fn name(parsed: &Parsed, kind: &str) -> String {
    Some(parsed.text("service")).filter(|name| !name.is_empty()).unwrap_or(kind).to_owned()
}

/// The ID of the gateway that will be registered, or of the agent's only one of this kind.
pub(super) fn id(invocation: &mut Invocation<'_>, kind: &str) -> Result<String, CommandError> {
    if invocation.parsed.bool("register") {
        return Ok(name(&invocation.parsed, kind));
    }
    match &ids_where(invocation, &format!("Failed looking up {kind} instances"), |service| service.kind == kind)?[..] {
        [id] => Ok(id.clone()),
        [] => Err(format!("No {kind} services registered with this agent").into()),
        _ => Err(format!("Cannot lookup the {kind}'s proxy ID because multiple are registered with the agent").into()),
    }
}

pub(super) fn register(invocation: &mut Invocation<'_>, kind: &str, id: &str) -> Result<(), CommandError> {
    let (parsed, name) = (&invocation.parsed, name(&invocation.parsed, kind));
    let (lan, wan) = (address(invocation, parsed.text("address"))?, address(invocation, parsed.text("wan-address"))?);
    let tagged: BTreeMap<_, _> =
        [("lan", &lan), ("wan", &wan)].into_iter().filter(|(_, own)| !own.address.is_empty()).collect();
    let mut service = json!({
        "Kind": kind, "ID": id, "Name": name, "Address": lan.address, "Port": lan.port, "TaggedAddresses": tagged,
        "Proxy": {"Config": bind_config(invocation, &lan.address, &wan.address)?},
        "Check": {
            "Name": format!("{kind} listening"), "TCP": check_address(invocation)?, "Interval": "10s",
            "DeregisterCriticalServiceAfter": parsed.text("deregister-after-critical"),
        },
    });
    if parsed.bool("expose-servers") {
        service["Meta"] = json!({ state::federation_state::EXPOSES_SERVERS: "1" });
    }
    if kind == API {
        // It listens only on the ports of its config entry.
        service["Check"] = Value::Null;
    }
    let request = Request::put("/v1/agent/service/register").json(&service).map_err(|failure| failure.to_string())?;
    invocation.ask(request, &format!("Error registering service {name:?}"))?;
    if !invocation.parsed.bool("bootstrap") {
        invocation.io.say(format_args!("Registered service: {name}"));
    }
    Ok(())
}

/// The settings that say where the gateway listens.
fn bind_config(invocation: &Invocation<'_>, lan: &str, wan: &str) -> Result<Value, String> {
    let mut named = BTreeMap::new();
    for pair in invocation.parsed.list("bind-address") {
        let (name, text) = pair.split_once('=').ok_or_else(|| format!("-bind-address: missing \"=\" in {pair:?}"))?;
        named.insert(name.to_owned(), address(invocation, text)?);
    }
    let is_local = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| UdpSocket::bind((ip, 0)).is_ok());
    if !named.is_empty() {
        Ok(json!({"envoy_gateway_no_default_bind": true, "envoy_gateway_bind_addresses": named}))
    } else if is_local(lan) && is_local(wan) {
        Ok(json!({"envoy_gateway_no_default_bind": true, "envoy_gateway_bind_tagged_addresses": true}))
    } else if lan.is_empty() || is_local(lan) {
        Ok(Value::Null)
    } else {
        Err(format!("The LAN address {lan:?} will not be bindable. Use an address of this machine, or -bind-address"))
    }
}

/// Where the agent checks that the gateway listens.
pub(super) fn check_address(invocation: &Invocation<'_>) -> Result<String, String> {
    let ServiceAddress { address, port } = address(invocation, invocation.parsed.text("address"))?;
    Ok(match address.as_str() {
        "" => format!("127.0.0.1:{port}"),
        host if host.contains(':') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    })
}

/// Parses `host:port` or an IP address, after expanding templates.
fn address(invocation: &Invocation<'_>, text: &str) -> Result<ServiceAddress, String> {
    let wrong = |cause: &str| format!("Error parsing address {text:?}: {cause}");
    let expanded = (invocation.program.expand_address)(text).map_err(|error| wrong(&error))?;
    let (host, port) = match net::dial::split_host_port(&expanded) {
        Ok(parts) => parts,
        Err(_) if text.is_empty() || expanded.parse::<IpAddr>().is_ok() => (expanded.as_str(), ""),
        Err(_) => return Err(wrong("not an IP address")),
    };
    let port = if port.is_empty() { PORT_DEFAULT } else { port.parse().map_err(|_| wrong("invalid port"))? };
    Ok(ServiceAddress { address: host.to_owned(), port: port.into() })
}
