//! Watchers miss no change: when a response changes, a topic that its query has read is touched, and the new index is
//! higher than the watcher's. An index goes back only when an archive is restored.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use state::kv::{self, KeyQuery, KvGet, KvList};
use state::{Found, Index, Query, ReadSet, State, Topic, Touched};

use super::Verdict;

/// A query that is repeated.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchedQuery {
    Key(String),
    Prefix(String),
}

#[derive(Debug)]
struct LastResult {
    answer: Vec<Arc<kv::Entry>>,
    index: Index,
    seen: ReadSet,
}

fn ask(question: &WatchedQuery, state: &State) -> Result<LastResult, String> {
    let mut seen = ReadSet::default();
    let found = match question {
        WatchedQuery::Key(key) => KvGet(KeyQuery { key: key.as_str().into() }).run(state, &mut seen).map(|found| {
            let answer = found.answer.into_iter().collect();
            Found::new(found.index, answer)
        }),
        WatchedQuery::Prefix(prefix) => KvList(KeyQuery { key: prefix.as_str().into() }).run(state, &mut seen),
    };
    let found = found.map_err(|error| format!("{question:?} cannot be answered: {error}"))?;
    Ok(LastResult { answer: found.answer, index: found.index, seen })
}

/// The watchers of one server, with their last responses.
#[derive(Debug, Default)]
pub struct Watches(BTreeMap<WatchedQuery, LastResult>);

impl Watches {
    /// Adds a watcher for this query, if there is none.
    pub fn begin(&mut self, question: WatchedQuery, state: &State) -> Verdict {
        if let Entry::Vacant(place) = self.0.entry(question) {
            let told = ask(place.key(), state)?;
            place.insert(told);
        }
        Ok(())
    }

    /// Checks the watchers after a server has published a state; `touched` decides which of them wake. Returns how many
    /// did.
    pub fn published(&mut self, touched: &Touched, state: &State) -> Result<u64, String> {
        let is_replaced = touched.topics().any(|topic| *topic == Topic::Everything);
        let mut woken = 0;
        for (question, told) in &mut self.0 {
            let wakes = touched.topics().any(|topic| told.seen.concerns(topic));
            let now = ask(question, state)?;
            if now.answer != told.answer && !wakes {
                return Err(format!("the watcher of {question:?} missed a change at {}", now.index));
            }
            let (before, after) = (told.index, now.index);
            if !is_replaced && (after < before || (after == before && now.answer != told.answer)) {
                return Err(format!("the watcher of {question:?} saw {after} after {before}"));
            }
            if wakes {
                woken += 1;
                *told = now;
            }
        }
        Ok(woken)
    }
}
