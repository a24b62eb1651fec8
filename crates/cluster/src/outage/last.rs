//! The last answer to each query and token, and its corrected form.
//!
//! Invariants: a token is known only by its hash. Its answers are usable only while the servers have told its expiry.
//! The store is not locked while a response is decoded.

use std::cell::OnceCell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use acl::Secret;
use server::{QueryMeta, ReadMode};
use state::health::HealthServiceNodes;
use tokio::time::Instant;
use wire::msgpack;

use super::busy::Demand;
use super::follow::Follower;
use super::forms::{Forms, Newer, overlay, whole};
use super::indexes::Shown;
use super::sightings::{Correction, Sightings};
use super::{Discovery, Outage};
use crate::held::{Class, Digest, Entries, Entry, Key, Question, Response, Stored, digest};
use crate::rpc::{AnyRpcQuery, Fields, unfit};
use crate::{Error, Held};

/// A larger response is not decoded to find out whether it is empty.
const EMPTY_BYTES_MAX: usize = 1 << 10;

pub(super) struct Last {
    pub token: Digest,
    pub response: Stored,
    pub meta: QueryMeta,
    /// When it was last known to be current.
    pub at: Instant,
    /// Higher for an answer that a server has given later.
    pub arrival: u64,
    /// The number of the next arrival when the other forms were applied. Any later answer may overrule this one.
    pub assembled_before: Option<u64>,
    pub shown: Option<Shown>,
    pub view: Option<Box<View>>,
    pub demand: Demand<Follower>,
    /// The key of the forms of its service, once that has been needed.
    pub forms: OnceCell<Option<Key>>,
}

impl Entry for Last {}

/// The answer with its corrections.
pub(super) struct View {
    /// The response that it was made of.
    source: Weak<Response>,
    response: Stored,
    nodes: Arc<[String]>,
    /// The version of the sightings. `None` if they were not applied.
    version: Option<u64>,
}

/// What is known about a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    /// The servers are being asked.
    Pending,
    /// In seconds since 1970.
    At(i64),
}

impl Expiry {
    pub(super) const NEVER: Expiry = Expiry::At(i64::MAX);
}

impl Entry for Expiry {
    const BYTES: usize = 128;
}

pub(super) fn key(id: Digest) -> Key {
    Key { class: Class::Lasting, id }
}

pub(super) fn token_key(token: Option<&Secret>) -> Key {
    key(digest(&[b"token", token.map_or("", Secret::expose).as_bytes()]))
}

/// A query, and the token that asks it.
pub(super) struct Subject<'a> {
    pub discovery: &'a dyn Discovery,
    pub token: Key,
    key: Key,
}

impl<'a> Subject<'a> {
    /// `None` if the query is not one of discovery.
    pub(super) fn of(query: &'a dyn AnyRpcQuery, token: Option<&Secret>) -> Option<Self> {
        let (discovery, token) = (query.discovery()?, token_key(token));
        Some(Subject { discovery, token, key: key_of(discovery.kept_as().as_deref().unwrap_or(query), &token)? })
    }
}

/// A copy of a last answer.
#[derive(Clone)]
struct Known {
    response: Arc<Response>,
    meta: QueryMeta,
    at: Instant,
    arrival: u64,
}

impl Subject<'_> {
    /// Counts as a use of the answer and of its forms. Without them, no newer answer would overrule an older one.
    pub(super) fn last<'e>(&self, entries: &'e mut Entries<'_>) -> Option<&'e mut Last> {
        if let Some(forms) = *entries.get::<Last>(&self.key)?.forms.get_or_init(|| self.key_of_forms()) {
            entries.get::<Forms>(&forms);
        }
        entries.peek(&self.key)
    }

    fn key_of_forms(&self) -> Option<Key> {
        key_of(&HealthServiceNodes(whole(self.discovery.form()?)), &self.token)
    }
}

fn key_of(query: &dyn AnyRpcQuery, token: &Key) -> Option<Key> {
    Some(key(digest(&[&Question::of(query).ok()?.key.id, &token.id])))
}

/// An answer as a client gets it.
pub(super) struct Presented {
    pub held: Held,
    /// The nodes whose sightings may change it.
    pub nodes: Arc<[String]>,
}

impl Outage {
    #[must_use]
    pub fn has_answers(&self) -> bool {
        self.store.lock().count::<Last>() > 0
    }

    /// Whether clients have got a higher index than the servers'.
    pub(super) fn is_ahead(&self, subject: &Subject<'_>) -> bool {
        self.store.lock().peek::<Last>(&subject.key).is_some_and(|last| last.shown.is_some())
    }

    /// Keeps an answer of the servers. Returns whether the token is new: its expiry must then be [set](Self::set_expiry).
    ///
    /// An answer from the cache has not arrived now, so it replaces only one with a lower index.
    pub(super) fn remember(&self, subject: &Subject<'_>, held: &Held, at: Instant, has_arrived: bool) -> bool {
        let mut entries = self.store.lock();
        if entries.peek::<Last>(&subject.key).is_none() {
            drop(entries);
            if !self.admit(subject, held) {
                return false;
            }
            entries = self.store.lock();
        }
        let arrival = self.arrivals.fetch_add(1, Ordering::Relaxed);
        match subject.last(&mut entries) {
            Some(last) if !has_arrived && held.meta.index <= last.meta.index => {
                last.at = if held.meta.index == last.meta.index { at.max(last.at) } else { last.at };
            }
            Some(last) if Arc::ptr_eq(&last.response, &held.response) && last.meta.index == held.meta.index => {
                (last.meta, last.at, last.arrival) = (held.meta, at, arrival);
            }
            last => {
                let facts = |response: &Response, meta: &QueryMeta| (response.digest, meta.index, meta.filtered);
                if last.is_none_or(|last| facts(&last.response, &last.meta) != facts(&held.response, &held.meta)) {
                    self.unsaved.notify_one();
                    if self.corrects() {
                        self.news.send_replace(());
                    }
                }
                replace(
                    &mut entries,
                    subject,
                    &Known { response: Arc::clone(&held.response), meta: held.meta, at, arrival },
                );
            }
        }
        let is_new = entries.get::<Expiry>(&subject.token).is_none();
        if is_new {
            entries.insert(&subject.token, Expiry::Pending);
        }
        is_new
    }

    /// Whether to keep the first answer to a query. An empty one is kept only for a known service, so that lookups of
    /// random names displace nothing.
    fn admit(&self, subject: &Subject<'_>, held: &Held) -> bool {
        let (body, forms) = (&held.response.body, subject.key_of_forms());
        let is_empty = body.len() <= EMPTY_BYTES_MAX
            && Fields::decode(body).and_then(|fields| subject.discovery.is_empty(&fields)).unwrap_or(true);
        let Some((key, query)) = forms.zip(subject.discovery.form()) else { return !is_empty };
        let mut entries = self.store.lock();
        let forms = match entries.get::<Forms>(&key) {
            Some(forms) => forms,
            None if is_empty => return false,
            None => entries.insert(&key, Forms::default()),
        };
        forms.add(&subject.key.id, query);
        true
    }

    /// With `None`, the token counts as new again.
    pub(super) fn set_expiry(&self, token: &Key, expiry: Option<Expiry>) {
        let mut entries = self.store.lock();
        match (entries.peek::<Expiry>(token), expiry) {
            (Some(known), Some(expiry)) => *known = expiry,
            (Some(_), None) => drop(entries.remove::<Expiry>(token)),
            (None, _) => return,
        }
        self.unsaved.notify_one();
    }

    /// Call this when the servers do not know a token.
    pub(crate) fn forget_token(&self, token: Option<&Secret>) {
        self.set_expiry(&token_key(token), None);
    }

    /// Call this when the servers have refused a query.
    pub(super) fn forget(&self, subject: &Subject<'_>) {
        if self.store.lock().remove::<Last>(&subject.key).is_some() {
            self.unsaved.notify_one();
        }
    }

    /// The last answer with its age, when it was got, and when its token expires.
    pub(super) fn recall(&self, subject: &Subject<'_>) -> Option<(Held, Instant, i64)> {
        let mut entries = self.store.lock();
        let Expiry::At(expires) = *entries.get::<Expiry>(&subject.token)? else { return None };
        let next = Some(self.arrivals.load(Ordering::Relaxed));
        let settled = subject.last(&mut entries).filter(|last| last.assembled_before == next).map(|last| last.known());
        drop(entries);
        let Known { response, meta, at, .. } = settled.or_else(|| self.assemble(subject))?;
        let last_contact = meta.last_contact.saturating_add(at.elapsed());
        let meta = QueryMeta { known_leader: false, last_contact, mode: ReadMode::Stale, ..meta };
        Some((self.store.held(response, meta), at, expires))
    }

    /// Makes the last answer of all that this token was given about the service.
    fn assemble(&self, subject: &Subject<'_>) -> Option<Known> {
        let wider = subject.discovery.wider();
        let wider: Vec<Key> = wider.iter().filter_map(|query| key_of(&**query, &subject.token)).collect();
        let (forms, mut entries) = (subject.key_of_forms(), self.store.lock());
        let next = self.arrivals.load(Ordering::Relaxed);
        let forms = forms.and_then(|key| entries.get::<Forms>(&key).cloned()).unwrap_or_default();
        let mut find = |key: &Key| entries.peek::<Last>(key).map(|last| last.known());
        let own = find(&subject.key);
        let covering: Vec<Known> = own.iter().cloned().chain(wider.iter().filter_map(&mut find)).collect();
        let mut others: Vec<_> = forms.all().filter_map(|(id, query)| Some((find(&key(id))?, query))).collect();
        drop(entries);
        let newest = covering.iter().max_by_key(|known| known.arrival)?.clone();
        // The widest answer also has the instances that may recover.
        let base = covering.into_iter().rfind(|known| known.meta.index == newest.meta.index)?;
        others.retain(|(other, _)| other.arrival > base.arrival);
        others.sort_by_key(|(other, _)| other.arrival);
        let mut known = Known { arrival: own.as_ref().map_or(0, |own| own.arrival).max(base.arrival), ..newest };
        known.response = if let Some((last, _)) = others.last() {
            known.meta.index = known.meta.index.max(last.meta.index);
            let newer = others.iter().map(|(other, query)| Newer {
                query,
                body: &other.response.body,
                has_lost_rights: other.meta.filtered && !base.meta.filtered,
            });
            Arc::new(Response::plain(overlay(&base.response.body, newer).ok()?.into()))
        } else {
            base.response
        };
        let mut entries = self.store.lock();
        // A server may have answered meanwhile.
        let is_unchanged =
            entries.peek::<Last>(&subject.key).map(|last| last.arrival) == own.as_ref().map(|own| own.arrival);
        if is_unchanged && own.is_none_or(|own| !Arc::ptr_eq(&own.response, &known.response)) {
            replace(&mut entries, subject, &known);
        }
        if let Some(last) = entries.peek::<Last>(&subject.key).filter(|_| is_unchanged) {
            last.assembled_before = Some(next);
        }
        Some(known)
    }

    /// Gives an answer the index that clients see, and applies the sightings if `corrects` is set.
    pub(super) fn present(&self, subject: &Subject<'_>, held: Held, corrects: bool) -> Result<Presented, Error> {
        let known = self.with_last(subject, |last| Some((last.presented(self, &held)?, last.view.as_ref()?.version)));
        if let Some((presented, version)) = known
            && version.is_some() == corrects
            && version.is_none_or(|version| self.sightings.lock().is_unchanged(&presented.nodes, version))
        {
            return Ok(presented);
        }
        let Some(new) = self.correct(subject, &held.response, corrects).map_err(|error| unfit(&error))? else {
            return Ok(Presented { held, nodes: Arc::default() });
        };
        let response = if corrects { new.response } else { Arc::clone(&held.response) };
        let (stored, nodes) = (self.store.lock().store(Class::Lasting, &response), Arc::clone(&new.nodes));
        let kept = self.with_last(subject, |last| {
            // Another read may have been faster, with newer sightings.
            if new.version.is_none() || last.view_of(&held).is_none_or(|view| view.version <= new.version) {
                let shown = Shown::next(last.shown, held.meta.index, new.content, new.is_corrected);
                if std::mem::replace(&mut last.shown, shown) != shown {
                    self.unsaved.notify_one();
                }
                let source = Arc::downgrade(&held.response);
                last.view = Some(Box::new(View { source, response: stored?, nodes, version: new.version }));
            }
            last.presented(self, &held)
        });
        Ok(kept.unwrap_or_else(|| Presented { held: self.store.held(response, held.meta), nodes: new.nodes }))
    }

    pub(super) fn with_last<T>(&self, subject: &Subject<'_>, work: impl FnOnce(&mut Last) -> Option<T>) -> Option<T> {
        work(self.store.lock().peek::<Last>(&subject.key)?)
    }

    fn correct(
        &self,
        subject: &Subject<'_>,
        response: &Response,
        applies: bool,
    ) -> Result<Option<Corrected>, msgpack::Error> {
        // If the sightings change meanwhile, the result counts as outdated.
        let version = applies.then(|| self.sightings.lock().version());
        let (fields, mut nodes, mut is_corrected) = (Fields::decode(&response.body)?, Vec::new(), false);
        let changed = subject.discovery.correct(&fields, &mut |row| {
            let Some(node) = Sightings::node_of(row, &self.datacenter).filter(|_| applies) else {
                return Correction::None;
            };
            let correction = self.sightings.lock().correct(&node, row);
            is_corrected |= correction != Correction::None;
            nodes.push(node);
            correction
        })?;
        let Some(changed) = changed else { return Ok(None) };
        let content = u64::from_be_bytes(*digest(&[&changed.encode()?]).first_chunk().expect("a digest is longer"));
        let response = Arc::new(Response::plain(fields.and(changed).encode()?.into()));
        Ok(Some(Corrected { response, content, is_corrected, nodes: nodes.into(), version }))
    }
}

struct Corrected {
    response: Arc<Response>,
    content: u64,
    is_corrected: bool,
    nodes: Arc<[String]>,
    version: Option<u64>,
}

impl Last {
    fn known(&self) -> Known {
        Known { response: Arc::clone(&self.response), meta: self.meta, at: self.at, arrival: self.arrival }
    }

    fn view_of(&self, held: &Held) -> Option<&View> {
        self.view.as_deref().filter(|view| view.source.as_ptr() == Arc::as_ptr(&held.response))
    }

    fn presented(&self, outage: &Outage, held: &Held) -> Option<Presented> {
        let (view, index) = (self.view_of(held)?, self.shown.map_or(held.meta.index, |shown| shown.index));
        let held = outage.store.held(Arc::clone(&view.response), QueryMeta { index, ..held.meta });
        Some(Presented { held, nodes: Arc::clone(&view.nodes) })
    }
}

fn replace(entries: &mut Entries<'_>, subject: &Subject<'_>, known: &Known) {
    let (&Known { meta, at, arrival, .. }, token) = (known, subject.token.id);
    let (shown, demand, forms) =
        entries.remove::<Last>(&subject.key).map(|last| (last.shown, last.demand, last.forms)).unwrap_or_default();
    if let Some(response) = entries.store(Class::Lasting, &known.response) {
        let last =
            Last { token, response, meta, at, arrival, assembled_before: None, shown, view: None, demand, forms };
        entries.insert(&subject.key, last);
    }
}

#[cfg(test)]
mod tests {
    use state::catalog::{CheckServiceNode, ServiceQuery};
    use state::health::{CRITICAL, HealthCheck, HealthFilter};

    use super::*;
    use crate::held::Store;
    use crate::outage::queries::INSTANCES;

    #[test]
    fn an_answer_that_was_corrected_once_still_gives_way_to_wider_and_newer_ones() {
        let outage = Outage::new(Store::default(), "dc1");
        let [all, passing] = [HealthFilter::default(), HealthFilter::OnlyPassing]
            .map(|health_filter_type| HealthServiceNodes(ServiceQuery { health_filter_type, ..Default::default() }));
        let [all, passing] = [&all, &passing].map(|query| Subject::of(query, None).unwrap());
        let arrive = |subject, index, count| {
            let checks = vec![Arc::new(HealthCheck { status: CRITICAL.into(), ..HealthCheck::default() })];
            let failing = CheckServiceNode { checks, ..CheckServiceNode::default() };
            let body = Fields::of(INSTANCES, &vec![failing; count]).unwrap().encode().unwrap();
            let meta = QueryMeta { index: state::Index(index), ..QueryMeta::default() };
            let held = outage.store.held(Arc::new(Response::plain(body.into())), meta);
            outage.remember(subject, &held, Instant::now(), true);
            outage.set_expiry(&subject.token, Some(Expiry::NEVER));
            // For a while after an outage, the servers' answers are corrected too.
            outage.present(subject, held, true).unwrap();
        };
        let recalled = || {
            let held = outage.recall(&passing).unwrap().0;
            outage.present(&passing, held.clone(), true).unwrap();
            Fields::decode(&held.response.body).unwrap().get::<Vec<CheckServiceNode>>(INSTANCES).unwrap().len()
        };
        arrive(&all, 5, 1);
        arrive(&passing, 5, 0);
        assert_eq!([recalled(), recalled()], [1, 1], "the wider answer has the instance that may recover");
        arrive(&all, 6, 0);
        assert_eq!(recalled(), 0, "the servers have removed it between two outages");
    }

    #[test]
    fn the_forms_of_a_service_stay_as_long_as_its_answers() {
        let outage = Outage::new(Store::new([50_000; 2]), "dc1");
        let body = Fields::of(INSTANCES, &[CheckServiceNode::default()]).unwrap().encode().unwrap();
        let held = outage.store.held(Arc::new(Response::plain(body.into())), QueryMeta::default());
        let query = |name: &str| HealthServiceNodes(ServiceQuery { service_name: name.into(), ..Default::default() });
        let web = query("web");
        let web = Subject::of(&web, None).unwrap();
        for other in (0..100).map(|at| query(&at.to_string())) {
            outage.remember(&web, &held, Instant::now(), true);
            outage.remember(&Subject::of(&other, None).unwrap(), &held, Instant::now(), true);
        }
        let mut entries = outage.store.lock();
        assert!(entries.count::<Last>() < 100, "others were dropped");
        assert!(entries.peek::<Forms>(&web.key_of_forms().unwrap()).is_some());
    }
}
