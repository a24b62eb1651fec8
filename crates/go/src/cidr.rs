//! IP networks, with the rules of Go's `net.ParseCIDR` and `IPNet.Contains`.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

/// An IP network such as `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cidr(IpNet);

impl Cidr {
    /// Reads `address/length`. Bits after the length are dropped.
    #[must_use]
    pub fn parse(text: &str) -> Option<Cidr> {
        // The library's own parser accepts `010.0.0.0`, which other programs read as an octal number.
        let (address, length) = text.split_once('/').filter(|(_, length)| !length.starts_with('+'))?;
        Some(Cidr(IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()?.trunc()))
    }

    /// Like [`Cidr::parse`]. A single address counts as a network of its own.
    #[must_use]
    pub fn parse_or_address(text: &str) -> Option<Cidr> {
        Cidr::parse(text).or_else(|| text.parse::<IpAddr>().ok().map(|address| Cidr(address.into())))
    }

    #[must_use]
    pub fn prefix_length(self) -> u32 {
        self.0.prefix_len().into()
    }

    /// An IPv4 address or network in IPv6 notation counts as IPv4.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        match (self.0, address.to_canonical()) {
            (IpNet::V6(network), IpAddr::V4(address)) => {
                network.addr().to_ipv4_mapped().is_some() && network.contains(&address.to_ipv6_mapped())
            }
            (network, address) => network.contains(&address),
        }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::Cidr;

    #[test]
    fn networks_are_read_as_in_go() {
        assert_eq!(Cidr::parse("10.1.2.3/8").unwrap().to_string(), "10.0.0.0/8");
        assert_eq!(Cidr::parse("::1/0").unwrap().to_string(), "::/0");
        assert_eq!(Cidr::parse_or_address("10.1.2.3").unwrap().to_string(), "10.1.2.3/32");
        for wrong in ["1.2.3", "1.2.3.4", "1.2.3.4/33", "1.2.3.4/", "1.2.3.4/+1", "a/8", "010.0.0.0/8"] {
            assert_eq!(Cidr::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn networks_hold_their_addresses() {
        for (network, address, is_inside) in [
            ("10.1.0.0/16", "10.1.255.7", true),
            ("10.1.0.0/16", "10.2.0.0", false),
            ("10.1.0.0/16", "::ffff:10.1.0.1", true),
            ("::ffff:10.1.0.0/112", "10.1.0.1", true),
            ("::ffff:10.1.0.0/112", "10.2.0.1", false),
            ("::/0", "10.1.0.1", false),
            ("10.0.0.1/32", "10.0.0.1", true),
            ("0.0.0.0/0", "9.9.9.9", true),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("::/0", "2001:db8::1", true),
            ("::1/128", "::1", true),
            ("2001:db8::/32", "2001:db8:1::", true),
            ("2001:db8::/32", "2001:db9::", false),
        ] {
            assert_eq!(
                Cidr::parse(network).unwrap().contains(address.parse().unwrap()),
                is_inside,
                "{network} {address}"
            );
        }
    }
}
