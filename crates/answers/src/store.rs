//! The entries and their memory. In each class, those that were used least recently go first.
//!
//! Tokens that come and go leave old versions of a changing response behind. Once those fill a third of a class, their
//! entries go before all others.
//!
//! Invariants: a response counts once, however many entries have it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;

use crate::busy::Demand;
use crate::kept::Kept;
use crate::outage::{Form, Shown, View};
use crate::{Digest, Question, Response, Serial, response};

/// The memory of an entry of each class, besides its responses.
const ENTRY_BYTES: [usize; 2] = [1536, 768];
/// The other responses to a query are old versions. While a change spreads, its watchers hold two.
const CURRENT_VERSIONS: usize = 2;

/// Reads of one class do not displace the entries of the other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Class {
    /// Discovery and `?cached`. These entries must be there when the servers are not.
    Lasting,
    /// Keys, checks and unknown names. These entries only save work.
    #[default]
    Bulk,
}

/// Only [`Store::change`] may set `class`, `kept`, `view`, `form` and `question`.
#[derive(Default)]
pub(crate) struct Entry {
    pub class: Class,
    pub kept: Option<Kept>,
    pub view: Option<Box<View>>,
    pub form: Option<Box<Form>>,
    /// A lasting entry has it for the review of its token, once it was asked in this process.
    pub question: Option<Arc<Question>>,
    pub token: Digest,
    /// The replies to earlier calls are not for this entry. The one before it may have been refused.
    pub born: Serial,
    pub shown: Option<Shown>,
    pub demand: Demand,
    /// When servers without a leader were last asked for it.
    pub asked_at: Duration,
    /// When its first answer has arrived, and the last one that was different. Both are zero for a loaded answer.
    pub first_at: Duration,
    pub changed_at: Duration,
}

impl Entry {
    /// The time between the first and the last answer.
    pub(crate) fn time_in_use(&self) -> Duration {
        let last_at = self.kept.as_ref().map(|kept| kept.received).unwrap_or_default();
        last_at.saturating_sub(self.first_at)
    }

    fn charge(&self) -> Charge {
        let kept = self.kept.as_ref().map(|kept| &kept.found.response);
        let corrected = self.view.as_ref().map(|view| &view.response);
        let last_resort = self.view.as_ref().and_then(|view| view.last_resort.as_ref());

        Charge {
            class: self.class,
            responses: [kept, corrected, last_resort].map(Option::<&Arc<Response>>::cloned),
            question_bytes: self.question.as_ref().map_or(0, |question| question.bytes),
        }
    }
}

struct Charge {
    class: Class,
    responses: [Option<Arc<Response>>; 3],
    question_bytes: usize,
}

struct Holding {
    response: Arc<Response>,
    /// How many entries of each class have it.
    users: [usize; 2],
    rendered_bytes: usize,
}

impl Holding {
    /// At most a third of the limit counts, so that one response does not displace all others.
    fn cost(&self, bytes_max: [usize; 2]) -> Option<(usize, usize)> {
        let class = self.users.iter().position(|users| *users > 0)?;
        Some((class, (self.response.body.bytes.len() + self.rendered_bytes).min(bytes_max[class] / 3)))
    }
}

/// The memory of these responses in each class.
fn cost_of(holdings: &[Holding], bytes_max: [usize; 2]) -> [usize; 2] {
    let mut sum = [0; 2];
    for (class, bytes) in holdings.iter().filter_map(|holding| holding.cost(bytes_max)) {
        sum[class] += bytes;
    }
    sum
}

fn current(all: &[Holding]) -> &[Holding] {
    &all[all.len().saturating_sub(CURRENT_VERSIONS)..]
}

pub(crate) struct Store {
    lists: [LruCache<Digest, Entry>; 2],
    /// The responses to each query, the newest last.
    held: BTreeMap<Digest, Vec<Holding>>,
    /// The family and the key of each entry with a form.
    families: BTreeSet<(Digest, Digest)>,
    too_large: Vec<Digest>,
    question_bytes: [usize; 2],
    response_bytes: [usize; 2],
    /// The part of it that is not in old versions.
    current_bytes: [usize; 2],
    bytes_max: [usize; 2],
}

impl Store {
    pub(crate) fn new(bytes_max: [usize; 2]) -> Self {
        Store {
            lists: bytes_max.map(|_| LruCache::unbounded()),
            held: BTreeMap::new(),
            families: BTreeSet::new(),
            too_large: Vec::new(),
            question_bytes: [0; 2],
            response_bytes: [0; 2],
            current_bytes: [0; 2],
            bytes_max,
        }
    }

    /// Counts as a use.
    pub(crate) fn get(&mut self, key: &Digest) -> Option<&mut Entry> {
        self.lists.iter_mut().find_map(|list| list.get_mut(key))
    }

    pub(crate) fn peek(&self, key: &Digest) -> Option<&Entry> {
        self.lists.iter().find_map(|list| list.peek(key))
    }

    /// Adds the entry if it is missing. Calls from the serial `born` on can fill it.
    pub(crate) fn open(&mut self, key: Digest, token: Digest, born: Serial) -> &mut Entry {
        let [lasting, bulk] = &mut self.lists;
        lasting
            .get_mut(&key)
            .unwrap_or_else(|| bulk.get_or_insert_mut(key, || Entry { token, born, ..Entry::default() }))
    }

    pub(crate) fn change(&mut self, key: Digest, change: impl FnOnce(&mut Entry)) {
        let Some(mut entry) = self.lists.iter_mut().find_map(|list| list.pop(&key)) else { return };
        let before = entry.charge();
        change(&mut entry);

        let after = entry.charge();
        if after.responses.iter().flatten().any(|response| response.body.bytes.len() > response::BYTES_MAX) {
            self.too_large.push(key);
        }
        self.count(after, 1);
        self.count(before, -1);

        self.families.extend(entry.form.as_ref().map(|form| (form.family, key)));
        self.lists[entry.class as usize].put(key, entry);
    }

    pub(crate) fn remove(&mut self, key: Digest) -> Option<Entry> {
        let entry = self.lists.iter_mut().find_map(|list| list.pop(&key))?;
        self.count(entry.charge(), -1);
        if let Some(form) = &entry.form {
            self.families.remove(&(form.family, key));
        }
        Some(entry)
    }

    /// The most recently used comes first.
    pub(crate) fn of_class(&self, class: Class) -> impl ExactSizeIterator<Item = (&Digest, &Entry)> {
        self.lists[class as usize].iter()
    }

    pub(crate) fn family(&self, family: Digest) -> impl Iterator<Item = (&Form, &Kept)> {
        let entries =
            self.families.range((family, [0; _])..=(family, [u8::MAX; _])).filter_map(|(_, key)| self.peek(key));
        entries.filter_map(|entry| entry.form.as_deref().zip(entry.kept.as_ref()))
    }

    /// The responses that any token has for this query, the newest first.
    pub(crate) fn responses(&self, query: &Digest) -> impl Iterator<Item = &Arc<Response>> {
        self.held.get(query).into_iter().flatten().rev().map(|holding| &holding.response)
    }

    pub(crate) fn response(&self, query: &Digest, digest: &Digest) -> Option<Arc<Response>> {
        self.responses(query).find(|response| response.body.digest == *digest).cloned()
    }

    pub(crate) fn queries(&self) -> usize {
        self.held.len()
    }

    pub(crate) fn set_rendered(&mut self, response: &Arc<Response>, bytes: usize) {
        self.recharge(response, |holding| holding.rendered_bytes = bytes);
    }

    pub(crate) fn bytes(&self) -> [usize; 2] {
        let entry_bytes = |class: usize| self.lists[class].len() * ENTRY_BYTES[class] + self.question_bytes[class];
        [0, 1].map(|class| self.response_bytes[class] + entry_bytes(class))
    }

    /// The next entry that has to go.
    pub(crate) fn excess(&mut self) -> Option<Digest> {
        let full = (0..2).find(|class| self.bytes()[*class] > self.bytes_max[*class]);
        self.too_large.pop().or_else(|| self.least_useful(full?))
    }

    fn least_useful(&self, class: usize) -> Option<Digest> {
        let list = &self.lists[class];
        let old_bytes = self.response_bytes[class] - self.current_bytes[class];
        let old = (old_bytes >= self.bytes_max[class] / 3).then(|| list.iter().rfind(|(_, entry)| self.is_old(entry)));

        old.flatten().or_else(|| list.peek_lru()).map(|(key, _)| *key)
    }

    fn is_old(&self, entry: &Entry) -> bool {
        entry.kept.as_ref().map(|kept| &kept.found.response).is_some_and(|own| {
            !self.responses(&own.query).take(CURRENT_VERSIONS).any(|current| Arc::ptr_eq(current, own))
        })
    }

    fn count(&mut self, Charge { class, responses, question_bytes }: Charge, step: isize) {
        let sum = &mut self.question_bytes[class as usize];
        *sum = sum.strict_add_signed(step * question_bytes.cast_signed());

        for response in responses.iter().flatten() {
            self.recharge(response, |holding| {
                holding.users[class as usize] = holding.users[class as usize].strict_add_signed(step);
            });
        }
    }

    fn recharge(&mut self, response: &Arc<Response>, change: impl FnOnce(&mut Holding)) {
        let all = self.held.entry(response.query).or_default();
        let before = cost_of(current(all), self.bytes_max);

        let at = all.iter().rposition(|holding| Arc::ptr_eq(&holding.response, response)).unwrap_or(all.len());
        if at == all.len() {
            all.reserve_exact(1);
            all.push(Holding { response: Arc::clone(response), users: [0; 2], rendered_bytes: 0 });
        }

        if let Some((class, bytes)) = all[at].cost(self.bytes_max) {
            self.response_bytes[class] -= bytes;
        }
        change(&mut all[at]);
        match all[at].cost(self.bytes_max) {
            Some((class, bytes)) => self.response_bytes[class] += bytes,
            None => drop(all.remove(at)),
        }

        let after = cost_of(current(all), self.bytes_max);
        self.current_bytes = [0, 1].map(|class| self.current_bytes[class] + after[class] - before[class]);
        if all.is_empty() {
            self.held.remove(&response.query);
        }
    }
}
