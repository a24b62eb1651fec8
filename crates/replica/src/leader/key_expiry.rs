//! Deletes keys whose TTL has passed.
//!
//! Every server times a key from when it applied the write, so a new leader continues where the old one stopped. After a
//! restart, the ticks in the state tell how much of a TTL has certainly passed (`state::kv::expiry`).
//!
//! Invariants: no key expires before its TTL, counted from its last write. No wall clock is involved.

use std::collections::{BTreeMap, BTreeSet};

use state::kv::Key;
use state::kv::expiry::{Expired, ExpiryRequest, TICK_NS};
use state::{Command, Index, State};

use super::TaskContext;
use crate::Moment;

/// Added to each TTL. A turn reads the clock first, and takes some time until it answers the writer.
const GRACE_NS: i64 = 50_000_000;
/// One entry deletes this many keys, and the next one follows after a pause. So writes hardly wait behind them.
const BATCH_KEYS: usize = 32;
const PAUSE_NS: i64 = 1_000_000;
/// If keys are this late, they are being written faster than those batches delete them.
const LATE_NS: i64 = 10 * 1_000_000_000;
const LATE_BATCH_KEYS: usize = 2048;
const BATCH_BYTES: usize = 256 << 10;

/// The timers of all keys that have a TTL.
#[derive(Debug, Default)]
pub(super) struct KeyExpiry {
    /// When each key expires, and the write that it was timed from.
    by_key: BTreeMap<Key, (Moment, Index)>,
    by_time: BTreeSet<(Moment, Key)>,
    /// The last tick was not later than this.
    ticked: Moment,
}

impl KeyExpiry {
    /// No timers, for a state that has just been loaded.
    pub(super) fn new(now: Moment) -> Self {
        KeyExpiry { ticked: now, ..KeyExpiry::default() }
    }

    /// Starts the timers that are missing, and shortens those that the state's ticks prove too long.
    pub(super) fn follow(&mut self, state: &State, now: Moment) {
        for (renewal, left_ns) in state.expiring_keys() {
            if self.by_key.get(&renewal.key).is_none_or(|(at, _)| *at > end(left_ns, now)) {
                self.start(&renewal.key, renewal.index, left_ns, now);
            }
        }
    }

    /// Returns when the task has to run for this key.
    pub(super) fn start(&mut self, key: &Key, renewed: Index, ttl_ns: i64, now: Moment) -> Moment {
        self.stop(key);
        let at = end(ttl_ns, now);
        self.by_key.insert(key.clone(), (at, renewed));
        self.by_time.insert((at, key.clone()));
        self.next_tick(now).map_or(at, |tick| tick.min(at))
    }

    pub(super) fn stop(&mut self, key: &Key) {
        if let Some((key, (at, _))) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(at, key));
        }
    }

    pub(super) fn ticked(&mut self, now: Moment) {
        self.ticked = now;
    }

    /// Ticks only help keys that outlast the next one.
    fn next_tick(&self, now: Moment) -> Option<Moment> {
        let is_needed = self.by_time.last().is_some_and(|(at, _)| *at > now.after_ns(TICK_NS));
        is_needed.then(|| self.ticked.after_ns(TICK_NS + GRACE_NS))
    }

    /// The command that is due, and the pause until the next one. Timers stop when their keys are deleted.
    pub(super) fn due(&mut self, look: &TaskContext<'_>) -> (Option<Command>, i64) {
        let (now, first) = (look.now, self.by_time.first().map(|(at, _)| *at));
        let is_late = first.is_some_and(|first| now.since_ns(first) > LATE_NS);
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for (at, key) in self.by_time.iter().take(if is_late { LATE_BATCH_KEYS } else { BATCH_KEYS }) {
            if *at > now || bytes > BATCH_BYTES {
                break;
            }
            bytes += key.len();
            keys.push(Expired { key: key.clone(), renewed: self.by_key[key].1 });
        }
        let next_tick = self.next_tick(now);
        let ticks = next_tick.is_some_and(|at| at <= now);
        if ticks {
            self.ticked = now;
        } else if keys.is_empty() {
            return (None, first.into_iter().chain(next_tick).min().map_or(i64::MAX, |next| next.since_ns(now)));
        }
        (Some(Command::KeyExpiry(ExpiryRequest { keys, ticks, time: look.wall })), PAUSE_NS)
    }
}

fn end(ttl_ns: i64, now: Moment) -> Moment {
    now.after_ns(ttl_ns.saturating_add(GRACE_NS))
}
