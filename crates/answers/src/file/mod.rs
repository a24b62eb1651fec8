//! The file with the kept answers: a line with the format, a SHA-256 of the rest, msgpack, and the responses.
//!
//! Invariants: the file has tokens and the names of prepared queries only as hashes. If its checksum is wrong, nothing
//! is loaded.

mod changes;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use acl::DiscoveryRules;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use state::catalog::ServiceQuery;
use state::kv::Octets;
use state::{Index, QueryMeta, ReadMode};
use wire::msgpack;

pub(crate) use self::schedule::{Schedule, Urgency};
use crate::chunks::Chunked;
use crate::kept::Kept;
use crate::outage::{Form, Shown, Sightings};
use crate::store::{Class, Entry};
use crate::{Answers, Digest, Found, Now, ORIGIN, Response};

const FORMAT: &[u8] = b"curule answers 2\n";
/// It has the responses inside the msgpack value.
const FORMAT_1: &[u8] = b"curule answers 1\n";
/// Further responses are left out, the least recently read first.
const BODY_BYTES_MAX: usize = 24 << 20;
/// The usual size of an encoded answer with its form. With this room, the buffer rarely has to grow.
const ROW_BYTES: usize = 400;

/// The keys and queries of the health lookups of one service.
type Forms = Vec<(Octets, Arc<ServiceQuery>)>;

/// The fields are in alphabetical order. Otherwise the encoder would copy them all to sort them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Saved {
    /// The most recently read first.
    answers: Vec<Row>,
    /// In seconds since 1970.
    at: i64,
    /// Only in format 1.
    bodies: Vec<Octets>,
    cluster: Option<String>,
    datacenter: String,
    forms: Vec<(Octets, Forms)>,
    /// Ties the changes to their whole file. Older releases have not saved it.
    id: u64,
    /// Those of the responses that follow this value.
    lengths: Vec<usize>,
    /// The summaries that the rows name.
    rules: Vec<Arc<DiscoveryRules>>,
    sightings: Arc<Sightings>,
    #[serde(skip)]
    responses: Vec<Arc<Chunked>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Row {
    age_s: u64,
    /// Higher for an answer that has arrived later.
    arrival: u64,
    /// Its position among the responses.
    body: usize,
    expires: i64,
    index: Index,
    is_empty: bool,
    is_filtered: bool,
    is_leaderless: bool,
    key: Octets,
    /// Older releases have not saved it.
    query: Octets,
    /// The hash of the token's rules. Older releases have not saved it.
    rules: Option<u64>,
    shown: Option<Shown>,
    token: Octets,
}

impl Answers {
    /// What the file should have now. `is_last` says that no read follows.
    #[must_use]
    pub fn snapshot(&self, now: Now, is_last: bool) -> Saved {
        self.snapshot_of(self.saved_entries(), BODY_BYTES_MAX, now, is_last)
    }

    /// The most recently used comes first.
    pub(crate) fn saved_entries(&self) -> impl Iterator<Item = (&Digest, &Entry)> {
        self.store.of_class(Class::Lasting).filter(|(key, _)| !self.cache.has(key))
    }

    /// `room` limits the bytes of the responses.
    fn snapshot_of<'a>(
        &self,
        entries: impl Iterator<Item = (&'a Digest, &'a Entry)>,
        mut room: usize,
        now: Now,
        is_last: bool,
    ) -> Saved {
        let mut saved = Saved {
            id: now.time.as_nanos() as u64 ^ now.dice.to_bits(),
            at: now.wall,
            cluster: self.cluster.clone(),
            datacenter: self.settings.datacenter.clone(),
            sightings: Arc::clone(&self.outage.sightings),
            ..Saved::default()
        };
        let mut positions = BTreeMap::new();

        for (key, entry) in entries {
            let Some((kept, expires)) = entry.kept.as_ref().zip(self.tokens.expiry(&entry.token)) else { continue };
            let Found { response, meta } = &kept.found;
            let position = positions.entry(response.body.digest).or_insert_with(|| {
                room = room.checked_sub(response.body.bytes.len())?;
                saved.responses.push(Arc::clone(&response.body));
                Some(saved.responses.len() - 1)
            });
            let Some(body) = *position else { continue };

            let may_rise = !is_last && (self.corrects() || entry.shown.is_some());
            saved.answers.push(Row {
                age_s: (now.time + ORIGIN).saturating_sub(kept.current_at).as_secs() + 1,
                arrival: kept.received.as_nanos() as u64,
                body,
                expires,
                index: meta.index,
                is_empty: response.is_empty,
                is_filtered: meta.filtered,
                is_leaderless: !meta.known_leader,
                key: Octets::copied(key),
                query: Octets::copied(&response.query),
                rules: self.tokens.rules(&entry.token),
                shown: if may_rise { Some(Shown::after_crash(entry.shown, meta.index)) } else { entry.shown },
                token: Octets::copied(&entry.token),
            });

            let form = |form: &Form| (Octets::default(), vec![(Octets::copied(key), Arc::clone(&form.query))]);
            saved.forms.extend(entry.form.as_deref().map(form));
        }

        let hashes: BTreeSet<u64> = saved.answers.iter().filter_map(|row| row.rules).collect();
        saved.rules = hashes.into_iter().filter_map(|hash| self.tokens.summary(hash)).cloned().collect();
        saved
    }

    pub(crate) fn load(&mut self, mut saved: Saved) {
        if self.cluster.as_ref().zip(saved.cluster.as_ref()).is_some_and(|(own, other)| own != other) {
            return;
        }

        let forms: BTreeMap<_, _> =
            saved.forms.drain(..).flat_map(|(_, forms)| forms).map(|(key, query)| (key.0, query)).collect();
        let mut arrivals: Vec<u64> = saved.answers.iter().map(|row| row.arrival).collect();
        arrivals.sort_unstable();
        for row in saved.answers.iter().rev() {
            let rank = arrivals.partition_point(|arrival| *arrival < row.arrival);
            self.load_row(&saved, row, rank as u64, forms.get(&row.key.0));
        }

        saved.rules.into_iter().for_each(|rules| self.tokens.add_summary(rules));
        self.cluster = self.cluster.take().or(saved.cluster);
        self.outage.sightings = saved.sightings;
        self.begin_start();
    }

    fn load_row(&mut self, saved: &Saved, row: &Row, rank: u64, query: Option<&Arc<ServiceQuery>>) -> Option<()> {
        let key = Digest::try_from(&*row.key.0).ok()?;
        let token = Digest::try_from(&*row.token.0).ok()?;
        let body = saved.responses.get(row.body)?;
        let asked = Digest::try_from(&*row.query.0).unwrap_or(body.digest);

        let held = self.store.response(&asked, &body.digest);
        let response = held.unwrap_or_else(|| Response::new(asked, Arc::clone(body), row.is_empty));
        let meta = QueryMeta {
            index: row.index,
            known_leader: !row.is_leaderless,
            last_contact: Duration::ZERO,
            mode: ReadMode::Stale,
            filtered: row.is_filtered,
        };

        // The wall clock counts whole seconds.
        let age_s =
            row.age_s.saturating_add(self.now.wall.saturating_sub(saved.at).try_into().unwrap_or(0)).saturating_add(1);
        let current_at = self.now.time.saturating_sub(Duration::from_secs(age_s));
        // Only the order of the arrivals is known.
        let received = Duration::from_nanos(rank);
        let kept = Some(Kept { found: Found { response, meta }, call: 0, sent: received, received, current_at });

        let form = query.map(|query| Box::new(Form::new(Arc::clone(query), &token)));
        self.tokens.set(token, row.expires, row.rules);
        self.await_secret(token);
        self.store.open(key, token, 0);
        self.store.change(key, |entry| {
            *entry = Entry { class: Class::Lasting, kept, form, token, shown: row.shown, ..Entry::default() }
        });
        Some(())
    }
}

impl Saved {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    /// When a server has last confirmed any of the answers, in seconds since 1970. `None` without answers.
    #[must_use]
    pub fn confirmed_at(&self) -> Option<i64> {
        self.answers.iter().map(|row| self.at.saturating_sub_unsigned(row.age_s)).max()
    }

    /// The pieces of the file. The responses are not copied.
    #[must_use]
    pub fn encode(mut self) -> Vec<Bytes> {
        let mut pieces: Vec<Bytes> = self.responses.iter().map(|body| body.bytes.clone()).collect();
        self.lengths = pieces.iter().map(Bytes::len).collect();

        let mut value = Vec::with_capacity(ROW_BYTES * self.answers.len());
        msgpack::write_to(&mut value, &self).expect("the answers are smaller than 4 GiB");
        pieces.insert(0, value.into());

        let head = [FORMAT, &checksum(&pieces)].concat();
        pieces.insert(0, head.into());
        pieces
    }

    /// The error says why the file is useless.
    pub fn decode(file: &[u8], datacenter: &str) -> Result<Box<Saved>, String> {
        let rest = file.strip_prefix(FORMAT).or_else(|| file.strip_prefix(FORMAT_1));
        let rest = rest.ok_or("it is damaged, or has the format of another release")?.split_first_chunk();
        let (_, rest) = rest.filter(|(sum, rest)| **sum == checksum(&[rest])).ok_or("it is damaged")?;
        let (value, mut rest) = msgpack::skip_value(rest).ok().map(|end| rest.split_at(end)).ok_or("it is damaged")?;

        let mut saved: Saved = msgpack::from_slice(value).map_err(|error| error.to_string())?;
        if saved.datacenter != datacenter {
            return Err(format!("it is from the datacenter {:?}", saved.datacenter));
        }

        for length in &saved.lengths {
            saved.bodies.push(Octets::copied(rest.split_off(..*length).ok_or("it is damaged")?));
        }
        saved.responses = saved.bodies.drain(..).map(|body| Arc::new(Chunked::split(&body.0))).collect();
        Ok(Box::new(saved))
    }
}

fn checksum(pieces: &[impl AsRef<[u8]>]) -> Digest {
    let length = pieces.iter().map(|piece| piece.as_ref().len()).sum::<usize>() as u64;
    pieces.iter().fold(Sha256::new_with_prefix(length.to_be_bytes()), Sha256::chain_update).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_have_the_same_responses() {
        let bodies = [Bytes::from("one"), Bytes::from("second")];
        let value = msgpack::to_vec(&Saved { bodies: bodies.clone().map(Octets).into(), ..Saved::default() }).unwrap();
        let old = [FORMAT_1, &crate::digest(&[&value]), &value].concat();
        let new = Saved::decode(&old, "").unwrap().encode().concat();

        for file in [old, new] {
            assert!(Saved::decode(&file, "").unwrap().responses.iter().map(|body| &body.bytes).eq(&bodies));
            assert_eq!(Saved::decode(&file[..file.len() - 1], "").err().unwrap(), "it is damaged");
        }
    }
}
