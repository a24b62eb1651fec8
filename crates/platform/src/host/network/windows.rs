//! The network of Windows. `unix.rs` describes the functions.

use std::io;
use std::net::IpAddr;

use ipconfig::{Adapter, IfType, OperStatus};
use winapi_util::sysinfo::{ComputerNameKind, get_computer_name};

use super::{InterfaceAddress, InterfaceFlags};

#[must_use]
pub fn host_name() -> String {
    let name = get_computer_name(ComputerNameKind::PhysicalDnsHostname);
    name.ok().and_then(|name| name.into_string().ok()).unwrap_or_default()
}

pub fn hosts() -> io::Result<Vec<u8>> {
    network_file("hosts")
}

pub fn services() -> io::Result<Vec<u8>> {
    network_file("services")
}

fn network_file(name: &str) -> io::Result<Vec<u8>> {
    let windows = std::env::var_os("SystemRoot").ok_or(io::ErrorKind::NotFound)?;
    std::fs::read(std::path::Path::new(&windows).join(r"System32\drivers\etc").join(name))
}

#[must_use]
pub fn nsswitch_conf() -> Option<io::Result<Vec<u8>>> {
    None
}

pub fn resolv_conf() -> io::Result<Vec<u8>> {
    let adapters = ipconfig::get_adapters().map_err(io::Error::other)?;
    // An adapter without IPv6 name servers lists made-up ones in fec0::/10.
    let is_real = |server: &&IpAddr| !matches!(server, IpAddr::V6(ip) if ip.segments()[0] & 0xffc0 == 0xfec0);
    let servers = adapters.iter().filter(|adapter| is_up(adapter)).flat_map(Adapter::dns_servers).filter(is_real);
    let mut lines: Vec<String> = servers.map(|server| format!("nameserver {server}\n")).collect();
    let domains = ipconfig::computer::get_search_list().unwrap_or_default().join(" ");
    lines.extend((!domains.trim().is_empty()).then(|| format!("search {domains}\n")));
    Ok(lines.concat().into_bytes())
}

#[must_use]
pub fn interfaces() -> Vec<InterfaceAddress> {
    ipconfig::get_adapters().unwrap_or_default().iter().flat_map(addresses_of).collect()
}

fn addresses_of(adapter: &Adapter) -> impl Iterator<Item = InterfaceAddress> {
    let (up, loopback) = (is_up(adapter), adapter.if_type() == IfType::SoftwareLoopback);
    let point_to_point = matches!(adapter.if_type(), IfType::Ppp | IfType::Tunnel);
    let broadcast = !loopback && !point_to_point;
    let flags = InterfaceFlags { up, running: up, loopback, point_to_point, broadcast, multicast: true };
    adapter.ip_addresses().iter().map(move |address| {
        // The list has the subnet, but also the address itself.
        let holds = |(network, length): &&(IpAddr, u32)| {
            go::Cidr::parse(&format!("{network}/{length}")).is_some_and(|block| block.contains(*address))
        };
        let length =
            adapter.prefixes().iter().filter(holds).map(|(_, length)| *length).filter(|length| *length > 0).min();
        let prefix_length = length.unwrap_or(if address.is_ipv4() { 32 } else { 128 });
        InterfaceAddress {
            interface: adapter.friendly_name().to_owned(),
            label: None,
            address: *address,
            prefix_length,
            flags,
        }
    })
}

#[must_use]
pub fn default_interface() -> Option<String> {
    let adapters = ipconfig::get_adapters().ok()?;
    let routed = adapters.iter().filter(|adapter| is_up(adapter) && adapter.gateways().iter().any(IpAddr::is_ipv4));
    routed.min_by_key(|adapter| adapter.ipv4_metric()).map(|adapter| adapter.friendly_name().to_owned())
}

fn is_up(adapter: &Adapter) -> bool {
    adapter.oper_status() == OperStatus::IfOperStatusUp
}
