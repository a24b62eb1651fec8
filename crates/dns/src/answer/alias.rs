//! Aliases: names that point to other names, such as the targets of CNAME records.
//!
//! Invariants: from the answers of upstream resolvers only addresses and aliases are used, and only a bounded number.

use std::collections::HashMap;

use bytes::Bytes;
use domain::base::iana::{Class, Rtype};
use domain::base::name::ToName;
use domain::base::{Message, Name};
use domain::rdata::{A, Aaaa, Cname};
use rand::Rng;

use super::{Answerer, Found, Zone, ZoneQuestion};
use crate::limit::Limit;
use crate::record::{Content, Record};
use crate::request::Question;

/// The maximum number of records used from one upstream answer.
const MAX_RECORDS: u16 = 1024;
/// The maximum number of names outside the zone that are resolved for one request. No reply has more SRV records.
const MAX_WANTED: usize = 1024;
/// The maximum number of aliases followed within the zone for one request.
const MAX_FOLLOWED: usize = 1024;
/// No alias is followed after this many instances. All instances of one service may lead to another large service.
const MAX_EXAMINED: usize = 65536;

/// The answers of upstream resolvers about names outside the zone.
#[derive(Debug, Clone, Default)]
pub struct Aliases {
    by_name: HashMap<Name<Bytes>, Vec<Record>>,
    /// Whether an answer had more records than are stored.
    is_partial: bool,
}

impl Aliases {
    pub(super) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Stores a resolver's answer about `name`. An unreadable or missing answer counts as empty.
    pub fn learn(&mut self, name: Name<Bytes>, answer: Option<&[u8]>) {
        let message = answer.and_then(|answer| Message::from_slice(answer).ok());
        self.is_partial |=
            message.is_some_and(|message| message.header().tc() || message.header_counts().ancount() > MAX_RECORDS);
        self.by_name.insert(name, answer.and_then(read).unwrap_or_default());
    }
}

fn read(octets: &[u8]) -> Option<Vec<Record>> {
    let message = Message::from_octets(octets).ok()?;
    let mut records = Vec::new();
    for record in message.answer().ok()?.take(MAX_RECORDS.into()) {
        let record = record.ok()?;
        if record.class() != Class::IN {
            continue;
        }
        let content = match record.rtype() {
            Rtype::A => Content::A(record.to_record::<A>().ok()??.data().addr()),
            Rtype::AAAA => Content::Aaaa(record.to_record::<Aaaa>().ok()??.data().addr()),
            Rtype::CNAME => Content::Cname(record.to_record::<Cname<_>>().ok()??.data().cname().to_bytes()),
            _ => continue,
        };
        records.push(Record { owner: record.owner().to_bytes(), ttl_s: record.ttl().as_secs(), content });
    }
    Some(records)
}

impl<R: Rng> Answerer<'_, R> {
    /// The records that a name leads to. Names in the zone are looked up here; for other names, the upstream answer is
    /// used, or requested if it is missing.
    pub(super) fn follow(&mut self, target: &Name<Bytes>, depth: u8) -> Vec<Record> {
        let zone = Zone::of(target, self.settings());
        if let Some(zone) = zone.filter(|zone| zone.name.len() < target.len()) {
            self.followed += 1;
            let is_affordable = self.followed <= MAX_FOLLOWED && self.examined <= MAX_EXAMINED;
            let Some(depth) = depth.checked_sub(1).filter(|_| is_affordable) else {
                self.limit = Some(Limit::Aliases);
                return Vec::new();
            };
            // A question for IPv4 addresses gets no IPv6 addresses, and the other way round.
            let rtype = match self.request.question.rtype {
                family @ (Rtype::A | Rtype::AAAA) => family,
                _ => Rtype::ANY,
            };
            let question = Question { name: target.clone(), rtype, class: Class::IN };
            let mut found = Found::default();
            // A dangling CNAME is still part of the answer.
            let _ = self.look_up(ZoneQuestion { question: &question, zone: &zone, depth }, &mut found);
            return found.answer;
        }

        let aliases = self.context.aliases;
        if let Some(known) = aliases.by_name.get(target) {
            self.limit = self.limit.or(aliases.is_partial.then_some(Limit::Aliases));
            return known.clone();
        }

        let is_new = !self.settings().recursors.is_empty() && !self.wanted.contains(target);
        if is_new && self.wanted.len() < MAX_WANTED {
            self.wanted.push(target.clone());
        } else if is_new {
            self.limit = Some(Limit::Aliases);
        }
        Vec::new()
    }
}
