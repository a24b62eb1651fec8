//! Limits how fast the leader signs leaves (`CSRMaxPerSecond`, `CSRMaxConcurrent`).
//!
//! Invariants: a request waits for at most half a second. After that it is refused, and the agent tries again later.

use std::sync::Arc;
use std::time::Duration;

use ca::settings::Common;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::Error;

const WAIT_MAX: Duration = Duration::from_millis(500);
/// Applies whatever is configured, since each request may hold a connection to Vault.
const CONCURRENT_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Limiter {
    /// The turn of the request that was admitted last.
    last_turn: Mutex<Option<Instant>>,
    /// Replaced when the configured size changes.
    slots: Mutex<Option<(usize, Arc<Semaphore>)>>,
}

impl Limiter {
    /// Waits until a request may be signed. Hold the permit while signing.
    pub(super) async fn admit(&self, limits: &Common) -> Result<OwnedSemaphorePermit, Error> {
        let now = Instant::now();
        let mut size = CONCURRENT_MAX;
        if limits.csr_max_per_second > 0.0 {
            let wait = self.reserve(limits.csr_max_per_second, now).ok_or(Error::SigningLimited)?;
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
        } else if let Ok(configured @ 1..) = usize::try_from(limits.csr_max_concurrent) {
            size = size.min(configured);
        }
        let permit = tokio::time::timeout_at(now + WAIT_MAX, self.slots(size).acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or(Error::SigningLimited)
    }

    /// Reserves the next turn, unless it is too far away. Returns the time until then.
    fn reserve(&self, per_second: f64, now: Instant) -> Option<Duration> {
        let mut last = self.last_turn.lock();
        let turn = match *last {
            Some(last) => last.checked_add(Duration::try_from_secs_f64(per_second.recip()).ok()?)?.max(now),
            None => now,
        };
        (turn - now <= WAIT_MAX).then(|| *last.insert(turn) - now)
    }

    fn slots(&self, size: usize) -> Arc<Semaphore> {
        let mut slots = self.slots.lock();
        slots.take_if(|(current, _)| *current != size);
        Arc::clone(&slots.get_or_insert_with(|| (size, Arc::new(Semaphore::new(size)))).1)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Limiter};

    #[test]
    fn a_burst_is_spaced_out_and_refusals_cost_no_turn() {
        let (limiter, now) = (Limiter::default(), Instant::now());
        let waits: Vec<_> = (0..100).filter_map(|_| limiter.reserve(4.0, now)).map(|wait| wait.as_millis()).collect();
        assert_eq!(waits, [0, 250, 500]);
        assert_eq!(limiter.reserve(f64::MIN_POSITIVE, now), None);
        assert_eq!(limiter.reserve(4.0, now + Duration::from_millis(750)), Some(Duration::ZERO));
    }
}
