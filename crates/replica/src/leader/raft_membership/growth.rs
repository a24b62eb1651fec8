//! The size that the cluster had before its voters last changed. New voters may be meant to replace old ones.
//!
//! Followers keep this record too, because the leader may be one of the servers that are replaced. It is not stored: a
//! server that has restarted since gives failed voters their full time.

use crate::Moment;

/// A number of voters that has lasted this long is the size of the cluster.
const SETTLING_NS: i64 = 3_600_000_000_000;
/// A smaller cluster tolerates no failure.
const SIZE_MIN: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Growth {
    voters: usize,
    /// The number of voters before the recent changes.
    before: usize,
    settles_at: Moment,
}

impl Growth {
    pub(super) fn note(&mut self, voters: usize, now: Moment) {
        if self.voters != 0 && voters != self.voters {
            if now >= self.settles_at {
                self.before = self.voters;
            }
            self.settles_at = now.after_ns(SETTLING_NS);
        }
        self.voters = voters;
    }

    /// The size that the cluster may return to. `expected` is the highest `bootstrap_expect` of its voters.
    pub(super) fn former_size(&self, expected: usize, now: Moment) -> Option<usize> {
        // The second new server has never seen the cluster without the first.
        let has_joined_midway = self.before.is_multiple_of(2) && self.before == expected.saturating_add(1);
        let size = if has_joined_midway { expected } else { self.before.max(expected) };

        (now < self.settles_at && size >= SIZE_MIN).then_some(size)
    }
}
