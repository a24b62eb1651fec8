//! What the configuration needs to know about the machine: its name, its addresses, its limits.
//!
//! Invariants: resolving a configuration reads nothing but this value, so tests can describe any machine.

use std::fmt;
use std::net::IpAddr;

use go::Cidr;

use nix::net::if_::InterfaceFlags as Flags;

use crate::address_template::{self, Machine};

#[derive(Debug, Clone, Default)]
pub struct Host {
    pub hostname: String,
    pub interfaces: Vec<InterfaceAddress>,
    /// The interface of the default route.
    pub default_interface: Option<String>,
    /// How many files this process may have open, if known.
    pub max_open_files: Option<u64>,
}

/// One address of one network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceAddress {
    pub interface: String,
    pub address: IpAddr,
    pub prefix_length: u32,
    pub flags: InterfaceFlags,
}

/// The type and status of an interface.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InterfaceFlags {
    pub up: bool,
    pub broadcast: bool,
    pub loopback: bool,
    pub point_to_point: bool,
    pub multicast: bool,
    pub running: bool,
}

/// As Go prints them.
impl fmt::Display for InterfaceFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = [
            (self.up, "up"),
            (self.broadcast, "broadcast"),
            (self.loopback, "loopback"),
            (self.point_to_point, "pointtopoint"),
            (self.multicast, "multicast"),
            (self.running, "running"),
        ];
        let names: Vec<&str> = names.iter().filter(|(set, _)| *set).map(|(_, name)| *name).collect();
        f.write_str(if names.is_empty() { "0" } else { "" })?;
        f.write_str(&names.join("|"))
    }
}

impl Host {
    /// The machine that this process runs on.
    pub fn of_this_process() -> Host {
        Host {
            hostname: nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default(),
            interfaces: interfaces(),
            default_interface: default_interface(),
            max_open_files: nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE)
                .ok()
                .map(|(soft, _)| soft),
        }
    }

    /// The private IPv4 addresses of the active interfaces; those of the loopback only if there is no other.
    pub fn private_ipv4(&self) -> Vec<IpAddr> {
        let up = || self.interfaces.iter().filter(|entry| entry.flags.up);
        let loopback_only = up().all(|entry| entry.flags.loopback);
        up().filter(|entry| loopback_only || !entry.flags.loopback)
            .map(|entry| entry.address)
            .filter(|address| address.is_ipv4() && is_in(PRIVATE, *address))
            .collect()
    }

    pub fn public_ipv6(&self) -> Vec<IpAddr> {
        self.interfaces
            .iter()
            .map(|entry| entry.address)
            .filter(|address| address.is_ipv6() && !is_in(PRIVATE, *address))
            .collect()
    }

    /// Replaces the address templates in a text (`{{ GetPrivateIP }}`) by their results on this machine.
    pub fn expand(&self, text: &str) -> Result<String, String> {
        let machine = Machine { interfaces: &self.interfaces, default_interface: self.default_interface.as_deref() };
        address_template::expand(text, &machine)
    }
}

/// Address blocks that count as private when an advertise address is looked for.
const PRIVATE: &[&str] = &[
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.168.0.0/16",
    "::1/128",
    "fe80::/10",
    "fc00::/7",
    "fec0::/10",
    "2001:db8::/32",
];

fn is_in(blocks: &[&str], address: IpAddr) -> bool {
    blocks.iter().filter_map(|block| Cidr::parse(block)).any(|block| block.contains(address))
}

/// The addresses of all interfaces, interface by interface.
fn interfaces() -> Vec<InterfaceAddress> {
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
        addresses.push(InterfaceAddress { interface: entry.interface_name, address, prefix_length, flags });
    }
    addresses.sort_by_key(|entry| order.iter().position(|name| *name == entry.interface));
    addresses
}

fn ip_of(address: &nix::sys::socket::SockaddrStorage) -> Option<IpAddr> {
    if let Some(v4) = address.as_sockaddr_in() {
        return Some(IpAddr::V4(v4.ip()));
    }
    address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip()))
}

/// The interface of the IPv4 default route, as Linux reports it.
#[expect(clippy::disallowed_methods, reason = "this file of /proc is on no disk")]
fn default_interface() -> Option<String> {
    let table = std::fs::read_to_string("/proc/net/route").ok()?;
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace();
        let interface = fields.next()?;
        let destination = fields.next()?;
        let mask = fields.nth(5)?;
        (destination == "00000000" && mask == "00000000").then(|| interface.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::{Host, InterfaceAddress, InterfaceFlags};

    fn host() -> Host {
        let entry = |interface: &str, address: &str, prefix_length, loopback| InterfaceAddress {
            interface: interface.to_owned(),
            address: address.parse().expect("address"),
            prefix_length,
            flags: InterfaceFlags { up: true, loopback, ..InterfaceFlags::default() },
        };
        Host {
            hostname: "h".to_owned(),
            interfaces: vec![
                entry("lo", "127.0.0.1", 8, true),
                entry("eth0", "fd00::2", 64, false),
                entry("eth0", "10.0.0.5", 24, false),
                entry("eth1", "8.8.4.4", 24, false),
            ],
            default_interface: Some("eth0".to_owned()),
            max_open_files: None,
        }
    }

    #[test]
    fn advertise_candidates_leave_the_loopback_out_if_they_can() {
        assert_eq!(host().private_ipv4(), ["10.0.0.5".parse::<std::net::IpAddr>().expect("address")]);
        let lonely = Host { interfaces: host().interfaces[..1].to_vec(), ..host() };
        assert_eq!(lonely.private_ipv4().len(), 1);
    }
}
