//! Truncates replies to the limits of the transport, the client and the configuration.
//!
//! Invariants: if a reply is longer than the client accepts, additional records are removed; if it has several
//! answers, answers are removed too. A chain of aliases keeps an address, or the reply gets the TC flag.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use crate::answer::{Context, Transport};
use crate::limit::Limit;
use crate::message::{Reply, Sections};
use crate::record::{Content, Record};
use crate::request::Request;

/// The UDP message size that every client accepts.
const PLAIN_UDP_BYTES: usize = 512;
/// The maximum size of a reply over UDP to a public address, whatever the client accepts. The address may be forged: a
/// packet of a few dozen bytes must not send 64 KiB to a third party.
const MAX_PUBLIC_UDP_BYTES: usize = 4096;
/// The largest datagram that IPv4 can carry.
const MAX_UDP_BYTES: usize = 65515;
/// The header of UDP, which Consul subtracts from the size that the client accepts.
const UDP_HEADER_BYTES: usize = 8;
/// Upper bound of `udp_answer_limit`.
const MAX_UDP_ANSWERS: usize = 8;
/// The longest message over TCP without its own header.
const MAX_TCP_BYTES: usize = 65523;
const MAX_TCP_ANSWERS: usize = 4096;
/// More SRV records do not fit into a message anyway.
const MAX_TCP_SERVERS: usize = 1024;

/// Encodes the reply, truncated if needed. Returns the limit that has removed answers, unless `udp_answer_limit` or the
/// TC flag accounts for them.
pub(crate) fn write(mut reply: Reply, request: &Request, context: &Context<'_>, octets: &mut Vec<u8>) -> Option<Limit> {
    let Context { transport, settings, .. } = *context;
    let compress = !settings.disable_compression;
    let all = reply.answer.len();
    let had_only_aliases = reply.answer.iter().all(is_alias);
    let bounds = match transport {
        Transport::Udp => Bounds::udp(request, &reply.answer, context, compress),
        Transport::Tcp => Bounds::tcp(&reply, compress),
    };

    reply.answer.truncate(bounds.answers);
    let counted = reply.answer.len();
    if counted < all && transport == Transport::Udp {
        reply.additional = for_targets(&reply.answer, &reply.additional);
    }

    let mut fit = Fit { request, bounds, octets };
    let fits = fit.excess(&reply, reply.sections()) == 0;
    if !fits {
        fit.shorten(&mut reply);
    }

    let kept = reply.answer.len();
    // The C library does not follow an alias by itself, but it repeats the question over TCP.
    let lost_address = !had_only_aliases && reply.answer.iter().all(is_alias);
    reply.truncated = match transport {
        Transport::Udp => kept < all && settings.enable_truncate || lost_address,
        // Compat: answers beyond the maximum count are dropped without setting the TC flag.
        Transport::Tcp => kept < counted && settings.enable_truncate,
    };
    // If nothing has changed since the size was measured, `octets` already holds the reply.
    if !fits || reply.truncated || fit.bounds.compress != compress {
        reply.write(request, compress, fit.octets);
    }

    let is_reported = match fit.bounds.limit {
        Limit::OfferedSize => kept < counted && !reply.truncated,
        _ => kept < all,
    };
    is_reported.then_some(fit.bounds.limit)
}

/// Whether a UDP reply has the same size for clients with any address. `limit` is the result of [`write`].
pub(crate) fn suits_all_clients(reply: &[u8], limit: Option<Limit>) -> bool {
    limit != Some(Limit::PublicClient) && reply.len() <= MAX_PUBLIC_UDP_BYTES - UDP_HEADER_BYTES
}

/// Whether the internet can route a reply to this address. Calls over gRPC have the unspecified address.
fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        address if address.is_loopback() || address.is_unspecified() => false,
        IpAddr::V4(address) => {
            // 100.64.0.0/10 (RFC 6598), which overlay networks use.
            let is_shared = matches!(address.octets(), [100, 64..=127, ..]);
            !(address.is_private() || address.is_link_local() || is_shared)
        }
        IpAddr::V6(address) => !(address.is_unique_local() || address.is_unicast_link_local()),
    }
}

fn is_alias(record: &Record) -> bool {
    matches!(record.content, Content::Cname(_))
}

struct Bounds {
    answers: usize,
    bytes: usize,
    /// The reason for `bytes`.
    limit: Limit,
    /// Whether sizes are measured with compression.
    compress: bool,
}

impl Bounds {
    fn udp(request: &Request, answers: &[Record], context: &Context<'_>, compress: bool) -> Self {
        let offered = request.edns.as_ref().map_or(0, |edns| usize::from(edns.udp_size));
        let (size, limit) = if offered > MAX_PUBLIC_UDP_BYTES && context.source.is_none_or(is_public) {
            (MAX_PUBLIC_UDP_BYTES, Limit::PublicClient)
        } else {
            (offered.clamp(PLAIN_UDP_BYTES, MAX_UDP_BYTES), Limit::OfferedSize)
        };
        let bytes = size - UDP_HEADER_BYTES;

        // Aliases do not count, because the addresses come after them.
        let most = context.settings.udp_answer_limit.min(MAX_UDP_ANSWERS);
        let first_beyond = answers.iter().enumerate().filter(|(_, record)| !is_alias(record)).nth(most);
        match first_beyond {
            Some((beyond, _)) if size == PLAIN_UDP_BYTES => {
                // Compat: measured without compression, so that a forwarder that does not compress can pass the reply
                // on. A chain of long names needs the room.
                Bounds { answers: beyond, bytes, limit, compress: compress && beyond > most }
            }
            _ => Bounds { answers: usize::MAX, bytes, limit, compress },
        }
    }

    fn tcp(reply: &Reply, compress: bool) -> Self {
        let servers = matches!(reply.answer.first(), Some(Record { content: Content::Srv { .. }, .. }));
        let answers = if servers { MAX_TCP_SERVERS } else { MAX_TCP_ANSWERS };
        Bounds { answers, bytes: MAX_TCP_BYTES, limit: Limit::MessageSize, compress }
    }
}

struct Fit<'a> {
    request: &'a Request,
    bounds: Bounds,
    /// A buffer for encoding replies to measure them.
    octets: &'a mut Vec<u8>,
}

impl Fit<'_> {
    /// How many bytes too long the reply is with these sections.
    fn excess(&mut self, reply: &Reply, part: Sections<'_>) -> usize {
        reply.write_part(part, self.request, self.bounds.compress, self.octets);
        self.octets.len().saturating_sub(self.bounds.bytes)
    }

    fn shorten(&mut self, reply: &mut Reply) {
        if reply.answer.len() > 1 {
            reply.authority.clear();
            let answers = self.most(reply.answer.len(), |fit, count| {
                let answer = &reply.answer[..count];
                let additional = for_targets(answer, &reply.additional);
                fit.excess(reply, Sections { answer, authority: &[], additional: &additional }) == 0
            });
            // Even when one alone is too long, it is sent.
            reply.answer.truncate(answers.max(1));
            reply.additional = for_targets(&reply.answer, &reply.additional);
        }
        if self.excess(reply, reply.sections()) > 0 {
            let kept = self.most(reply.additional.len(), |fit, count| {
                let part = Sections { additional: &reply.additional[..count], ..reply.sections() };
                fit.excess(reply, part) == 0
            });
            reply.additional.truncate(kept);
        }
    }

    /// The greatest count up to `all` that fits, zero if none does.
    fn most(&mut self, all: usize, mut fits: impl FnMut(&mut Self, usize) -> bool) -> usize {
        let (mut fitting, mut beyond) = (0, all + 1);
        while beyond - fitting > 1 {
            let middle = fitting + (beyond - fitting) / 2;
            if fits(self, middle) { fitting = middle } else { beyond = middle }
        }
        fitting
    }
}

/// The additional records that these answers need: one for each target.
///
/// Compat: TXT records are dropped, and so are records for answers that are not SRV records. Consul also drops
/// the OPT record here. We keep it, since without it clients assume that EDNS is not supported.
fn for_targets(answers: &[Record], additional: &[Record]) -> Vec<Record> {
    if additional.is_empty() {
        return Vec::new();
    }
    let mut by_owner = HashMap::with_capacity(additional.len());
    for record in additional {
        by_owner.entry(&record.owner).or_insert(record);
    }
    let mut kept = Vec::with_capacity(answers.len());
    let mut resolved = HashSet::with_capacity(answers.len());
    for answer in answers {
        let Content::Srv { target, .. } = &answer.content else { continue };
        let mut target = target;
        while resolved.insert(target)
            && let Some(record) = by_owner.get(target)
        {
            kept.push(Record::clone(record));
            let Content::Cname(next) = &record.content else { break };
            target = next;
        }
    }
    kept
}
