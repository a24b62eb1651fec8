//! The names that an authority may sign for (RFC 5280, 4.2.1.10).
//!
//! As in Go, they apply to all alternative names below the authority, and never to a subject. A domain includes its
//! subdomains, also for URIs and email addresses.

use std::net::IpAddr;

use ipnet::IpNet;

use super::Fault;
use super::der::{NESTED, Reader, SEQUENCE, ascii};
use super::names::{DNS, EMAIL, IP, Mailbox, Names, URI, address, is_domain, uri_host, without_port};

pub(super) struct Constraints<'a> {
    /// A kind of name without entries is not limited.
    permitted: Subtrees<'a>,
    excluded: Subtrees<'a>,
}

#[derive(Default)]
struct Subtrees<'a> {
    dns: Vec<&'a str>,
    uris: Vec<&'a str>,
    email_domains: Vec<&'a str>,
    mailboxes: Vec<Mailbox<'a>>,
    networks: Vec<IpNet>,
    count: usize,
    has_unknown_kind: bool,
}

impl<'a> Constraints<'a> {
    pub(super) fn parse(mut value: Reader<'a>) -> Option<Constraints<'a>> {
        let mut fields = value.enter(SEQUENCE)?;
        let permitted = Subtrees::parse(fields.optional(NESTED)?)?;
        let excluded = Subtrees::parse(fields.optional(NESTED + 1)?)?;

        let constraints = Constraints { permitted, excluded };
        (value.is_empty() && fields.is_empty() && constraints.count() > 0).then_some(constraints)
    }

    pub(super) fn count(&self) -> usize {
        self.permitted.count + self.excluded.count
    }

    pub(super) fn has_unknown_kind(&self) -> bool {
        self.permitted.has_unknown_kind || self.excluded.has_unknown_kind
    }

    /// A name that cannot be compared is refused, even if its kind has no constraints.
    pub(super) fn check(&self, names: &Names<'_>) -> Result<(), Fault> {
        check_each(&names.addresses, |address| self.allows_address(address))?;
        check_each(&names.dns, |name| allows_domain(&self.permitted.dns, &self.excluded.dns, name))?;
        check_each(&names.uris, |uri| uri_host(uri).is_some_and(|host| self.allows_uri_host(host)))?;
        check_each(&names.emails, |email| Mailbox::parse(email).is_some_and(|it| self.allows_mailbox(&it)))
    }

    fn allows_address(&self, address: IpAddr) -> bool {
        let plain = address.to_canonical();

        // Only a network within ::ffff:0:0/96 permits the IPv6 form of an IPv4 address.
        let is_same_form = |network: &IpNet| network.addr().to_canonical().is_ipv4() == plain.is_ipv4();
        let is_permitted = self.permitted.networks.iter().any(|it| is_same_form(it) && it.contains(&address));
        // Both forms of an IPv4 address match the same host, so neither may evade an exclusion.
        let is_excluded = self.excluded.networks.iter().any(|it| it.contains(&address) || it.contains(&plain));

        (is_permitted || self.permitted.networks.is_empty()) && !is_excluded
    }

    fn allows_uri_host(&self, place: &str) -> bool {
        let Some(host) = without_port(place) else { return false };

        let is_name = !place.is_empty() && !host.contains([':', ']']) && host.parse::<IpAddr>().is_err();
        is_name && allows_domain(&self.permitted.uris, &self.excluded.uris, host)
    }

    fn allows_mailbox(&self, mailbox: &Mailbox<'_>) -> bool {
        let is_same = |it: &Mailbox<'_>| it.user == mailbox.user && it.domain.eq_ignore_ascii_case(mailbox.domain);
        let is_in = |trees: &Subtrees<'_>, matches: fn(&str, &str) -> bool| {
            trees.mailboxes.iter().any(is_same) || trees.email_domains.iter().any(|zone| matches(zone, mailbox.domain))
        };

        let is_free = self.permitted.mailboxes.is_empty() && self.permitted.email_domains.is_empty();
        (is_free || is_in(&self.permitted, includes)) && !is_in(&self.excluded, overlaps)
    }
}

impl<'a> Subtrees<'a> {
    fn parse(list: Reader<'a>) -> Option<Subtrees<'a>> {
        let bases = list.each(|item| item.enter(SEQUENCE)?.any())?;

        let mut trees = Subtrees { count: bases.len(), ..Subtrees::default() };
        for base in bases {
            match base.tag {
                DNS => trees.dns.push(zone(base.content)?),
                URI => trees.uris.push(zone(base.content).filter(|zone| zone.parse::<IpAddr>().is_err())?),
                EMAIL if base.content.contains(&b'@') => trees.mailboxes.push(Mailbox::parse(ascii(base.content)?)?),
                EMAIL => trees.email_domains.push(zone(base.content)?),
                IP => trees.networks.push(network(base.content)?),
                _ => trees.has_unknown_kind = true,
            }
        }

        Some(trees)
    }
}

fn zone(bytes: &[u8]) -> Option<&str> {
    ascii(bytes).filter(|zone| *zone != "." && is_domain(zone.strip_prefix('.').unwrap_or(zone)))
}

fn network(bytes: &[u8]) -> Option<IpNet> {
    let (base, mask) = bytes.split_at(bytes.len() / 2);
    IpNet::with_netmask(address(base)?, address(mask)?).ok()
}

fn check_each<T: Copy + ToString>(names: &[T], is_allowed: impl Fn(T) -> bool) -> Result<(), Fault> {
    let refused = names.iter().find(|name| !is_allowed(**name));
    refused.map_or(Ok(()), |name| Err(Fault::ConstrainedName(name.to_string())))
}

fn allows_domain(permitted: &[&str], excluded: &[&str], name: &str) -> bool {
    let is_permitted = permitted.is_empty() || permitted.iter().any(|zone| includes(zone, name));
    is_domain(name) && is_permitted && !excluded.iter().any(|zone| overlaps(zone, name))
}

/// A zone that begins with a dot has only subdomains. The empty zone has all names.
fn includes(zone: &str, name: &str) -> bool {
    let Some(extra) = name.len().checked_sub(zone.len()) else { return false };
    let (front, end) = name.split_at(extra);

    let is_at_label = front.is_empty() || front.ends_with('.') || zone.starts_with('.');
    zone.is_empty() || (is_at_label && end.eq_ignore_ascii_case(zone))
}

/// Also true for a wildcard that can stand for the zone.
fn overlaps(zone: &str, name: &str) -> bool {
    let has_same_parent = || match (zone.split_once('.'), name.split_once('.')) {
        (Some((_, one)), Some((_, other))) => one.eq_ignore_ascii_case(other),
        _ => false,
    };
    includes(zone, name) || (name.starts_with('*') && has_same_parent())
}
