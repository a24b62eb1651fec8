//! Counts how Curule's answers to relayed reads compare with Consul's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::AnswerCounts;

const AT_ONCE_MAX: usize = 2;
/// No more differences or methods are named.
const LISTED_MAX: usize = 100;
const NAME_CHARACTERS_MAX: usize = 200;
pub(crate) struct Shadow {
    turns: Arc<Semaphore>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    compared: u64,
    differing: u64,
    /// How often each method has differed in each field.
    fields: BTreeMap<String, u64>,
    unknown_methods: BTreeSet<String>,
}

impl Default for Shadow {
    fn default() -> Self {
        Shadow { turns: Arc::new(Semaphore::new(AT_ONCE_MAX)), seen: Mutex::default() }
    }
}

impl Shadow {
    pub(super) fn counts(&self) -> AnswerCounts {
        let seen = self.seen.lock();
        let differences = seen.fields.iter().map(|(field, count)| format!("{field}, in {count} of them"));
        AnswerCounts { compared: seen.compared, differing: seen.differing, differences: differences.collect() }
    }

    pub(super) fn unknown_methods(&self) -> Vec<String> {
        self.seen.lock().unknown_methods.iter().cloned().collect()
    }

    /// `None` while the comparisons are busy.
    pub(crate) fn turn(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.turns).try_acquire_owned().ok()
    }

    /// Notes a method that Consul has answered and Curule lacks.
    pub(crate) fn note_unknown(&self, method: &str) {
        let mut seen = self.seen.lock();
        if seen.unknown_methods.len() < LISTED_MAX {
            seen.unknown_methods.insert(method.to_owned());
        }
    }

    pub(crate) fn count(&self, method: &str, fields: &BTreeSet<String>) {
        let mut seen = self.seen.lock();
        seen.compared += 1;
        seen.differing += u64::from(!fields.is_empty());
        for field in fields {
            let name: String = format!("{method}: {field:?}").chars().take(NAME_CHARACTERS_MAX).collect();
            if seen.fields.len() < LISTED_MAX || seen.fields.contains_key(&name) {
                *seen.fields.entry(name).or_default() += 1;
            }
        }
    }
}
