//! Sorts the addresses of a host by RFC 6724, section 6, with the rules that Go applies: 1, 2, 5, 6, 8 and 9.
//!
//! So an address without a route comes last, and the first failure of a dial says something about the host.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use crate::dial;

/// Routing does not depend on the port, but some systems refuse port 0.
const ANY_PORT: u16 = 9;
/// The bits of an IPv6 address before its interface identifier.
const PREFIX_BITS: u32 = 64;

/// The default policy table of section 2.1: prefix, length, precedence and label. The longest prefix comes first.
const POLICIES: [(u128, u32, u8, u8); 8] = [
    (1, 128, 50, 0),
    (0xffff << 32, 96, 35, 4),
    (0, 96, 1, 3),
    (0x2001 << 112, 32, 5, 5),
    (0x2002 << 112, 16, 30, 2),
    (0x3ffe << 112, 16, 1, 12),
    (0xfec0 << 112, 10, 1, 11),
    (0xfc00 << 112, 7, 3, 13),
];
/// The precedence and the label of all other addresses.
const DEFAULT_POLICY: (u8, u8) = (40, 1);

/// A smaller rank comes first. The fields are the rules, in their order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    lacks_route: bool,
    has_other_scope: bool,
    has_other_label: bool,
    precedence: Reverse<u8>,
    scope: Scope,
    shared_bits: Reverse<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Link,
    Site,
    Global,
}

/// Addresses of equal rank keep their order. No packet is sent.
pub(super) async fn sorted(addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    if addresses.len() < 2 {
        return addresses;
    }

    let mut routes = Vec::with_capacity(addresses.len());
    for address in addresses {
        let source = dial::udp_socket(SocketAddr::new(address, ANY_PORT)).await.and_then(|socket| socket.local_addr());
        routes.push((address, source.ok().map(|source| source.ip())));
    }
    routes.sort_by_key(|(address, source)| rank(*address, *source));
    routes.into_iter().map(|(address, _)| address).collect()
}

/// `source` is the address that this machine would send from.
fn rank(address: IpAddr, source: Option<IpAddr>) -> Rank {
    let (precedence, label) = policy(address);
    // Like Go, this leaves out IPv4: the rule would undo the rotation by the name server.
    let shared_bits = match (address.to_canonical(), source) {
        (IpAddr::V6(address), Some(IpAddr::V6(source))) => (address.to_bits() ^ source.to_bits()).leading_zeros(),
        _ => 0,
    };

    Rank {
        lacks_route: source.is_none(),
        has_other_scope: source.map(scope) != Some(scope(address)),
        has_other_label: source.map(|source| policy(source).1) != Some(label),
        precedence: Reverse(precedence),
        scope: scope(address),
        shared_bits: Reverse(shared_bits.min(PREFIX_BITS)),
    }
}

fn policy(address: IpAddr) -> (u8, u8) {
    let bits = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    };
    let row = POLICIES.iter().find(|(prefix, length, ..)| (bits ^ prefix).leading_zeros() >= *length);
    row.map_or(DEFAULT_POLICY, |(_, _, precedence, label)| (*precedence, *label))
}

fn scope(address: IpAddr) -> Scope {
    let is_site_local = |address: Ipv6Addr| address.segments()[0] & 0xffc0 == 0xfec0;
    match address.to_canonical() {
        address if address.is_loopback() => Scope::Link,
        IpAddr::V4(address) if address.is_link_local() => Scope::Link,
        IpAddr::V6(address) if address.is_unicast_link_local() => Scope::Link,
        IpAddr::V6(address) if is_site_local(address) => Scope::Site,
        _ => Scope::Global,
    }
}

#[cfg(test)]
mod tests {
    use super::rank;

    #[test]
    fn each_rule_decides_a_pair() {
        // An address and its source, and the pair that comes after it.
        for [first, second] in [
            [("127.0.0.1", "127.0.0.1"), ("::1", "")],
            [("192.0.2.1", "192.0.2.9"), ("2001:db8::1", "fe80::9")],
            [("192.0.2.1", "192.0.2.9"), ("2001:db8::1", "fd00::9")],
            [("::1", "::1"), ("127.0.0.1", "127.0.0.1")],
            [("10.0.0.1", "10.0.0.9"), ("fd00::1", "fd00::9")],
            [("fe80::1", "fe80::9"), ("2001:db8::1", "2001:db8::9")],
            [("2001:db8:1::1", "2001:db8:1::9"), ("2001:db8:2::1", "2001:db8:1::9")],
        ] {
            let of = |(address, source): (&str, &str)| rank(address.parse().unwrap(), source.parse().ok());
            assert!(of(first) < of(second), "{first:?} {second:?}");
        }
    }
}
