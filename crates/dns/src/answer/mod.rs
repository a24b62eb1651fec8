//! Builds the reply to a DNS request from one snapshot of the state.
//!
//! Invariants: either the reply is complete, or the [`Outcome`] says what is missing and nothing is sent yet; CNAME
//! chains are followed to a limited depth.
//!
//! Not here: sockets and upstream resolvers.

mod address;
mod alias;
mod authority;
mod kept;
mod lookup;
mod reverse;
mod service;
mod source;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use acl::Authorizer;
use bytes::Bytes;
use domain::base::Name;
use domain::base::iana::{Rcode, Rtype};
use rand::Rng;
use state::State;

pub use self::alias::Aliases;
pub(crate) use self::kept::{ReplyCache, ReplyTemplate};
pub(crate) use self::service::trim;
pub use self::source::Fetched;
pub(crate) use self::source::{Freshness, Key, Known, Wanted, known, shared};
use crate::limit::Limit;
use crate::message::{self, Reply};
use crate::name::Starts;
use crate::record::Record;
use crate::request::{Question, Request};
use crate::settings::Settings;
use crate::truncate;

/// The inputs for answering a request.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub state: &'a State,
    /// `false` while the state may lack committed entries, or lacks the token. NXDOMAIN must not be returned then.
    pub is_loaded: bool,
    /// Results fetched from servers, used instead of the local state.
    pub fetched: Option<&'a Fetched>,
    pub settings: &'a Settings,
    pub may: &'a dyn Authorizer,
    pub transport: Transport,
    /// The client's address.
    pub source: Option<IpAddr>,
    /// Seconds since 1970: the serial number of the zone.
    pub now_s: u64,
    /// Upstream answers for names outside the zone.
    pub aliases: &'a Aliases,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// The next step for a request, and its category for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handled {
    pub outcome: Outcome,
    pub subject: Subject,
    /// Why the reply is incomplete, for the log.
    pub limit: Option<Limit>,
}

impl Handled {
    pub(crate) fn new(outcome: Outcome, subject: Subject) -> Handled {
        Handled { outcome, subject, limit: None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The reply is written.
    Reply,
    /// Nothing is to be sent.
    Ignore,
    /// Forward the request to upstream resolvers. The current reply is the fallback if recursion fails.
    Recurse,
    /// Resolve these names upstream with this record type, then answer again. The current reply is the fallback.
    Resolve(Vec<Name<Bytes>>, Rtype),
    /// The reply needs data from servers; nothing is written yet.
    Fetch,
}

impl Outcome {
    pub(crate) fn needs_recursors(&self) -> bool {
        matches!(self, Outcome::Recurse | Outcome::Resolve(..))
    }
}

/// The category of a query, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    Domain(Rtype),
    Reverse,
    /// Names outside the zone, and invalid requests.
    Elsewhere,
}

/// Maximum length of a CNAME chain within the zone.
const MAX_DEPTH: u8 = 3;

/// Answers one request into `reply`.
pub fn answer(context: &Context<'_>, request: &[u8], rng: &mut impl Rng, reply: &mut Vec<u8>) -> Handled {
    answer_once(context, request, rng, reply, &mut None)
}

/// Like `answer`, for UDP, and caches the reply if possible. `kept` must belong to this state and these settings.
pub(crate) fn answer_and_cache(
    context: &Context<'_>,
    request: &[u8],
    rng: &mut impl Rng,
    reply: &mut Vec<u8>,
    kept: &mut ReplyCache,
) -> Handled {
    let mut template = None;
    let answered = answer_once(context, request, rng, reply, &mut template);
    if let Some(template) = template.filter(|_| answered.outcome == Outcome::Reply && context.may.allows_everything()) {
        kept.keep(request, template);
    }
    answered
}

/// Like `answer`. If the reply can be cached, this also makes its template.
pub(crate) fn answer_once(
    context: &Context<'_>,
    request: &[u8],
    rng: &mut impl Rng,
    reply: &mut Vec<u8>,
    template: &mut Option<ReplyTemplate>,
) -> Handled {
    let request = match Request::parse(request) {
        Ok(request) => request,
        Err(refusal) => {
            let outcome = if message::write_refusal(refusal, reply) { Outcome::Reply } else { Outcome::Ignore };
            return Handled::new(outcome, Subject::Elsewhere);
        }
    };
    let settings = context.settings;
    // Compat: a query is passed on even without the RD flag.
    let recurses = !settings.recursors.is_empty();
    let zone = Zone::of(&request.question.name, settings);
    // A DS record belongs to the parent zone.
    let above = recurses && request.question.rtype == Rtype::DS;
    let answerer = Answerer {
        context,
        request: &request,
        rng,
        wanted: Vec::new(),
        followed: 0,
        examined: 0,
        limit: None,
        any_order: false,
        needs_others: false,
    };
    match zone {
        Some(zone) if !above => answerer.within(&zone, reply, template),
        None if !above && reverse::covers(&request.question.name) => answerer.reverse(reply),
        _ => {
            let outcome = if recurses {
                fail_recursion(&request, !settings.disable_compression, reply);
                Outcome::Recurse
            } else {
                // Consul leaves out the OPT record here. systemd-resolved then stops using EDNS for all names.
                Reply::new(Rcode::REFUSED).write(&request, !settings.disable_compression, reply);
                Outcome::Reply
            };
            Handled::new(outcome, Subject::Elsewhere)
        }
    }
}

/// Writes the reply for when no upstream resolver responds.
fn fail_recursion(request: &Request, compress: bool, octets: &mut Vec<u8>) {
    let mut reply = Reply::new(Rcode::SERVFAIL);
    reply.recursion_available = true;
    reply.write(request, compress, octets);
}

/// The zone as it appears in the query, with the client's letter case.
struct Zone {
    name: Name<Bytes>,
    /// Number of labels.
    labels: usize,
    /// The same zone as configured.
    canonical: Name<Bytes>,
}

impl Zone {
    /// The zone that a name belongs to. If both zones match, the longer one is used.
    fn of(name: &Name<Bytes>, settings: &Settings) -> Option<Zone> {
        let wire = name.as_slice();
        let starts = Starts::of(wire);
        let within = |zone: &Name<Bytes>| {
            let labels = Starts::of(zone.as_slice()).len();
            let start = starts.of_last(labels)?;
            wire[start..].eq_ignore_ascii_case(zone.as_slice()).then(|| Zone {
                name: name.range_from(start),
                labels,
                canonical: zone.clone(),
            })
        };
        let alternative = settings.alt_domain.as_ref().and_then(within);
        match (within(&settings.domain), alternative) {
            (Some(zone), Some(other)) if other.labels > zone.labels => Some(other),
            (zone, other) => zone.or(other),
        }
    }
}

/// The records collected for a reply.
#[derive(Default)]
struct Found {
    answer: Vec<Record>,
    additional: Vec<Record>,
}

/// Why a lookup gives no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Miss {
    /// There is no such name.
    Name,
    /// The name exists, but has no records of this type.
    Kind,
    Failed,
}

struct Answerer<'a, R> {
    context: &'a Context<'a>,
    request: &'a Request,
    rng: &'a mut R,
    /// Names to resolve upstream.
    wanted: Vec<Name<Bytes>>,
    /// How many aliases were followed for this request.
    followed: usize,
    /// How many instances were looked at for this request.
    examined: usize,
    /// Why records are missing.
    limit: Option<Limit>,
    /// All orders of the answer's records are equally likely.
    any_order: bool,
    /// Another datacenter must be queried first.
    needs_others: bool,
}

/// A question and its zone: either the client's question or one for a CNAME target.
#[derive(Clone, Copy)]
struct ZoneQuestion<'a> {
    question: &'a Question,
    zone: &'a Zone,
    /// How many more CNAMEs may be followed.
    depth: u8,
}

impl<R: Rng> Answerer<'_, R> {
    fn settings(&self) -> &Settings {
        self.context.settings
    }

    /// Answers a question about the zone.
    fn within(mut self, zone: &Zone, octets: &mut Vec<u8>, template: &mut Option<ReplyTemplate>) -> Handled {
        let question = &self.request.question;
        let mut reply = Reply::new(Rcode::NOERROR);
        reply.authoritative = true;
        reply.recursion_available = !self.settings().recursors.is_empty();
        match question.rtype {
            Rtype::SOA => {
                reply.answer.extend(self.soa(zone));
                (reply.authority, reply.additional) = self.servers(zone).unwrap_or_default();
            }
            Rtype::NS => match self.servers(zone) {
                Ok(servers) => (reply.answer, reply.additional) = servers,
                Err(_) => reply.rcode = Rcode::SERVFAIL,
            },
            Rtype::AXFR => reply.rcode = Rcode::NOTIMP,
            _ => {
                let mut found = Found::default();
                let asked = ZoneQuestion { question, zone, depth: MAX_DEPTH };
                let (result, global) = self.look_up(asked, &mut found);
                (reply.answer, reply.additional, reply.global) = (found.answer, found.additional, global);
                reply.rcode = match result {
                    Ok(()) | Err(Miss::Kind) => Rcode::NOERROR,
                    Err(Miss::Name) => Rcode::NXDOMAIN,
                    Err(Miss::Failed) => Rcode::SERVFAIL,
                };
                if matches!(result, Err(Miss::Kind | Miss::Name)) {
                    reply.authority.extend(self.soa(zone));
                }
            }
        }
        let subject = Subject::Domain(question.rtype);
        if self.needs_others {
            return Handled::new(Outcome::Fetch, subject);
        }
        reply.is_stale = self.context.fetched.is_some_and(Fetched::is_stale);
        let may_differ = self.any_order && reply.authority.is_empty() && reply.additional.is_empty();
        let addresses = may_differ.then(|| ReplyTemplate::addresses(&reply.answer, question)).flatten();
        let cut = truncate::write(reply, self.request, self.context, octets);
        *template = addresses
            .filter(|_| truncate::suits_all_clients(octets, cut))
            .and_then(|addresses| ReplyTemplate::of(octets, addresses, question, subject));

        let outcome = if self.wanted.is_empty() {
            Outcome::Reply
        } else {
            // Compat: for questions that are not about IPv6, IPv4 addresses are looked up.
            let rtype = if question.rtype == Rtype::AAAA { Rtype::AAAA } else { Rtype::A };
            Outcome::Resolve(self.wanted, rtype)
        };
        Handled { outcome, subject, limit: cut.or(self.limit) }
    }
}
