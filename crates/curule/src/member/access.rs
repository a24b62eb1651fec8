//! How people reach a member: its owner on the host, and others over HTTPS.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use agent::Agent;
use ca::Names;
use config::Runtime;
use config::runtime::Listen;
use net::tls::enrolled::IssuedIdentity;

/// `https` has the addresses at which that listens.
pub(crate) async fn offer_access(runtime: &Runtime, agent: &Agent, https: &[SocketAddr], identity: &IssuedIdentity) {
    if !runtime.is_managed() {
        return;
    }
    if let Some(address) = advertised(runtime, https).filter(|_| runtime.has_managed_https()) {
        agent.offer_https(identity.clone(), https_names(runtime, https), address);
    }

    let data_dir = std::path::absolute(&runtime.data_dir).unwrap_or_else(|_| runtime.data_dir.clone());
    agent.admit_owner(data_dir, own_addresses(runtime, https)).await;
}

pub(crate) fn own_ips(runtime: &Runtime) -> Vec<IpAddr> {
    let interfaces = runtime.is_managed().then(|| config::Host::of_this_process().interfaces);
    interfaces.into_iter().flatten().map(|interface| interface.address).collect()
}

/// Whether only `cluster.https` lets other hosts reach the API.
pub(crate) fn keeps_default_token_local(runtime: &Runtime) -> bool {
    let addresses = &runtime.addresses;
    let mut chosen = sockets(&addresses.http).map(|socket| socket.ip()).chain(addresses.client.iter().copied());

    runtime.has_managed_https() && !runtime.merged.has("addresses.https") && chosen.all(|ip| ip.is_loopback())
}

fn sockets(listeners: &[Listen]) -> impl Iterator<Item = SocketAddr> {
    listeners.iter().filter_map(|listen| match listen {
        Listen::Socket(address) => Some(*address),
        Listen::Unix(_) => None,
    })
}

/// The addresses that surely lead to this listener.
fn reaching(runtime: &Runtime, listener: SocketAddr) -> Vec<SocketAddr> {
    if !listener.ip().is_unspecified() {
        return vec![listener];
    }

    let ips = own_ips(runtime).into_iter().filter(|ip| ip.is_ipv4() || listener.is_ipv6());
    ips.map(|ip| SocketAddr::new(ip, listener.port())).collect()
}

fn own_addresses(runtime: &Runtime, https: &[SocketAddr]) -> Vec<String> {
    let listeners = sockets(&runtime.addresses.http).chain(https.iter().copied());
    let tcp = listeners.flat_map(|listener| reaching(runtime, listener)).map(|address| address.to_string());
    let unix = runtime.addresses.http.iter().filter_map(|listen| match listen {
        Listen::Unix(path) => Some(std::path::absolute(path).ok()?.display().to_string()),
        Listen::Socket(_) => None,
    });

    tcp.chain(unix).collect()
}

/// The address for other hosts. Behind NAT, it is not one of this host.
fn advertised(runtime: &Runtime, https: &[SocketAddr]) -> Option<SocketAddr> {
    let addresses = &runtime.addresses;
    let leads_there =
        |it: &&SocketAddr| it.ip().is_unspecified() || [addresses.bind, addresses.advertise_lan].contains(&it.ip());

    match https.iter().find(leads_there) {
        Some(listener) => Some(SocketAddr::new(addresses.advertise_lan, listener.port())),
        None => https.iter().min_by_key(|listener| listener.ip().is_loopback()).copied(),
    }
}

fn https_names(runtime: &Runtime, https: &[SocketAddr]) -> Names {
    let Runtime { node_name, datacenter, addresses, .. } = runtime;
    let domain = runtime.dns.domain.trim_matches('.');
    let mut dns = BTreeSet::from([
        "localhost".to_owned(),
        node_name.clone(),
        format!("{node_name}.node.{domain}"),
        format!("{node_name}.node.{datacenter}.{domain}"),
        format!("consul.service.{domain}"),
        format!("consul.service.{datacenter}.{domain}"),
        format!("server.{datacenter}.{domain}"),
    ]);
    dns.retain(|name| name.split('.').all(|label| !label.is_empty()));

    let mut ips = BTreeSet::from([
        Ipv4Addr::LOCALHOST.into(),
        Ipv6Addr::LOCALHOST.into(),
        addresses.advertise_lan,
        addresses.advertise_wan,
    ]);
    ips.extend(https.iter().flat_map(|listener| reaching(runtime, *listener)).map(|address| address.ip()));

    for name in runtime.merged.texts("cluster.https_names") {
        match name.parse() {
            Ok(ip) => ips.insert(ip),
            Err(_) => dns.insert(name.clone()),
        };
    }
    Names { uris: Vec::new(), dns: dns.into_iter().collect(), ips: ips.into_iter().collect() }
}
