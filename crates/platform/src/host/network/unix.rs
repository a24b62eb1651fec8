//! The network of Linux and macOS.

use std::io;
use std::net::IpAddr;

use nix::net::if_::InterfaceFlags as Flags;

use super::{InterfaceAddress, InterfaceFlags};

/// Empty if it is unknown.
#[must_use]
pub fn host_name() -> String {
    nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default()
}

/// The settings of the resolver, in the format of resolv.conf(5).
pub fn resolv_conf() -> io::Result<Vec<u8>> {
    std::fs::read("/etc/resolv.conf")
}

/// The names that need no name server, in the format of hosts(5).
pub fn hosts() -> io::Result<Vec<u8>> {
    std::fs::read("/etc/hosts")
}

/// The names of ports, in the format of services(5).
pub fn services() -> io::Result<Vec<u8>> {
    std::fs::read("/etc/services")
}

/// The order of the sources of names, in the format of nsswitch.conf(5). `None` if only the system's resolver knows it.
#[must_use]
pub fn nsswitch_conf() -> Option<io::Result<Vec<u8>>> {
    cfg!(target_os = "linux").then(|| std::fs::read("/etc/nsswitch.conf"))
}

/// The addresses of all interfaces, interface by interface.
#[must_use]
pub fn interfaces() -> Vec<InterfaceAddress> {
    let Ok(found) = nix::ifaddrs::getifaddrs() else {
        return Vec::new();
    };
    // The system first lists all interfaces with their hardware addresses, in the kernel's order, and then the IP
    // addresses.
    let mut order: Vec<String> = Vec::new();
    let mut addresses = Vec::new();
    for entry in found {
        if !order.contains(&entry.interface_name) {
            order.push(entry.interface_name.clone());
        }

        let Some(address) = entry.address.as_ref().and_then(ip_of) else { continue };
        let prefix_length = match entry.netmask.as_ref().and_then(ip_of) {
            Some(IpAddr::V4(mask)) => mask.to_bits().leading_ones(),
            Some(IpAddr::V6(mask)) => mask.to_bits().leading_ones(),
            None if address.is_ipv4() => 32,
            None => 128,
        };
        let has = |flag| entry.flags.contains(flag);
        let flags = InterfaceFlags {
            up: has(Flags::IFF_UP),
            broadcast: has(Flags::IFF_BROADCAST),
            loopback: has(Flags::IFF_LOOPBACK),
            point_to_point: has(Flags::IFF_POINTOPOINT),
            multicast: has(Flags::IFF_MULTICAST),
            running: has(Flags::IFF_RUNNING),
        };
        addresses.push(InterfaceAddress {
            interface: entry.interface_name,
            label: None,
            address,
            prefix_length,
            flags,
        });
    }

    #[cfg(target_os = "linux")]
    super::labels::separate(&mut addresses);
    addresses.sort_by_key(|entry| order.iter().position(|name| *name == entry.interface));
    addresses
}

fn ip_of(address: &nix::sys::socket::SockaddrStorage) -> Option<IpAddr> {
    crate::sockets::system::socket_address(address).map(|address| address.ip())
}

/// The interface of the IPv4 default route.
#[cfg(target_os = "linux")]
#[must_use]
pub fn default_interface() -> Option<String> {
    let table = std::fs::read_to_string("/proc/net/route").ok()?;
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace();
        let interface = fields.next()?;
        let destination = fields.next()?;
        let mask = fields.nth(5)?;
        (destination == "00000000" && mask == "00000000").then(|| interface.to_owned())
    })
}

/// The interface of the IPv4 default route.
#[cfg(target_os = "macos")]
#[must_use]
pub fn default_interface() -> Option<String> {
    let output = std::process::Command::new("/sbin/route").args(["-n", "get", "default"]).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().find_map(|line| line.trim().strip_prefix("interface: ")).map(str::to_owned)
}
