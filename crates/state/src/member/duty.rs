//! What the leader does by itself: it finishes rotations, replaces deleted tokens, forgets the hosts of groups, and replaces an old root.
//!
//! Invariants: all waiting uses the monotonic clock, and starts again with each leader.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Authority, Member};
use crate::State;
use crate::acl::AclVersion;

/// A step of a rotation waits this long for members that gossip, but do not fetch the keys. They then drop out of gossip.
const STEP_PATIENCE: Duration = Duration::from_secs(600);
/// How many members get new tokens in one log entry.
const REISSUED_MAX: usize = 256;
const ROOT_AGE_MAX: u64 = 5 * 365 * 24 * 3600;
/// The wall clock must say for this long that the root is old.
const ROOT_PATIENCE: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Duty {
    Advance {
        generation: u64,
    },
    Forget {
        key: String,
    },
    /// For the members with these keys.
    Reissue {
        keys: Vec<String>,
    },
    Rotate,
}

/// One leader's memory. Times are its uptime.
#[derive(Default)]
pub struct Duties {
    generation: u64,
    generation_since: Duration,
    /// When all members last had their tokens.
    complete_at: Option<AclVersion>,
    root_old_since: Option<Duration>,
    off_since: BTreeMap<String, Duration>,
}

impl State {
    /// The running members that have not confirmed the current keys.
    pub fn members_behind(&self) -> impl Iterator<Item = &Member> {
        let generation = self.authority().map_or(0, |authority| authority.generation);
        self.members().filter(move |member| member.generation != generation && self.is_running(member))
    }
}

impl Duties {
    pub fn next(&mut self, state: &State, uptime: Duration, now: i64) -> Option<Duty> {
        let authority = state.authority()?;
        let advance = self.advance(state, authority, uptime);
        let forget = self.forget(state, uptime);
        let rotate = self.rotate(authority, uptime, now);

        self.reissue(state).or(advance).or(forget).or(rotate)
    }

    fn reissue(&mut self, state: &State) -> Option<Duty> {
        if self.complete_at.as_ref().is_some_and(|version| version.are_of(state)) {
            return None;
        }

        let keys: Vec<_> = state.members_lacking_tokens().take(REISSUED_MAX).map(|member| member.key.clone()).collect();
        self.complete_at = keys.is_empty().then(|| state.acl_version());
        (!keys.is_empty()).then_some(Duty::Reissue { keys })
    }

    fn advance(&mut self, state: &State, authority: &Authority, uptime: Duration) -> Option<Duty> {
        let generation = authority.generation;
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.generation_since = uptime;
        }

        let is_ready = || state.members_behind().next().is_none() || uptime >= self.generation_since + STEP_PATIENCE;
        (authority.gossip.is_rotating() && is_ready()).then_some(Duty::Advance { generation })
    }

    fn forget(&mut self, state: &State, uptime: Duration) -> Option<Duty> {
        let before = std::mem::take(&mut self.off_since);
        let mut duty = None;

        for member in state.members().filter(|member| member.forget_after > 0 && !state.is_running(member)) {
            let since = before.get(&member.key).copied().unwrap_or(uptime);
            self.off_since.insert(member.key.clone(), since);

            if uptime.saturating_sub(since).as_secs() >= member.forget_after.unsigned_abs() {
                duty.get_or_insert_with(|| Duty::Forget { key: member.key.clone() });
            }
        }
        duty
    }

    fn rotate(&mut self, authority: &Authority, uptime: Duration, now: i64) -> Option<Duty> {
        // A root from the future would otherwise last much longer.
        let is_old = now.abs_diff(authority.root_created) >= ROOT_AGE_MAX;
        self.root_old_since = is_old.then(|| self.root_old_since.unwrap_or(uptime));

        self.root_old_since.filter(|since| uptime >= *since + ROOT_PATIENCE).map(|_| Duty::Rotate)
    }
}
