//! Notices two live agents with one name or one node ID, as after a machine was cloned. Gossip keeps the second one out.
//!
//! Invariants: an agent that has only moved or was renamed is no double. Its conflict ends when its old entry fails.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::io::Now;

/// A shorter conflict may come from a move.
const LASTING: Duration = Duration::from_secs(75);
/// A member hears of a double only when it exchanges its list with one that knows it.
const MEMORY: Duration = Duration::from_secs(180);
const CONFLICTS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Doubles {
    now: Now,
    /// By the name of the member that is refused.
    conflicts: BTreeMap<String, Conflict>,
}

struct Conflict {
    description: String,
    first: Now,
    last: Now,
}

impl Doubles {
    pub(super) fn tick(&mut self, now: Now) {
        self.now = now;
        self.conflicts.retain(|_, conflict| now < conflict.last + MEMORY);
    }

    pub(super) fn note(&mut self, name: &str, description: String) {
        if self.conflicts.len() < CONFLICTS_MAX || self.conflicts.contains_key(name) {
            let first = self.conflicts.get(name).map_or(self.now, |known| known.first);
            self.conflicts.insert(name.to_owned(), Conflict { description, first, last: self.now });
        }
    }

    /// The member has failed or joined, so it may have moved.
    pub(super) fn forget(&mut self, name: &str) {
        self.conflicts.remove(name);
    }

    pub(super) fn lasting(&self) -> Vec<String> {
        let lasting = self.conflicts.values().filter(|conflict| conflict.last >= conflict.first + LASTING);
        lasting.map(|conflict| conflict.description.clone()).collect()
    }
}
