//! Caches replies that differ only in the order and choice of their addresses, and shuffles these for each request.
//!
//! Invariants: a cached reply is used only for a request with the same bytes (except the id), and only while state and
//! settings are the ones that it was made from; the addresses are chosen as randomly as in a new reply; the size of the
//! cache is bounded.
//!
//! Not here: who may get a cached reply. Only replies to clients that may see everything are cached.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use rand::{Rng, RngExt as _};
use state::State;

use super::Subject;
use crate::record::{Content, Record};
use crate::request::{Question, Request};
use crate::settings::Settings;

/// The maximum size of all cached replies, including the requests that they answer.
const BYTES_MAX: usize = 1 << 20;
/// Memory overhead per entry.
const ENTRY_OVERHEAD: usize = 256;
/// The message id, which the client chooses.
const ID_BYTES: usize = 2;
/// The header of a message.
const HEADER_BYTES: usize = 12;
/// Type and class after the name of a question.
const QUESTION_TAIL_BYTES: usize = 4;
/// An OPT record without options.
const OPT_BYTES: usize = 11;
/// The parts of a record besides its owner and its address: type, class, TTL, length.
const RECORD_BYTES: usize = 10;

/// The cached replies of one UDP loop.
#[derive(Default)]
pub(crate) struct ReplyCache {
    /// Held so that their memory is not reused: entries are valid only for these two, which are compared by address.
    made_from: Option<(Arc<State>, Arc<Settings>)>,
    by_request: HashMap<Box<[u8]>, ReplyTemplate>,
    bytes: usize,
}

impl ReplyCache {
    /// Clears the cache if state or settings have changed.
    pub(crate) fn renew(&mut self, state: &Arc<State>, settings: &Arc<Settings>) {
        let is_same = |(own, own_settings): &(Arc<State>, Arc<Settings>)| {
            Arc::ptr_eq(own, state) && Arc::ptr_eq(own_settings, settings)
        };
        if !self.made_from.as_ref().is_some_and(is_same) {
            self.forget();
            self.made_from = Some((Arc::clone(state), Arc::clone(settings)));
        }
    }

    /// Clears the cache and releases the state.
    pub(crate) fn forget(&mut self) {
        self.made_from = None;
        self.by_request.clear();
        self.bytes = 0;
    }

    /// Writes the cached reply to a request if there is one.
    pub(crate) fn write_cached(&mut self, request: &[u8], rng: &mut impl Rng, reply: &mut Vec<u8>) -> Option<Subject> {
        let (id, rest) = request.split_at_checked(ID_BYTES)?;
        let template = self.by_request.get_mut(rest)?;
        Some(template.write(id, rng, reply))
    }

    /// Caches the reply to a request.
    pub(crate) fn keep(&mut self, request: &[u8], template: ReplyTemplate) {
        let Some((_, rest)) = ReplyTemplate::split_if_repeated(request) else { return };
        let size = rest.len() + template.bytes() + ENTRY_OVERHEAD;
        if size > BYTES_MAX / 8 {
            return;
        }
        // The cache is full: clear it. Replies are then made again on demand.
        if self.bytes + size > BYTES_MAX {
            self.by_request.clear();
            self.bytes = 0;
        }
        self.bytes += size;
        self.by_request.insert(rest.into(), template);
    }
}

/// A reply whose answers are addresses of one family, selected and ordered at random.
#[derive(Debug)]
pub(crate) struct ReplyTemplate {
    subject: Subject,
    /// All addresses to choose from.
    addresses: Vec<IpAddr>,
    /// How many of them a reply has.
    count: usize,
    /// The reply before its answers, without the id.
    before: Box<[u8]>,
    /// One answer without its address.
    record: Box<[u8]>,
    /// The reply after its answers.
    behind: Box<[u8]>,
}

impl ReplyTemplate {
    /// Splits a request into its id and the rest, if other requests are likely to have the same rest. Options such as
    /// cookies make it unique, and so does a name in random letter case.
    pub(crate) fn split_if_repeated(request: &[u8]) -> Option<(&[u8], &[u8])> {
        let Question { name, .. } = Request::parse(request).ok()?.question;
        let length_max = HEADER_BYTES + name.as_slice().len() + QUESTION_TAIL_BYTES + OPT_BYTES;
        let has_capitals = name.iter().any(|label| label.as_slice().iter().any(u8::is_ascii_uppercase));
        request.split_at_checked(ID_BYTES).filter(|_| request.len() <= length_max && !has_capitals)
    }

    /// The addresses of the answers, if the answers differ in nothing else.
    pub(crate) fn addresses(answers: &[Record], question: &Question) -> Option<Vec<IpAddr>> {
        let first = answers.first()?;
        let mut addresses = Vec::with_capacity(answers.len());
        for record in answers {
            let ip = match record.content {
                Content::A(ip) => IpAddr::V4(ip),
                Content::Aaaa(ip) => IpAddr::V6(ip),
                _ => return None,
            };
            let is_alike = record.owner.as_slice() == question.name.as_slice()
                && record.ttl_s == first.ttl_s
                && record.rtype() == first.rtype();
            if !is_alike {
                return None;
            }
            addresses.push(ip);
        }
        Some(addresses)
    }

    /// Splits an encoded reply whose answers are some of these addresses into its parts. `None` if it has another form.
    pub(crate) fn of(
        reply: &[u8],
        addresses: Vec<IpAddr>,
        question: &Question,
        subject: Subject,
    ) -> Option<ReplyTemplate> {
        let width = if addresses.first()?.is_ipv4() { 4 } else { 16 };
        let begin = HEADER_BYTES + question.name.as_slice().len() + QUESTION_TAIL_BYTES;
        let count = usize::from(u16::from_be_bytes([*reply.get(6)?, *reply.get(7)?]));
        let is_pointer = reply.get(begin)? & 0xc0 == 0xc0;
        let owner = if is_pointer { 2 } else { question.name.as_slice().len() };
        let size = owner + RECORD_BYTES + width;
        let (before, rest) = reply.split_at_checked(begin)?;
        let (answers, behind) = rest.split_at_checked(size * count)?;
        let record = answers.get(..size - width)?;
        let is_alike = answers.chunks(size).all(|answer| answer.starts_with(record));
        (is_alike && count <= addresses.len()).then(|| ReplyTemplate {
            subject,
            count,
            before: before[ID_BYTES..].into(),
            record: record.into(),
            behind: behind.into(),
            addresses,
        })
    }

    pub(crate) fn bytes(&self) -> usize {
        let parts = self.before.len() + self.record.len() + self.behind.len();
        parts + self.addresses.len() * size_of::<IpAddr>()
    }

    /// Writes a reply with newly shuffled addresses: every choice in every order is equally likely, whatever the last
    /// one was.
    pub(crate) fn write(&mut self, id: &[u8], rng: &mut impl Rng, reply: &mut Vec<u8>) -> Subject {
        reply.clear();
        reply.extend_from_slice(id);
        reply.extend_from_slice(&self.before);
        for at in 0..self.count {
            let drawn = rng.random_range(at..self.addresses.len());
            self.addresses.swap(at, drawn);
            reply.extend_from_slice(&self.record);
            match self.addresses[at] {
                IpAddr::V4(ip) => reply.extend_from_slice(&ip.octets()),
                IpAddr::V6(ip) => reply.extend_from_slice(&ip.octets()),
            }
        }
        reply.extend_from_slice(&self.behind);
        self.subject
    }
}
