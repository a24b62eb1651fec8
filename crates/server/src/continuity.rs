//! Keeps the reads at one server in order when they move between its own state and another server's.
//!
//! Invariants: a stale read waits for the newest answer that this server has passed on, within a limit. An index of a
//! history that this server has given up is not waited for.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use state::Index;
use tokio::time::{Instant, timeout};

use crate::Server;

/// If the leader fails meanwhile, the entries do not come. Stale reads must continue then.
const WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Continuity {
    /// The index of the newest stale read that another server has answered. Zero once the state has reached it.
    passed_on: AtomicU64,
    /// When this server last gave up its history.
    departed_at: ArcSwapOption<Instant>,
}

impl Continuity {
    pub(crate) fn note_departure(&self) {
        self.passed_on.store(0, Ordering::Release);
        self.departed_at.store(Some(Arc::new(Instant::now())));
    }
}

impl Server {
    /// Call it before returning another server's answer to a stale read.
    pub fn note_passed_on(&self, index: Index) {
        self.shared.continuity.passed_on.fetch_max(index.0, Ordering::AcqRel);
    }

    /// If so, a query that began then has an index of the old history. It must not block on that index.
    #[must_use]
    pub fn has_left_history_since(&self, began: Instant) -> bool {
        self.shared.continuity.departed_at.load().as_deref().is_some_and(|at| *at >= began)
    }

    pub(crate) fn may_lack_passed_on(&self) -> bool {
        self.shared.continuity.passed_on.load(Ordering::Acquire) > 0
    }

    pub(crate) async fn await_passed_on(&self) {
        let passed_on = &self.shared.continuity.passed_on;
        let index = passed_on.load(Ordering::Acquire);

        let _ = timeout(WAIT_MAX, self.await_state(|| self.state().applied().0 >= index)).await;
        let _ = passed_on.compare_exchange(index, 0, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Returns when the condition holds. It is checked after each new state. The caller sets the time limit.
    pub async fn await_state(&self, holds: impl Fn() -> bool) {
        loop {
            let published = self.next_state();
            if holds() {
                return;
            }
            published.await;
        }
    }
}
