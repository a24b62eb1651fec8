//! The agents that run external checks, and which of them gets a check.
//!
//! Invariants: an agent gets only checks that its token may change. If one comes or goes, only its own share moves.
//! Agents that cannot run a check do not keep out one that can: it becomes a guest, and gets what the others cannot run.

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

/// Further agents can only be guests. Each agent calls the leader several times a second.
const REGULARS_MAX: usize = 32;
const GUESTS_MAX: usize = 96;
/// After this time, a guest leaves unless a check needs it.
const VISIT: Duration = Duration::from_secs(30);
/// An agent that has not called for this long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Checker {
    may: Arc<dyn Authorizer>,
    last_call: Instant,
    /// Set for a guest.
    visit_until: Option<Instant>,
    /// The jobs that it has not fetched yet.
    pub queue: VecDeque<u64>,
}

pub(super) enum Condition {
    None,
    /// It may run a check that lacks an agent.
    Wanted,
    /// It has had the last result of a check, or a check has too few other agents.
    StillNeeded,
    FreePlace,
}

#[derive(Default)]
pub(super) struct Checkers(BTreeMap<String, Checker>);

impl Checkers {
    /// What an agent needs in order to take part.
    pub(super) fn condition(&self, name: &str, now: Instant) -> Condition {
        match self.0.get(name) {
            _ if self.regulars().count() < REGULARS_MAX => Condition::None,
            Some(known) if known.visit_until.is_some_and(|until| until <= now) => Condition::StillNeeded,
            Some(_) => Condition::None,
            None if self.0.len() < REGULARS_MAX + GUESTS_MAX => Condition::Wanted,
            None => Condition::FreePlace,
        }
    }

    /// Notes the call of an agent that meets its condition.
    pub(super) fn admit(&mut self, name: &str, may: &Arc<dyn Authorizer>, now: Instant) {
        let known = self.0.remove(name);
        let visit = known.as_ref().and_then(|known| known.visit_until).filter(|until| now < *until);
        let visit_until = (self.regulars().count() >= REGULARS_MAX).then(|| visit.unwrap_or(now + VISIT));

        let queue = known.map(|known| known.queue).unwrap_or_default();
        self.0.insert(name.to_owned(), Checker { may: Arc::clone(may), last_call: now, visit_until, queue });
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<String> {
        self.0.remove_entry(name).map(|(name, _)| name)
    }

    fn regulars(&self) -> impl Iterator<Item = &Checker> {
        self.0.values().filter(|checker| checker.visit_until.is_none())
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

    /// The agents that may run a check, in an order that is its own (rendezvous hashing). Guests come last.
    pub(super) fn ranking(&self, key: &Key, check: &HealthCheck, state: &State) -> Vec<String> {
        let mut names: Vec<String> = self.permitted(check, state).cloned().collect();
        names.sort_by_cached_key(|name| (self.0[name].visit_until.is_some(), hash(&(key, name))));
        names
    }

    pub(super) fn permitted<'a>(
        &'a self,
        check: &'a HealthCheck,
        state: &'a State,
    ) -> impl Iterator<Item = &'a String> {
        self.0.iter().filter(move |(_, checker)| may_change(&*checker.may, check, state)).map(|(name, _)| name)
    }
}

pub(super) fn may_change(may: &dyn Authorizer, check: &HealthCheck, state: &State) -> bool {
    Permit { records: state, node: &check.node, may }.change_check(check).is_ok()
}

/// The same on all servers of one release.
pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
