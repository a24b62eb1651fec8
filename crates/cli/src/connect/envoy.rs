//! `connect envoy`: prints Envoy's bootstrap configuration, or runs Envoy with it.

use std::net::{SocketAddr, ToSocketAddrs as _};

use go::flags::{Flag, Kind};
use xds::bootstrap::{AgentAddress, Bootstrap, Prometheus};

use super::grpc_port::{self, Scheme, authorities, grpc_address, scheme_of};
use super::{Registered, envoy_process, find_proxy, gateway, sidecar_of};
use crate::client::{CLIENT, NAMESPACE, PARTITION};
use crate::{Command, CommandError, Exit, Invocation};

const FLAGS: &[Flag] = &[
    Flag::new("proxy-id", Kind::Text, "ID of the proxy on the local agent. Also CONNECT_PROXY_ID."),
    Flag::new(
        "sidecar-for",
        Kind::Text,
        "ID of the service instance whose only proxy this is. Also CONNECT_SIDECAR_FOR.",
    ),
    Flag::new("bootstrap", Kind::Bool, "Print the bootstrap configuration, which contains the token, and exit."),
    Flag::new("envoy-binary", Kind::Text, "Path of Envoy. By default it is searched in PATH."),
    Flag::new("ignore-envoy-compatibility", Kind::Bool, "Run Envoy without checking its version."),
    Flag::new("admin-bind", Kind::Text, "Address of Envoy's admin interface, which has no access control.")
        .or("localhost:19000"),
    Flag::new("admin-access-log-path", Kind::Text, "Access log of the admin interface.")
        .or(platform::files::NULL_DEVICE),
    Flag::new("grpc-ca-path", Kind::Text, "Directory of such CA files. Also CONSUL_GRPC_CAPATH."),
    Flag::new("no-central-config", Kind::Bool, "Ignore the bootstrap settings in the proxy's Config."),
    Flag::new("envoy-ready-bind-address", Kind::Text, "IP address on which Envoy serves /ready."),
    Flag::new("envoy-ready-bind-port", Kind::Int, "Port on which Envoy serves /ready."),
    Flag::new("omit-deprecated-tags", Kind::Bool, "Leave out the older names of the consul.destination.* metric tags."),
    Flag::new("prometheus-scrape-path", Kind::Text, "Path of the metrics at envoy_prometheus_bind_addr.")
        .or("/metrics"),
    Flag::new("prometheus-backend-port", Kind::Text, "Local port that serves these metrics instead of Envoy."),
    Flag::new("prometheus-ca-file", Kind::Text, "CA file for serving metrics over TLS."),
    Flag::new("prometheus-ca-path", Kind::Text, "Directory of CA files for serving metrics over TLS."),
    Flag::new("prometheus-cert-file", Kind::Text, "Certificate for serving metrics over TLS."),
    Flag::new("prometheus-key-file", Kind::Text, "Private key for serving metrics over TLS."),
    Flag::new("enable-config-gen-logging", Kind::Bool, "Log the proxy ID and the gRPC address that are used."),
    Flag::new("envoy-version", Kind::Text, "Has no effect, as in Consul."),
    Flag::new("node-name", Kind::Text, "Node of the catalog that has -proxy-id. The gRPC address must be a server's."),
];

pub(super) const ENVOY: Command = Command {
    path: "connect envoy",
    synopsis: "Starts Envoy as a sidecar or gateway",
    shape: "[options] [-- pass-through options]",
    about: "Runs Envoy as the sidecar of a service, or as a gateway. The token needs service:write on\nthat service. \
            Arguments after -- go to Envoy.\n\n    $ {name} connect envoy -sidecar-for web -- --log-level debug\n    \
            $ {name} connect envoy -sidecar-for web -bootstrap > envoy.json",
    flags: &[FLAGS, grpc_port::FLAGS, gateway::FLAGS, CLIENT, NAMESPACE, PARTITION],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let node_name = Some(invocation.parsed.text("node-name").to_owned()).filter(|name| !name.is_empty());
    if node_name.is_some()
        && (invocation.setting("proxy-id", "CONNECT_PROXY_ID").is_none() || invocation.parsed.bool("register"))
    {
        return Err("-node-name needs -proxy-id, and cannot be used with -register".into());
    }
    let token = invocation.connect()?.token();
    let kind = gateway::kind(&invocation.parsed)?;
    let proxy_id = &proxy_id(invocation, kind)?;
    let grpc_address = grpc_address(invocation, grpc_ca(invocation).is_some())?;
    if invocation.parsed.bool("enable-config-gen-logging") {
        invocation.io.log("DEBUG", "envoy", format_args!("proxy-id={proxy_id} grpc-addr={grpc_address}"));
    }
    // All flags are checked before a gateway is registered.
    let parsed = invocation.parsed.clone();
    let (agent, agent_ca) = agent(invocation, &grpc_address)?;
    let (admin, ready) = (resolve("-admin-bind", parsed.text("admin-bind"))?, ready_address(invocation, kind)?);
    let prometheus = prometheus(&parsed)?;
    let binary = (!parsed.bool("bootstrap")).then(|| envoy_process::binary(&parsed)).transpose()?;
    if let Some(kind) = kind.filter(|_| parsed.bool("register")) {
        gateway::register(invocation, kind, proxy_id)?;
    }
    let Registered { service, datacenter, proxy, .. } = &registered(invocation, node_name.as_deref(), proxy_id)?;
    let bootstrap = Bootstrap {
        proxy_id,
        node_name: node_name.as_deref(),
        service: if proxy.destination_service_name.is_empty() { service } else { &proxy.destination_service_name },
        datacenter,
        proxy,
        token,
        agent,
        agent_ca,
        admin,
        admin_access_log_path: Some(parsed.text("admin-access-log-path"))
            .filter(|path| !path.is_empty())
            .unwrap_or(platform::files::NULL_DEVICE),
        ready,
        prometheus,
        omits_deprecated_tags: parsed.bool("omit-deprecated-tags"),
        environment: &invocation.io.environment,
    };
    let text = format!("{:#}", bootstrap.to_json()?);
    match binary {
        Some(binary) => match envoy_process::exec(binary, &text, &parsed.arguments)? {},
        None => invocation.io.say(text),
    }
    Ok(0)
}

fn proxy_id(invocation: &mut Invocation<'_>, gateway: Option<&str>) -> Result<String, CommandError> {
    match (
        invocation.setting("proxy-id", "CONNECT_PROXY_ID"),
        invocation.setting("sidecar-for", "CONNECT_SIDECAR_FOR"),
        gateway,
    ) {
        (Some(id), ..) => Ok(id),
        (_, Some(service), _) => sidecar_of(invocation, &service),
        (.., Some(kind)) => gateway::id(invocation, kind),
        _ => Err("No proxy ID specified. One of -proxy-id, -sidecar-for, or -gateway is required".into()),
    }
}

fn registered(
    invocation: &mut Invocation<'_>,
    node_name: Option<&str>,
    proxy_id: &str,
) -> Result<Registered, CommandError> {
    let mut registered = find_proxy(invocation, node_name, proxy_id)?;
    if invocation.parsed.bool("no-central-config") {
        registered.proxy.config = None;
    }
    Ok(registered)
}

/// The agent's socket, and its authorities if it uses TLS.
fn agent(invocation: &Invocation<'_>, address: &str) -> Result<(AgentAddress, Option<String>), String> {
    let for_grpc = grpc_ca(invocation);
    let (scheme, rest) = scheme_of(address)?;
    let (agent, ca) = match scheme {
        Scheme::Unix => (AgentAddress::Unix(rest.to_owned()), for_grpc),
        Scheme::Http => (AgentAddress::Tcp(resolve("-grpc-addr", rest)?), None),
        Scheme::Https => {
            let ca = for_grpc.or_else(|| invocation.setting("ca-file", "CONSUL_CACERT"));
            let ca = ca.or_else(|| invocation.setting("ca-path", "CONSUL_CAPATH"));
            let ca = ca
                .ok_or_else(|| format!("{address} uses TLS, but no CA is given: set -grpc-ca-file or -grpc-ca-path"))?;
            (AgentAddress::Tcp(resolve("-grpc-addr", rest)?), Some(ca))
        }
    };
    Ok((agent, ca.as_deref().map(authorities).transpose()?))
}

fn grpc_ca(invocation: &Invocation<'_>) -> Option<String> {
    let file = invocation.setting("grpc-ca-file", "CONSUL_GRPC_CACERT");
    file.or_else(|| invocation.setting("grpc-ca-path", "CONSUL_GRPC_CAPATH"))
}

/// Envoy needs IP addresses. IPv4 is preferred, because agents listen on 127.0.0.1 by default.
fn resolve(flag: &str, address: &str) -> Result<SocketAddr, String> {
    let found = address.to_socket_addrs().map_err(|error| format!("{flag}: cannot resolve {address:?}: {error}"))?;
    found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| format!("{flag}: {address:?} has no IP address"))
}

fn ready_address(invocation: &Invocation<'_>, gateway: Option<&str>) -> Result<Option<SocketAddr>, String> {
    let (host, port) =
        (invocation.parsed.text("envoy-ready-bind-address"), invocation.parsed.int("envoy-ready-bind-port"));
    if !host.is_empty() && port != 0 {
        return resolve("-envoy-ready-bind-address", &format!("{host}:{port}")).map(Some);
    }
    // An ingress gateway has no other listener on its registered port, where its health is checked.
    let checked = || resolve("-address", &gateway::check_address(invocation)?);
    (gateway == Some(gateway::INGRESS)).then(checked).transpose()
}

fn prometheus(parsed: &go::flags::Parsed) -> Result<Prometheus<'_>, String> {
    let given = |name: &str| Some(parsed.text(&format!("prometheus-{name}"))).filter(|value| !value.is_empty());
    let tls = match (given("ca-file").or(given("ca-path")), given("cert-file"), given("key-file")) {
        (Some(ca), Some(certificate), Some(key)) => Some((authorities(ca)?, certificate, key)),
        (None, None, None) => None,
        _ => {
            return Err("Must provide a CA (-prometheus-ca-file or -prometheus-ca-path) as well as \
                        -prometheus-cert-file and -prometheus-key-file to enable TLS for prometheus metrics"
                .to_owned());
        }
    };
    let backend_port = given("backend-port").map(str::parse).transpose();
    let backend_port = backend_port.map_err(|error| format!("-prometheus-backend-port: {error}"))?;
    Ok(Prometheus { scrape_path: parsed.text("prometheus-scrape-path"), backend_port, tls })
}
