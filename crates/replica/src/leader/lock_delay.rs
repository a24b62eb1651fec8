//! Lock-delays: keys that cannot be locked yet, because the session of their last holder ended a moment ago.
//!
//! Every server counts the delays from when it applied the end of the session, so that they survive a change of
//! leadership.

use std::collections::BTreeMap;

use state::State;
use state::kv::Key;

use crate::Moment;

/// The longest lock-delay, even if a session from a restored archive has a longer one.
const DELAY_MAX_NS: i64 = 60 * 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct LockDelays(BTreeMap<Key, Moment>);

impl LockDelays {
    /// Restarts all delays, because a snapshot does not record how much of each has elapsed. A delay may end late but
    /// never early.
    pub(super) fn restart(&mut self, state: &State, now: Moment) {
        self.0 = state.lock_delays().map(|delay| (delay.key.clone(), end(delay.delay_ns, now))).collect();
    }

    pub(super) fn begin(&mut self, key: &Key, delay_ns: i64, now: Moment) {
        self.0.retain(|_, until| *until > now);
        self.0.insert(key.clone(), end(delay_ns, now));
    }

    /// Clears the delay of a key that was locked again. This is how a server replaying the log learns that it has
    /// ended.
    pub(super) fn locked(&mut self, key: &Key) {
        self.0.remove(key);
    }

    pub(super) fn holds(&self, key: &[u8], now: Moment) -> bool {
        self.0.get(key).is_some_and(|until| *until > now)
    }
}

fn end(delay_ns: i64, now: Moment) -> Moment {
    now.after_ns(delay_ns.min(DELAY_MAX_NS))
}

#[cfg(test)]
mod tests {
    use super::LockDelays;
    use crate::leader::tests::{SECOND, at};

    #[test]
    fn locks_are_refused_for_the_delay_and_no_longer() {
        let mut delays = LockDelays::default();
        delays.begin(&"a".into(), 15 * SECOND, at(0));
        assert!(delays.holds(b"a", at(14)));
        assert!(!delays.holds(b"a", at(15)));
        assert!(!delays.holds(b"b", at(1)));
        delays.begin(&"b".into(), 3600 * SECOND, at(0));
        assert!(!delays.holds(b"b", at(60)), "no delay is longer than a minute");
        delays.begin(&"c".into(), 15 * SECOND, at(100));
        delays.locked(&"c".into());
        assert!(!delays.holds(b"c", at(101)));
    }
}
