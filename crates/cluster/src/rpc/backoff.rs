//! The pause before another attempt.

use std::time::Duration;

/// A pause that doubles with each failure, from `min` up to `max`.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    pub min: Duration,
    pub max: Duration,
}

impl Backoff {
    #[must_use]
    pub const fn millis(min: u64, max: u64) -> Self {
        Backoff { min: Duration::from_millis(min), max: Duration::from_millis(max) }
    }

    /// The pause after this many failures in a row. `dice`, from 0 to 1, shortens it by up to half, so that agents do
    /// not all retry at once.
    #[must_use]
    pub fn pause(&self, failures: u32, dice: f64) -> Duration {
        let doublings = failures.saturating_sub(1).min(u32::BITS - 1);
        self.min.saturating_mul(1 << doublings).min(self.max).mul_f64(1.0 - dice / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use super::Backoff;

    #[test]
    fn the_pause_doubles_up_to_its_limit() {
        let millis = |failures, dice| Backoff::millis(250, 1500).pause(failures, dice).as_millis();
        assert_eq!([1, 2, 3, 4, u32::MAX].map(|failures| millis(failures, 0.0)), [250, 500, 1000, 1500, 1500]);
        assert_eq!(millis(3, 1.0), 500);
    }
}
