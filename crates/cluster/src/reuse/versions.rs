//! The responses that a client agent holds for the next read of a query.
//!
//! Invariants: a response is handed out only by its hash, which a server must have named. So this needs no knowledge
//! of tokens or of changes, and nothing in it can be out of date.

use std::sync::Arc;

use state::Index;

use crate::held::{Digest, Entry, Question, Response, Store, Stored};

/// Tokens with different permissions may get different responses. This many are held for one question.
const VERSIONS_MAX: usize = 4;

#[derive(Default)]
struct Versions {
    /// The newest first.
    responses: Vec<Stored>,
    /// The index that a server has last reported for all of them.
    index: Index,
}

impl Entry for Versions {}

pub(super) fn digests(store: &Store, question: &Question) -> Vec<Digest> {
    let mut entries = store.lock();
    let responses = entries.peek::<Versions>(&question.key).into_iter().flat_map(|versions| &versions.responses);
    responses.map(|response| response.digest).collect()
}

pub(super) fn newest(store: &Store, question: &Question) -> Option<Arc<Response>> {
    Some(Arc::clone(store.lock().peek::<Versions>(&question.key)?.responses.first()?))
}

pub(super) fn is_large(store: &Store, question: &Question) -> bool {
    newest(store, question).is_some_and(|response| response.chunks().is_some())
}

/// The response that a server has named.
pub(super) fn get(store: &Store, question: &Question, digest: &Digest, index: Index) -> Option<Arc<Response>> {
    let mut entries = store.lock();
    let versions = entries.get::<Versions>(&question.key)?;
    let response = Arc::clone(versions.responses.iter().find(|response| response.digest == *digest)?);
    versions.index = index;
    Some(response)
}

/// Adds a response. If the index has changed, the older ones will hardly be named again, and are dropped.
pub(super) fn put(store: &Store, question: &Question, response: &Arc<Response>, index: Index) {
    let mut entries = store.lock();
    let older = entries.remove::<Versions>(&question.key).filter(|older| older.index == index).unwrap_or_default();
    let Some(newest) = entries.store(question.key.class, response) else { return };
    let responses = [newest].into_iter().chain(older.responses).take(VERSIONS_MAX).collect();
    entries.insert(&question.key, Versions { responses, index });
    metrics::gauge!("curule.client.held_responses").set(entries.count::<Versions>() as f64);
}

#[cfg(test)]
mod tests {
    use state::kv::{KeyQuery, KvGet};

    use super::*;
    use crate::held::chunks::Chunked;

    #[test]
    fn a_few_responses_are_held_for_one_index() {
        let (store, question) = (Store::default(), Question::of(&KvGet(KeyQuery::default())).unwrap());
        let held = |(byte, index)| {
            put(
                &store,
                &question,
                &store.response(question.key.class, Chunked::split(&vec![byte].into())),
                Index(index),
            );
            digests(&store, &question).len()
        };
        assert_eq!([(1, 5), (2, 5), (3, 5), (4, 5), (5, 5), (6, 9)].map(held), [1, 2, 3, 4, 4, 1]);
    }
}
