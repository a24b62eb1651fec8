//! What the configuration needs to know about the machine: its name, its addresses, its limits.
//!
//! Invariants: resolving a configuration reads nothing but this value, so tests can describe any machine.

use std::net::IpAddr;

use go::Cidr;
use platform::host::network;
pub use platform::host::network::{InterfaceAddress, InterfaceFlags};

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

impl Host {
    /// The machine that this process runs on.
    pub fn of_this_process() -> Host {
        Host {
            hostname: network::host_name(),
            interfaces: network::interfaces(),
            default_interface: network::default_interface(),
            max_open_files: platform::programs::open_files_limit(),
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

#[cfg(test)]
mod tests {
    use super::{Host, InterfaceAddress, InterfaceFlags};

    fn host() -> Host {
        let entry = |interface: &str, address: &str, prefix_length, loopback| InterfaceAddress {
            interface: interface.to_owned(),
            label: None,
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
