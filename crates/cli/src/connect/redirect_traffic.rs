//! `connect redirect-traffic`: sets the firewall up for a transparent proxy.

use std::collections::BTreeMap;

use go::flags::{Flag, Kind, Parsed};
use serde::Deserialize;
use serde_json::Value;

use super::firewall::{self, Redirection};
use super::{Registered, find_proxy};
use crate::client::{CLIENT, NAMESPACE, PARTITION, Request};
use crate::{Command, CommandError, Exit, Invocation};

const OUTBOUND_PORT_DEFAULT: i64 = 15001;

const FLAGS: &[Flag] = &[
    Flag::new("proxy-uid", Kind::Text, "User that the proxy runs as. Its own traffic is not redirected. Required."),
    Flag::new("proxy-id", Kind::Text, "ID of the proxy whose registration has the ports."),
    Flag::new("node-name", Kind::Text, "Node of the catalog that has -proxy-id, if the agent does not."),
    Flag::new("proxy-inbound-port", Kind::Int, "Port of the proxy's public listener. Not together with -proxy-id."),
    Flag::new("proxy-outbound-port", Kind::Int, "Port of its outbound listener. Not together with -proxy-id.")
        .or("15001"),
    Flag::new("consul-dns-ip", Kind::Text, "Send all DNS queries to this address."),
    Flag::new("consul-dns-port", Kind::Int, "Send the queries for -consul-dns-ip, or for 127.0.0.1, to this port."),
    Flag::new("exclude-inbound-port", Kind::List, "A port or a range first:last that stays reachable. Repeatable."),
    Flag::new("exclude-outbound-port", Kind::List, "A remote port or range that is dialed directly. Repeatable."),
    Flag::new("exclude-outbound-cidr", Kind::List, "An address or network that is dialed directly. Repeatable."),
    Flag::new("exclude-uid", Kind::List, "Another user whose traffic is not redirected. Repeatable."),
    Flag::new("netns", Kind::Text, "Path of the network namespace to change, such as /run/netns/web."),
];

pub(super) const REDIRECT_TRAFFIC: Command = Command {
    path: "connect redirect-traffic",
    synopsis: "Sends all TCP traffic through a transparent proxy",
    shape: "[options]",
    about: "Adds iptables rules that redirect incoming and outgoing IPv4 connections to the proxy.\nIt needs iptables \
            and the capability NET_ADMIN.\n\n    $ {name} connect redirect-traffic -proxy-uid 1337 -proxy-id web-sidecar-proxy",
    flags: &[FLAGS, CLIENT, NAMESPACE, PARTITION],
    run: Some(run),
};

/// The keys of a proxy's `Config` that name ports.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    bind_port: i64,
    envoy_prometheus_bind_addr: String,
    envoy_stats_bind_addr: String,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let rules = redirection(invocation)?.rules();
    let namespace = Some(invocation.parsed.text("netns")).filter(|path| !path.is_empty());
    firewall::install(&rules, namespace)
        .map_err(|error| format!("==> Error setting up traffic redirection rules: {error}"))?;
    invocation.io.say("    Successfully applied traffic redirection rules");
    Ok(0)
}

fn redirection(invocation: &mut Invocation<'_>) -> Result<Redirection, CommandError> {
    let parsed = invocation.parsed.clone();
    let (inbound, outbound) = (parsed.int("proxy-inbound-port"), parsed.int("proxy-outbound-port"));
    let mut redirection = from_flags(&parsed)?;
    match parsed.text("proxy-id") {
        "" if inbound == 0 => return Err("==> either -proxy-id or -proxy-inbound-port are required".into()),
        "" => set_ports(&mut redirection, inbound, outbound)?,
        _ if inbound != 0 || outbound != OUTBOUND_PORT_DEFAULT => {
            return Err(
                "==> -proxy-inbound-port or -proxy-outbound-port cannot be provided together with -proxy-id".into()
            );
        }
        id => add_registration(invocation, id, &mut redirection)?,
    }
    Ok(redirection)
}

fn from_flags(parsed: &Parsed) -> Result<Redirection, String> {
    if parsed.text("proxy-uid").is_empty() {
        return Err("==> -proxy-uid is required".to_owned());
    }
    let dns_address = Some(parsed.text("consul-dns-ip")).filter(|text| !text.is_empty());
    let dns_address = dns_address
        .map(|text| text.parse().map_err(|_| format!("==> -consul-dns-ip: {text:?} is not an IPv4 address")));
    let dns_port = Some(parsed.int("consul-dns-port")).filter(|number| *number != 0);
    Ok(Redirection {
        proxy_user: parsed.text("proxy-uid").to_owned(),
        dns_address: dns_address.transpose()?,
        dns_port: dns_port.map(|number| port("DNS", number)).transpose()?,
        excluded_inbound_ports: parsed.list("exclude-inbound-port"),
        excluded_outbound_ports: parsed.list("exclude-outbound-port"),
        excluded_networks: parsed.list("exclude-outbound-cidr"),
        excluded_users: parsed.list("exclude-uid"),
        ..Redirection::default()
    })
}

fn port(name: &str, number: i64) -> Result<u16, String> {
    let port = u16::try_from(number).ok().filter(|port| *port != 0);
    port.ok_or_else(|| format!("==> the {name} port must be between 1 and 65535, not {number}"))
}

fn set_ports(redirection: &mut Redirection, inbound: i64, outbound: i64) -> Result<(), String> {
    redirection.inbound_port = port("inbound", inbound)?;
    redirection.outbound_port = port("outbound", if outbound == 0 { OUTBOUND_PORT_DEFAULT } else { outbound })?;
    Ok(())
}

/// Takes the ports from the proxy's registration. Its metrics, exposed paths and exposed checks stay reachable.
fn add_registration(
    invocation: &mut Invocation<'_>,
    id: &str,
    redirection: &mut Redirection,
) -> Result<(), CommandError> {
    let node = Some(invocation.parsed.text("node-name").to_owned()).filter(|name| !name.is_empty());
    let Registered { port, proxy, .. } = find_proxy(invocation, node.as_deref(), id)?;
    let (config, _): (Config, _) = wire::weak::decode(&proxy.config.unwrap_or_default().into())
        .map_err(|error| format!("==> Proxy.Config: {error}"))?;
    let inbound = if config.bind_port == 0 { port } else { config.bind_port };
    set_ports(redirection, inbound, proxy.transparent_proxy.outbound_listener_port)?;
    let mut open = Vec::new();
    for address in
        [config.envoy_prometheus_bind_addr, config.envoy_stats_bind_addr].iter().filter(|text| !text.is_empty())
    {
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<i64>().ok());
        open.push(port.ok_or_else(|| format!("==> Proxy.Config: the address {address:?} has no port"))?);
    }
    open.extend(proxy.expose.paths.iter().map(|path| path.listener_port));
    if proxy.expose.checks && node.is_none() {
        const ERROR_PREFIX: &str = "==> failed to list the agent's checks";
        let checks = invocation.ask(Request::get("/v1/agent/checks"), ERROR_PREFIX)?.json::<BTreeMap<String, Value>>();
        let checks = checks.map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
        let own = checks.values().filter(|check| check["ServiceName"] == *proxy.destination_service_name);
        open.extend(own.filter_map(|check| check["ExposedPort"].as_i64()));
    }
    redirection.excluded_inbound_ports.splice(0..0, open.iter().filter(|port| **port != 0).map(i64::to_string));
    Ok(())
}
