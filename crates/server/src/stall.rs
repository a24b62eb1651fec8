//! Notices when the runtime that serves requests no longer runs its tasks.
//!
//! Raft has threads of its own. So a leader would keep sending heartbeats, while no request of the whole cluster is
//! answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use replica::Moment;
use tokio::runtime::Handle;

const CHECK_INTERVAL_NS: i64 = 1_000_000_000;
/// A busy runtime can be seconds behind, and an election would not help it. Checks are counted instead of seconds, so
/// that a pause of the whole process does not count.
const MISSED_CHECKS_MAX: u32 = if cfg!(test) { 3 } else { 10 };

pub(crate) struct StallDetector {
    runtime: Handle,
    /// Whether the last task that was spawned has run.
    has_run: Arc<AtomicBool>,
    missed_checks: u32,
    next_check: Moment,
}

impl StallDetector {
    pub(crate) fn new(runtime: Handle) -> Self {
        StallDetector { runtime, has_run: Arc::new(AtomicBool::new(true)), missed_checks: 0, next_check: Moment(0) }
    }

    /// Returns `true` at most once in each interval.
    pub(crate) fn finds_stall(&mut self, now: Moment) -> bool {
        if now < self.next_check {
            return false;
        }
        self.next_check = now.after_ns(CHECK_INTERVAL_NS);
        if self.has_run.swap(false, Ordering::Relaxed) {
            let has_run = Arc::clone(&self.has_run);
            self.runtime.spawn(async move { has_run.store(true, Ordering::Relaxed) });
            self.missed_checks = 0;
        } else {
            self.missed_checks += 1;
        }
        self.missed_checks >= MISSED_CHECKS_MAX
    }
}
