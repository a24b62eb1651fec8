//! The bytes of the file with the last answers: a line with the format, a SHA-256 of the rest, msgpack, and the responses.
//!
//! Invariants: the file has tokens and the names of prepared queries only as hashes. If its checksum is wrong, nothing
//! is loaded.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use server::{QueryMeta, ReadMode};
use sha2::{Digest as _, Sha256};
use state::Index;
use state::kv::Octets;
use tokio::time::Instant;
use wire::msgpack;

use super::Outage;
use super::busy::Demand;
use super::forms::Forms;
use super::indexes::Shown;
use super::last::{Expiry, Last, key};
use super::sightings::Sightings;
use crate::held::{Class, Digest, Response};

const FORMAT: &[u8] = b"curule answers 2\n";
/// It has the responses inside the msgpack value.
const FORMAT_1: &[u8] = b"curule answers 1\n";
/// Further responses are left out, the least recently read first.
const BODY_BYTES_MAX: usize = 24 << 20;
/// The usual size of an encoded answer, or of the forms of a service. With this room, the buffer rarely has to grow.
const ROW_BYTES: usize = 200;

/// The fields are in alphabetical order. Otherwise the encoder would copy them all to sort them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    /// The most recently read first.
    answers: Vec<Answer>,
    /// In seconds since 1970.
    at: i64,
    /// Only in format 1.
    bodies: Vec<Octets>,
    datacenter: String,
    forms: Vec<(Octets, Forms)>,
    /// Those of the responses that follow this value.
    lengths: Vec<usize>,
    sightings: Sightings,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    key: Octets,
    token: Octets,
    expires: i64,
    /// Its position among the responses.
    body: usize,
    index: Index,
    is_filtered: bool,
    age_s: u64,
    arrival: u64,
    shown: Option<Shown>,
}

impl Outage {
    /// The pieces of the file. The responses are not copied. This takes some milliseconds. `now` is in seconds since 1970.
    #[must_use]
    pub fn save(&self, now: i64) -> Vec<Bytes> {
        let sightings = self.sightings.lock().clone();
        let mut saved = Saved { datacenter: self.datacenter.clone(), at: now, sightings, ..Saved::default() };
        let entries = self.store.lock();
        let tokens: BTreeMap<Digest, Expiry> = entries.all().map(|(key, expiry)| (key.id, *expiry)).collect();
        saved.forms.reserve_exact(entries.count::<Forms>());
        saved.forms.extend(entries.all().map(|(key, forms)| (Octets::copied(&key.id), Forms::clone(forms))));
        saved.answers.reserve_exact(entries.count::<Last>());
        let (mut positions, mut bodies, mut bytes, began) = (HashMap::new(), Vec::new(), 0, Instant::now());
        for (key, Last { token, response, meta, at, arrival, shown, .. }) in entries.all().rev() {
            let Some(Expiry::At(expires)) = tokens.get(token).copied() else { continue };
            let body = *positions.entry(response.body.as_ptr_range()).or_insert_with(|| {
                (bytes + response.body.len() <= BODY_BYTES_MAX).then(|| {
                    bytes += response.body.len();
                    bodies.push(response.body.clone());
                    bodies.len() - 1
                })
            });
            saved.answers.extend(body.map(|body| Answer {
                key: Octets::copied(&key.id),
                token: Octets::copied(token),
                expires,
                body,
                index: meta.index,
                is_filtered: meta.filtered,
                age_s: meta.last_contact.saturating_add(began.saturating_duration_since(*at)).as_secs(),
                arrival: *arrival,
                shown: *shown,
            }));
        }
        drop(entries);
        saved.lengths = bodies.iter().map(Bytes::len).collect();
        pieces(&saved, bodies)
    }

    /// Takes what [`Outage::save`] has written. Call it before the first read. The error says why the file is useless.
    pub fn load(&self, file: &[u8], now: i64) -> Result<(), String> {
        let mut saved = read(file)?;
        if saved.datacenter != self.datacenter {
            return Err(format!("it is from the datacenter {:?}", saved.datacenter));
        }
        let responses: Vec<_> = saved.bodies.drain(..).map(|body| Arc::new(Response::plain(body.0))).collect();
        let (since_s, at) = (u64::try_from(now.saturating_sub(saved.at)).unwrap_or(0), Instant::now());
        let mut entries = self.store.lock();
        for answer in saved.answers.iter().rev() {
            let (Ok(id), Ok(token)) = (Digest::try_from(&*answer.key.0), Digest::try_from(&*answer.token.0)) else {
                continue;
            };
            let Some(response) = responses.get(answer.body).and_then(|own| entries.store(Class::Lasting, own)) else {
                continue;
            };
            let meta = QueryMeta {
                index: answer.index,
                known_leader: false,
                last_contact: Duration::from_secs(answer.age_s.saturating_add(since_s)),
                mode: ReadMode::Stale,
                filtered: answer.is_filtered,
            };
            entries.insert(
                &key(id),
                Last {
                    token,
                    response,
                    meta,
                    at,
                    arrival: answer.arrival,
                    assembled_before: None,
                    shown: answer.shown,
                    view: None,
                    demand: Demand::Unknown,
                    forms: OnceCell::new(),
                },
            );
            entries.insert(&key(token), Expiry::At(answer.expires));
        }
        for (id, forms) in
            saved.forms.into_iter().filter_map(|(id, forms)| Some((Digest::try_from(&*id.0).ok()?, forms)))
        {
            entries.insert(&key(id), forms);
        }
        drop(entries);
        let last_arrival = saved.answers.iter().map(|answer| answer.arrival).max().unwrap_or(0);
        self.arrivals.fetch_max(last_arrival.saturating_add(1), Ordering::Relaxed);
        *self.sightings.lock() = saved.sightings;
        Ok(())
    }
}

fn checksum<'a>(pieces: impl Iterator<Item = &'a [u8]> + Clone) -> Digest {
    let length = pieces.clone().map(<[u8]>::len).sum::<usize>() as u64;
    pieces.fold(Sha256::new_with_prefix(length.to_be_bytes()), Sha256::chain_update).finalize().into()
}

fn pieces(saved: &Saved, mut bodies: Vec<Bytes>) -> Vec<Bytes> {
    let mut value = Vec::with_capacity(ROW_BYTES * (saved.answers.len() + saved.forms.len()));
    msgpack::write_to(&mut value, saved).expect("the answers are smaller than 4 GiB");
    bodies.insert(0, value.into());
    let head = [FORMAT, &checksum(bodies.iter().map(|piece| &piece[..]))].concat();
    bodies.insert(0, head.into());
    bodies
}

/// The result has its responses in `bodies`.
fn read(file: &[u8]) -> Result<Saved, String> {
    let rest = file.strip_prefix(FORMAT).or_else(|| file.strip_prefix(FORMAT_1));
    let rest = rest.ok_or("it is damaged, or has the format of another release")?.split_first_chunk();
    let (_, rest) = rest.filter(|(sum, rest)| **sum == checksum([*rest].into_iter())).ok_or("it is damaged")?;
    let (value, mut rest) = msgpack::skip_value(rest).ok().map(|end| rest.split_at(end)).ok_or("it is damaged")?;
    let mut saved: Saved = msgpack::from_slice(value).map_err(|error| error.to_string())?;
    for length in &saved.lengths {
        saved.bodies.push(Octets::copied(rest.split_off(..*length).ok_or("it is damaged")?));
    }
    Ok(saved)
}

#[cfg(test)]
mod tests {
    use state::catalog::{CheckServiceNode, ServiceQuery};
    use state::health::{HealthFilter, HealthServiceNodes};

    use super::*;
    use crate::held::Store;
    use crate::held::chunks::Chunked;
    use crate::outage::last::Subject;
    use crate::outage::queries::INSTANCES;
    use crate::rpc::Fields;

    #[test]
    fn an_equal_response_to_two_queries_is_saved_once_and_loaded_for_both() {
        let [outage, restarted] = [(); 2].map(|()| Outage::new(Store::default(), "dc1"));
        let body = Fields::of(INSTANCES, &[CheckServiceNode::default()]).unwrap().encode().unwrap();
        let queries = [HealthFilter::OnlyPassing, HealthFilter::NotCritical]
            .map(|health_filter_type| HealthServiceNodes(ServiceQuery { health_filter_type, ..Default::default() }));
        let subjects = queries.each_ref().map(|query| Subject::of(query, None).unwrap());
        for subject in &subjects {
            let response = outage.store.response(Class::Lasting, Chunked::split(&body.clone().into()));
            outage.remember(subject, &outage.store.held(response, QueryMeta::default()), Instant::now(), true);
            outage.set_expiry(&subject.token, Some(Expiry::NEVER));
        }
        let file = outage.save(0).concat();
        assert_eq!(read(&file).unwrap().lengths, [body.len()]);
        restarted.load(&file, 0).unwrap();
        for subject in &subjects {
            assert_eq!(restarted.with_last(subject, |last| Some(last.response.body.to_vec())).as_ref(), Some(&body));
        }
    }

    #[test]
    fn both_formats_have_the_same_responses() {
        let bodies = vec![Bytes::from("one"), Bytes::from("second")];
        let inside = Saved { bodies: bodies.iter().cloned().map(Octets).collect(), ..Saved::default() };
        let value = msgpack::to_vec(&inside).unwrap();
        let old = [FORMAT_1, &crate::held::digest(&[&value]), &value].concat();
        let new = pieces(&Saved { lengths: vec![3, 6], ..Saved::default() }, bodies).concat();
        for file in [old, new] {
            assert_eq!(read(&file).unwrap().bodies, inside.bodies);
            assert_eq!(read(&file[..file.len() - 1]).err().unwrap(), "it is damaged");
        }
    }
}
