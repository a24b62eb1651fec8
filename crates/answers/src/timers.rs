//! The times at which something is due. Each timer is set at most once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{Digest, Lane, ReadId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Reader(ReadId),
    SlowRead(ReadId),
    Lane(Lane),
    Refresh(Digest),
    Unread(Digest),
    Review,
    Start,
    Probe,
    Save,
    SaveChanges,
}

#[derive(Default)]
pub(crate) struct Timers {
    by_name: BTreeMap<Timer, Duration>,
    by_time: BTreeSet<(Duration, Timer)>,
}

impl Timers {
    /// A timer that is due earlier stays as it is.
    pub(crate) fn set(&mut self, timer: Timer, due: Duration) {
        if self.by_name.get(&timer).is_none_or(|known| due < *known) {
            self.clear(timer);
            self.by_name.insert(timer, due);
            self.by_time.insert((due, timer));
        }
    }

    pub(crate) fn clear(&mut self, timer: Timer) {
        if let Some(due) = self.by_name.remove(&timer) {
            self.by_time.remove(&(due, timer));
        }
    }

    pub(crate) fn next(&self) -> Option<Duration> {
        self.by_time.first().map(|(due, _)| *due)
    }

    pub(crate) fn pop_due(&mut self, now: Duration) -> Option<Timer> {
        let (_, timer) = *self.by_time.first().filter(|(due, _)| *due <= now)?;
        self.clear(timer);
        Some(timer)
    }
}
