//! The fraction of time that the raft thread spends on some work.

use std::time::{Duration, Instant};

use metrics::Histogram;

/// The shortest period that one sample covers.
const PERIOD: Duration = Duration::from_secs(1);

pub(crate) struct Saturation {
    samples: Histogram,
    since: Instant,
    busy: Duration,
}

impl Saturation {
    pub(crate) fn new(name: &'static str) -> Self {
        Saturation { samples: metrics::histogram!(name), since: Instant::now(), busy: Duration::ZERO }
    }

    /// Adds work that has just ended, and records a sample from 0 to 1 if the period is over.
    pub(crate) fn add(&mut self, busy: Duration) {
        self.busy += busy;
        let period = self.since.elapsed();
        if period >= PERIOD {
            self.samples.record(std::mem::take(&mut self.busy).div_duration_f64(period).min(1.0));
            self.since += period;
        }
    }
}
