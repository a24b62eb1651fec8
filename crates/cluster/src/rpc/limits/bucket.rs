//! A token bucket.

use std::time::{Duration, Instant};

/// A sustained rate, and how many requests may come at once.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rate {
    pub per_second: f64,
    pub burst: f64,
}

/// Starts full. The rate is an argument, so a reload changes it without refilling the bucket.
#[derive(Debug, Default)]
pub struct Bucket {
    /// Tokens that were taken and not yet replaced.
    missing: f64,
    updated: Option<Instant>,
}

impl Bucket {
    /// Takes a token, or returns the time until there is one.
    pub fn take(&mut self, rate: Rate, now: Instant) -> Result<(), Duration> {
        let elapsed = self.updated.replace(now).map(|updated| now - updated).unwrap_or_default();
        self.missing = (self.missing.min(rate.burst) - elapsed.as_secs_f64() * rate.per_second).max(0.0);
        let shortfall = self.missing + 1.0 - rate.burst;
        if shortfall > 0.0 {
            return Err(Duration::try_from_secs_f64(shortfall / rate.per_second).unwrap_or(Duration::MAX));
        }
        self.missing += 1.0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Bucket, Rate};

    #[test]
    fn a_bucket_refills_at_its_rate_up_to_its_burst() {
        let (mut bucket, start) = (Bucket::default(), Instant::now());
        for (at_ms, per_second, burst, granted, wait) in [
            (0, 2.0, 5.0, 5, Duration::from_millis(500)),
            (250, 2.0, 5.0, 0, Duration::from_millis(250)),
            (1000, 2.0, 5.0, 2, Duration::from_millis(500)),
            (60_000, 2.0, 5.0, 5, Duration::from_millis(500)),
            (61_000, 1.0, 1.0, 1, Duration::from_secs(1)),
            (99_000, 0.0, 0.0, 0, Duration::MAX),
        ] {
            let mut take = || bucket.take(Rate { per_second, burst }, start + Duration::from_millis(at_ms));
            assert_eq!((0..100).filter(|_| take().is_ok()).count(), granted, "at {at_ms} ms");
            assert_eq!(take(), Err(wait), "at {at_ms} ms");
        }
    }
}
