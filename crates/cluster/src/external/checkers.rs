//! The agents that run external checks, and which of them gets a check.
//!
//! Invariants: an agent gets only checks that its token may change. If one comes or goes, only its own share moves.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use state::State;
use state::catalog::Permit;
use state::health::HealthCheck;
use tokio::time::Instant;

use super::board::Key;

/// Further agents wait until one of these is gone. Each calls the leader several times a second.
const CHECKERS_MAX: usize = 32;
/// An agent that has not called for this long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Checker {
    may: Arc<dyn Authorizer>,
    last_call: Instant,
    /// The jobs that it has not fetched yet.
    pub queue: VecDeque<u64>,
}

#[derive(Default)]
pub(super) struct Checkers(BTreeMap<String, Checker>);

impl Checkers {
    /// Notes a call. Returns `false` if there are enough others.
    pub(super) fn admit(&mut self, name: &str, may: &Arc<dyn Authorizer>, now: Instant) -> bool {
        if self.0.len() >= CHECKERS_MAX && !self.0.contains_key(name) {
            return false;
        }
        let queue = self.0.remove(name).map(|known| known.queue).unwrap_or_default();
        self.0.insert(name.to_owned(), Checker { may: Arc::clone(may), last_call: now, queue });
        true
    }

    /// Returns the names of those that are gone.
    pub(super) fn remove_silent(&mut self, now: Instant) -> Vec<String> {
        self.0.extract_if(.., |_, checker| now >= checker.last_call + SILENCE_MAX).map(|(name, _)| name).collect()
    }

    pub(super) fn get(&mut self, name: &str) -> Option<&mut Checker> {
        self.0.get_mut(name)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn may_run(&self, check: &HealthCheck, state: &State) -> bool {
        self.permitted(check, state).next().is_some()
    }

    /// The agents that may run a check, in an order that is its own (rendezvous hashing).
    pub(super) fn ranking(&self, key: &Key, check: &HealthCheck, state: &State) -> Vec<String> {
        let mut names: Vec<String> = self.permitted(check, state).cloned().collect();
        names.sort_by_cached_key(|name| hash(&(key, name)));
        names
    }

    fn permitted<'a>(&'a self, check: &'a HealthCheck, state: &'a State) -> impl Iterator<Item = &'a String> {
        let may_change = |may| Permit { records: state, node: &check.node, may }.change_check(check).is_ok();
        self.0.iter().filter(move |(_, checker)| may_change(&*checker.may)).map(|(name, _)| name)
    }
}

/// The same on all servers of one release.
pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
