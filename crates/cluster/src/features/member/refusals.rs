//! The joins that the leader has refused lately, for `doctor`.
//!
//! Invariants: only a host that has shown an invitation's secret gets its name in. A new leader starts with nothing: hosts
//! that still want to join ask again.

use std::collections::VecDeque;
use std::time::Duration;

use doctor::facts::RefusedJoin;
use tokio::time::Instant;

/// An agent asks again within 30 s, so this is for a `cluster join` that nobody repeats.
const KEPT_FOR: Duration = Duration::from_secs(600);
const KEPT_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Refusals(VecDeque<(RefusedJoin, Instant)>);

impl Refusals {
    /// Returns whether this is news.
    pub(super) fn note(&mut self, refused: RefusedJoin, now: Instant) -> bool {
        let is_known = self.recent(now).any(|known| *known == refused);
        self.0.retain(|(known, _)| (&known.node, &known.invitation) != (&refused.node, &refused.invitation));

        if self.0.len() >= KEPT_MAX {
            self.0.pop_front();
        }
        self.0.push_back((refused, now));
        !is_known
    }

    pub(super) fn forget(&mut self, is_settled: impl Fn(&RefusedJoin) -> bool) {
        self.0.retain(|(refused, _)| !is_settled(refused));
    }

    /// The newest first.
    pub(super) fn recent(&self, now: Instant) -> impl Iterator<Item = &RefusedJoin> {
        self.0.iter().rev().filter(move |(_, at)| now < *at + KEPT_FOR).map(|(refused, _)| refused)
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, KEPT_FOR, KEPT_MAX, Refusals, RefusedJoin};

    #[test]
    fn refusals_are_limited_in_number_and_in_time() {
        let refused = |number: usize| RefusedJoin { node: format!("web-{number}"), ..RefusedJoin::default() };
        let mut refusals = Refusals::default();
        let start = Instant::now();

        assert_eq!([0, 0, 1].map(|number| refusals.note(refused(number), start)), [true, false, true]);
        for number in 0..2 * KEPT_MAX {
            refusals.note(refused(number), start);
        }
        assert_eq!(refusals.recent(start).count(), KEPT_MAX);
        assert_eq!(refusals.recent(start + KEPT_FOR).count(), 0);
    }
}
