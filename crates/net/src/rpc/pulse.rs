//! Tracks whether the other side of a session is alive: whether it sends anything, and for how long it has read
//! nothing.
//!
//! Invariants: time comes from the clock of the runtime, which tests can move.
//! Not here: pings. The multiplexing library sends them when it is polled and ten seconds have passed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Nothing is waiting to be written.
const NOT_STUCK: u64 = u64::MAX;

pub(super) struct Pulse {
    born: Instant,
    /// Milliseconds from `born` to when data last arrived; zero if none has.
    heard_ms: AtomicU64,
    /// Milliseconds from `born` to when a write had to wait.
    stuck_ms: AtomicU64,
}

impl Pulse {
    pub(super) fn new() -> Pulse {
        Pulse { born: Instant::now(), heard_ms: AtomicU64::new(0), stuck_ms: AtomicU64::new(NOT_STUCK) }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.born.elapsed().as_millis()).unwrap_or(NOT_STUCK - 1)
    }

    pub(super) fn heard(&self) {
        self.heard_ms.store(self.now_ms().max(1), Ordering::Relaxed);
    }

    /// Records a write, and whether the connection took any of it.
    pub(super) fn wrote(&self, taken: bool) {
        if taken {
            self.stuck_ms.store(NOT_STUCK, Ordering::Relaxed);
        } else if self.stuck_ms.load(Ordering::Relaxed) == NOT_STUCK {
            self.stuck_ms.store(self.now_ms(), Ordering::Relaxed);
        }
    }

    pub(super) fn heard_at(&self) -> Option<Instant> {
        let heard_ms = self.heard_ms.load(Ordering::Relaxed);
        (heard_ms > 0).then(|| self.born + Duration::from_millis(heard_ms))
    }

    /// How long no data has arrived.
    pub(super) fn silence(&self) -> Duration {
        Duration::from_millis(self.now_ms().saturating_sub(self.heard_ms.load(Ordering::Relaxed)))
    }

    /// How long writes have been blocked.
    pub(super) fn stuck(&self) -> Duration {
        match self.stuck_ms.load(Ordering::Relaxed) {
            NOT_STUCK => Duration::ZERO,
            since => Duration::from_millis(self.now_ms().saturating_sub(since)),
        }
    }
}
