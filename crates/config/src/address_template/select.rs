//! Filters, sorts and slices lists of addresses: `include`, `exclude`, `sort`, `unique`, `limit`, `offset`.
//!
//! Invariants: equal addresses keep their order.

use std::cmp::Ordering;

use regex::Regex;

use super::address::Address;
use super::blocks::{PRIVATE, of_rfc};
use go::Cidr;

/// The addresses that a selector matches, and the others.
///
/// Compat: where several alternatives are given, an address can be in both lists, and more than once.
pub(super) fn split(selector: &str, parameter: &str, list: &[Address]) -> Result<(Vec<Address>, Vec<Address>), String> {
    let by = |matches: &dyn Fn(&Address) -> bool| -> (Vec<Address>, Vec<Address>) {
        list.iter().cloned().partition(matches)
    };
    let pattern = |what: &str| {
        Regex::new(parameter).map_err(|error| format!("Unable to compile {what} regexp {parameter:?}: {error}"))
    };
    Ok(match selector.to_lowercase().as_str() {
        "address" => {
            let pattern = pattern("address")?;
            by(&|address| pattern.is_match(&address.with_prefix()))
        }
        "name" => {
            let pattern = pattern("name")?;
            // Go knows no labels, so a label counts only if the pattern spells it out.
            let is_named = |label: &String| parameter.contains(label) && pattern.is_match(label);
            by(&|address| pattern.is_match(&address.interface) || address.label.as_ref().is_some_and(is_named))
        }
        "port" => {
            let pattern = pattern("port")?;
            by(&|_| pattern.is_match("0"))
        }
        "flag" | "flags" => {
            let wanted = Flags::parse(parameter)?;
            by(&|address| wanted.match_address(address))
        }
        "size" => {
            let length: u32 =
                parameter.parse().map_err(|_| format!("invalid exclude size argument ({parameter:?})"))?;
            by(&|address| address.prefix == length)
        }
        "network" => {
            let network = |text: &str| {
                Cidr::parse_or_address(text)
                    .ok_or_else(|| format!("unable to create an IP address from {text:?}: invalid IPAddr {text}"))
            };
            alternatives(parameter, list, |text| {
                let network = network(text)?;
                Ok(move |address: &Address| address.is_in(network))
            })?
        }
        "rfc" | "rfcs" => alternatives(parameter, list, |text| {
            let number = text.parse().map_err(|_| format!("unable to parse RFC number {text:?}"))?;
            let blocks = of_rfc(number).ok_or_else(|| format!("unsupported RFC {number}"))?;
            Ok(move |address: &Address| address.is_in_any(blocks))
        })?,
        "type" => {
            let types: Vec<String> = parameter.to_lowercase().split('|').map(str::to_owned).collect();
            if let Some(other) = types.iter().find(|kind| !matches!(kind.as_str(), "ip" | "ipv4" | "ipv6" | "unix")) {
                return Err(format!("unsupported type {other:?} {parameter:?}"));
            }
            let is_of = |address: &Address, kind: &str| match kind {
                "ip" => true,
                "ipv4" => address.ip.is_ipv4(),
                "ipv6" => address.ip.is_ipv6(),
                _ => false,
            };
            let (mut matched, mut others) = (Vec::new(), Vec::new());
            for address in list {
                for kind in &types {
                    if is_of(address, kind) { &mut matched } else { &mut others }.push(address.clone());
                }
            }
            (matched, others)
        }
        _ => return Err(format!("invalid include selector {selector:?}")),
    })
}

/// Splits the list by each of several alternatives (`a|b`), one after the other.
fn alternatives<M: Fn(&Address) -> bool>(
    parameter: &str,
    list: &[Address],
    matcher: impl Fn(&str) -> Result<M, String>,
) -> Result<(Vec<Address>, Vec<Address>), String> {
    let (mut matched, mut others) = (Vec::new(), Vec::new());
    for alternative in parameter.split('|') {
        let matches = matcher(alternative)?;
        for address in list {
            if matches(address) { &mut matched } else { &mut others }.push(address.clone());
        }
    }
    Ok((matched, others))
}

/// What `include "flags"` looks for.
#[derive(Default)]
struct Flags<'a> {
    names: Vec<&'a str>,
}

impl<'a> Flags<'a> {
    fn parse(parameter: &'a str) -> Result<Flags<'a>, String> {
        const KNOWN: &[&str] = &[
            "broadcast",
            "down",
            "forwardable",
            "global unicast",
            "interface-local multicast",
            "link-local multicast",
            "link-local unicast",
            "loopback",
            "multicast",
            "point-to-point",
            "unspecified",
            "up",
        ];
        let names = parameter.split('|').map(|name| {
            let known = KNOWN.iter().find(|known| known.eq_ignore_ascii_case(name));
            known.copied().ok_or_else(|| format!("Unknown interface flag: {name:?}"))
        });
        Ok(Flags { names: names.collect::<Result<_, _>>()? })
    }

    /// Compat: the interface has all flags that are named, or the address has one of the properties that are named.
    fn match_address(&self, address: &Address) -> bool {
        let flags = &address.flags;
        let of_interface = |name: &str| match name {
            "broadcast" => Some(flags.broadcast),
            // Compat: `down` matches all interfaces.
            "down" => Some(true),
            "loopback" => Some(flags.loopback),
            "multicast" => Some(flags.multicast),
            "point-to-point" => Some(flags.point_to_point),
            "up" => Some(flags.up),
            _ => None,
        };
        let mut asked = self.names.iter().filter_map(|name| of_interface(name)).peekable();
        if asked.peek().is_some() && asked.all(|has| has) {
            return true;
        }
        self.names.iter().any(|name| has_property(address, name))
    }
}

fn has_property(address: &Address, name: &str) -> bool {
    use std::net::IpAddr::{V4, V6};
    let ip = address.ip;
    let is_link_local = match ip {
        V4(ip) => ip.is_link_local(),
        V6(ip) => ip.is_unicast_link_local(),
    };
    let is_broadcast = matches!(ip, V4(ip) if ip.is_broadcast());
    let scope = match ip {
        V4(ip) if ip.octets()[..3] == [224, 0, 0] => Some(2),
        V6(ip) if ip.is_multicast() => Some(ip.octets()[1] & 0x0f),
        _ => None,
    };
    match name {
        "forwardable" => address.is_forwardable(),
        "global unicast" => {
            !(is_broadcast || is_link_local || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
        }
        "interface-local multicast" => scope == Some(1),
        "link-local multicast" => scope == Some(2),
        "link-local unicast" => is_link_local,
        "loopback" => ip.is_loopback(),
        "multicast" => ip.is_multicast(),
        "unspecified" => ip.is_unspecified(),
        _ => false,
    }
}

/// `sort "default,-size"`: by the first clause, then by the next.
pub(super) fn sort(clauses: &str, default_interface: Option<&str>, list: Vec<Address>) -> Result<Vec<Address>, String> {
    let mut orders = Vec::new();
    for clause in clauses.split(',') {
        let lower = clause.trim().to_lowercase();
        let (is_reversed, name) = match lower.strip_prefix('-') {
            Some(name) => (true, name),
            None => (false, lower.strip_prefix('+').unwrap_or(&lower)),
        };
        let order: fn(&Sortable, &Sortable) -> Ordering = match name {
            "address" => |a, b| within_family(a, b, |it| it.address.bits()),
            "default" => |a, b| b.is_default.cmp(&a.is_default),
            "name" => |a, b| a.address.interface.cmp(&b.address.interface),
            "port" => |_, _| Ordering::Equal,
            "private" => |a, b| within_family(b, a, |it| it.is_private),
            "size" => |a, b| within_family(a, b, |it| it.address.prefix),
            "type" => |a, b| a.address.ip.is_ipv6().cmp(&b.address.ip.is_ipv6()),
            _ => return Err(format!("unknown sort type: {clause:?}")),
        };
        orders.push((is_reversed, order));
    }
    let is_before = |a: &Sortable, b: &Sortable| {
        let compared = orders.iter().map(|(is_reversed, order)| {
            let ordering = order(a, b);
            if *is_reversed { ordering.reverse() } else { ordering }
        });
        compared.fold(Ordering::Equal, Ordering::then) == Ordering::Less
    };
    let mut sorted: Vec<Sortable> = Vec::with_capacity(list.len());
    // Compat: addresses of different families have no order, so a library cannot sort them. Like Consul, insert
    // each address before those that come after it.
    for address in list {
        let is_default = default_interface == Some(address.interface.as_str());
        let next = Sortable { is_default, is_private: address.is_in_any(PRIVATE), address };
        let place = sorted.iter().rposition(|earlier| !is_before(&next, earlier)).map_or(0, |at| at + 1);
        sorted.insert(place, next);
    }
    Ok(sorted.into_iter().map(|it| it.address).collect())
}

/// An address with its sort keys.
struct Sortable {
    address: Address,
    is_default: bool,
    is_private: bool,
}

fn within_family<K: Ord>(a: &Sortable, b: &Sortable, key: fn(&Sortable) -> K) -> Ordering {
    if a.address.ip.is_ipv4() == b.address.ip.is_ipv4() { key(a).cmp(&key(b)) } else { Ordering::Equal }
}

/// `unique "name"`: keeps the first of adjacent addresses with the same name.
pub(super) fn unique(selector: &str, mut list: Vec<Address>) -> Result<Vec<Address>, String> {
    match selector.to_lowercase().as_str() {
        "address" => list.dedup_by_key(|address| address.with_prefix()),
        "name" => list.dedup_by_key(|address| address.interface.clone()),
        _ => return Err(format!("unsupported unique constraint {selector:?}")),
    }
    Ok(list)
}

/// `limit 2`: keeps the first two.
pub(super) fn limit(count: i64, mut list: Vec<Address>) -> Result<Vec<Address>, String> {
    let count = usize::try_from(count).map_err(|_| format!("a limit cannot be {count}"))?;
    list.truncate(count);
    Ok(list)
}

/// `offset 1`: all but the first; `offset -1`: the last.
pub(super) fn offset(by: i64, mut list: Vec<Address>) -> Result<Vec<Address>, String> {
    let count = usize::try_from(by.unsigned_abs()).unwrap_or(usize::MAX);
    if count > list.len() {
        return Err(format!(
            "unable to seek past the end of the interface array: offset ({count}) exceeds the number of interfaces ({})",
            list.len()
        ));
    }
    Ok(list.split_off(if by < 0 { list.len() - count } else { count }))
}
