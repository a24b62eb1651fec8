//! Selects the address to return for a service instance or a node.

use std::net::IpAddr;

use domain::base::iana::Rtype;
use state::catalog::{CheckServiceNode, Node};

const LAN_V4: &str = "lan_ipv4";
const LAN_V6: &str = "lan_ipv6";

/// The address of a service instance.
pub(super) enum Address<'a> {
    /// Its node's IP address.
    Node(IpAddr),
    /// Its own IP address.
    Own(IpAddr),
    /// A host name.
    Name(&'a str),
}

/// The node's address for a query of this type.
pub(super) fn of_node(node: &Node, rtype: Rtype) -> &str {
    let tagged = |tag: &'static str| {
        node.tagged_addresses.as_ref().and_then(|tagged| tagged.get(tag)).map_or("", String::as_str)
    };
    choose(rtype, &node.address, tagged)
}

/// The address of an instance. `asked` is the queried name, which the instance must not point back to.
pub(super) fn of_instance<'a>(
    instance: &'a CheckServiceNode,
    rtype: Rtype,
    is_asked: impl FnOnce(&str) -> bool,
) -> Option<Address<'a>> {
    let (service, node) = (&*instance.service, &*instance.node);
    let tagged = |tag: &'static str| {
        service.tagged_addresses.as_ref().and_then(|all| all.get(tag)).map_or("", |one| one.address.as_str())
    };
    let own = choose(rtype, &service.address, tagged);
    let of_node = of_node(node, rtype);
    if own.is_empty() {
        return match ip(of_node) {
            _ if of_node.is_empty() => None,
            // An address other than the node's main one has no name of its own.
            Some(ip) if of_node != node.address => Some(Address::Own(ip)),
            Some(ip) => Some(Address::Node(ip)),
            None => Some(Address::Name(of_node)),
        };
    }
    match (ip(own), ip(of_node)) {
        (Some(ip), _) => Some(Address::Own(ip)),
        (None, Some(ip)) if is_asked(own) => Some(Address::Node(ip)),
        (None, _) => Some(Address::Name(own)),
    }
}

/// Parses an IP address, converting IPv4-mapped IPv6 addresses to IPv4.
pub(super) fn ip(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// Compat: a tagged address of the requested family is preferred, IPv6 first if both match. The main address is
/// returned regardless of its family.
fn choose<'a>(rtype: Rtype, main: &'a str, tagged: impl Fn(&'static str) -> &'a str) -> &'a str {
    let (v4, v6) = (tagged(LAN_V4), tagged(LAN_V6));
    if rtype != Rtype::A && !v6.is_empty() {
        v6
    } else if rtype != Rtype::AAAA && !v4.is_empty() {
        v4
    } else {
        main
    }
}
