//! The responses that a client agent holds. Those that were read least recently are dropped first.
//!
//! Invariants: their memory is bounded. A response is handed out only by its hash, which a server must have named. So
//! the store needs no knowledge of tokens or of changes, and nothing in it can be out of date.

use std::sync::Arc;

use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use state::Index;

use super::chunks::Digest;
use super::response::Response;

const BYTES_MAX: usize = 12 << 20;
/// One entry may use this much. It counts as at most a third of [`BYTES_MAX`], so it does not displace all others.
const ENTRY_BYTES_MAX: usize = 32 << 20;
/// Memory used by an entry besides its question and its responses.
const ENTRY_OVERHEAD: usize = 512;
/// Tokens with different permissions may get different responses. This many are held for one question.
const VERSIONS_MAX: usize = 4;

/// The key of a held response. `form` names how the agent renders it, such as JSON or a DNS reply.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Question {
    pub method: &'static str,
    pub args: Bytes,
    pub form: Box<str>,
}

#[derive(Debug, Default)]
struct Entry {
    /// The newest first.
    versions: Vec<Arc<Response>>,
    /// The index that a server has last reported for all versions.
    index: Index,
    /// The bytes that this entry adds to the store's total.
    bytes: usize,
}

#[derive(Debug)]
struct Entries {
    by_question: LruCache<Arc<Question>, Entry>,
    bytes: usize,
    bytes_max: usize,
}

/// Clones share the same responses.
#[derive(Debug, Clone)]
pub(super) struct Store(Arc<Mutex<Entries>>);

impl Default for Store {
    fn default() -> Self {
        Store::new(BYTES_MAX)
    }
}

impl Store {
    pub(super) fn new(bytes_max: usize) -> Self {
        Store(Arc::new(Mutex::new(Entries { by_question: LruCache::unbounded(), bytes: 0, bytes_max })))
    }

    pub(super) fn digests(&self, question: &Question) -> Vec<Digest> {
        let entries = self.0.lock();
        let versions = entries.by_question.peek(question).into_iter().flat_map(|entry| &entry.versions);
        versions.map(|response| response.digest).collect()
    }

    pub(super) fn newest(&self, question: &Question) -> Option<Arc<Response>> {
        self.0.lock().by_question.peek(question)?.versions.first().cloned()
    }

    pub(super) fn is_large(&self, question: &Question) -> bool {
        self.newest(question).is_some_and(|response| response.chunks().is_some())
    }

    /// The response that a server has named.
    pub(super) fn get(&self, question: &Question, digest: &Digest, index: Index) -> Option<Arc<Response>> {
        let mut entries = self.0.lock();
        let entry = entries.by_question.get_mut(question)?;
        let response = entry.versions.iter().find(|response| response.digest == *digest).cloned()?;
        entry.index = index;
        Some(response)
    }

    /// Adds a response. If the index has changed, the older ones will hardly be named again, and are dropped.
    pub(super) fn put(&self, question: &Arc<Question>, response: Arc<Response>, index: Index) {
        let mut entries = self.0.lock();
        let entry = entries.by_question.get_or_insert_mut(Arc::clone(question), Entry::default);
        entry.versions.truncate(if std::mem::replace(&mut entry.index, index) == index { VERSIONS_MAX - 1 } else { 0 });
        entry.versions.insert(0, response);
        entries.weigh(question);
    }

    /// Call this when the size of a response has changed.
    pub(super) fn weigh(&self, question: &Question) {
        self.0.lock().weigh(question);
    }
}

impl Entries {
    fn weigh(&mut self, question: &Question) {
        let Some(entry) = self.by_question.peek_mut(question) else { return };
        let responses: usize = entry.versions.iter().map(|response| response.bytes()).sum();
        let bytes = ENTRY_OVERHEAD + question.args.len() + question.form.len() + responses;
        self.bytes -= std::mem::replace(&mut entry.bytes, bytes.min(self.bytes_max / 3));
        if bytes > ENTRY_BYTES_MAX {
            self.by_question.pop(question);
        } else {
            self.bytes += entry.bytes;
        }
        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.by_question.pop_lru()
        {
            self.bytes -= oldest.bytes;
        }
        metrics::gauge!("curule.client.held_responses").set(self.by_question.len() as f64);
    }
}

#[cfg(test)]
mod tests {
    use server::QueryMeta;

    use super::*;
    use crate::reuse::Held;
    use crate::reuse::chunks::Chunked;

    fn question(name: impl ToString) -> Arc<Question> {
        Arc::new(Question { method: "KVS.Get", args: name.to_string().into(), form: "".into() })
    }

    fn response(byte: u8, size: usize) -> Arc<Response> {
        Arc::new(Response::new(Chunked::split(&vec![byte; size].into())))
    }

    #[test]
    fn memory_is_bounded_and_responses_in_use_stay() {
        let (store, used) = (Store::new(100_000), response(0, 10));
        store.put(&question("used"), Arc::clone(&used), Index(1));
        for at in 0..500 {
            let response = response(1, at * 20);
            store.put(&question(at), Arc::clone(&response), Index(1));
            let held = Held { response, meta: QueryMeta::default(), owner: Some((store.clone(), question(at))) };
            held.rendering().keep((), at % 7 * 3000);
            assert!(store.get(&question("used"), &used.digest, Index(1)).is_some(), "after {at} others");
            let entries = store.0.lock();
            let responses = entries.by_question.iter().flat_map(|(_, entry)| &entry.versions);
            assert!(responses.map(|response| response.bytes()).sum::<usize>() < entries.bytes);
            assert!(entries.bytes <= 100_000);
            assert_eq!(entries.bytes, entries.by_question.iter().map(|(_, entry)| entry.bytes).sum::<usize>());
        }
    }

    #[test]
    fn a_large_response_displaces_few_others_and_a_huge_one_is_not_held() {
        let store = Store::default();
        for (name, size) in [("small", 10), ("large", BYTES_MAX), ("huge", ENTRY_BYTES_MAX)] {
            let response = response(1, 10);
            store.put(&question(name), Arc::clone(&response), Index(1));
            let owner = Some((store.clone(), question(name)));
            Held { response, meta: QueryMeta::default(), owner }.rendering().keep((), size);
        }
        assert_eq!(["small", "large", "huge"].map(|name| store.digests(&question(name)).len()), [1, 1, 0]);
    }

    #[test]
    fn a_few_responses_are_held_for_one_index() {
        let (store, question) = (Store::default(), question("a"));
        let held = |(byte, index)| {
            store.put(&question, response(byte, 1), Index(index));
            store.digests(&question).len()
        };
        assert_eq!([(1, 5), (2, 5), (3, 5), (4, 5), (5, 5), (6, 9)].map(held), [1, 2, 3, 4, 4, 1]);
    }
}
