//! Building blocks for metrics. Timers are in milliseconds, as in Consul.

use std::time::{Duration, Instant};

use metrics::{Gauge, Histogram};

/// A duration in the unit of all timers.
#[must_use]
pub fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

/// Records the time since `started`. This looks the timer up by name; hot paths keep a [`Histogram`] instead.
pub fn record_ms(name: &'static str, started: Instant) {
    metrics::histogram!(name).record(millis(started.elapsed()));
}

/// Records the time until it is dropped.
#[must_use]
pub struct Timer(Histogram, Instant);

impl Timer {
    pub fn start(histogram: Histogram) -> Self {
        Timer(histogram, Instant::now())
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.0.record(millis(self.1.elapsed()));
    }
}

/// Adds one to a gauge until it is dropped, for example for an open connection.
#[must_use]
pub struct Active(Gauge);

impl Active {
    pub fn new(gauge: Gauge) -> Self {
        gauge.increment(1);
        Active(gauge)
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
