//! This machine's name, network interfaces and name servers.

#[cfg(target_os = "linux")]
mod labels;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::fmt;
use std::net::IpAddr;

pub use self::system::{default_interface, host_name, hosts, interfaces, nsswitch_conf, resolv_conf, services};

/// One address of one network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceAddress {
    pub interface: String,
    /// On Linux, an IPv4 address may have a label, such as `eth0:1` or `vip`.
    pub label: Option<String>,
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

#[cfg(test)]
mod tests {
    use super::{host_name, interfaces};

    #[test]
    fn this_machine_has_a_name_and_a_loopback() {
        assert!(!host_name().is_empty());
        let loopback = interfaces().into_iter().find(|one| one.address.is_loopback() && one.address.is_ipv4()).unwrap();
        assert!(loopback.flags.loopback && loopback.flags.up);
        // Wine lists no subnet for the loopback.
        #[cfg(unix)]
        assert_eq!(loopback.prefix_length, 8);
    }
}
