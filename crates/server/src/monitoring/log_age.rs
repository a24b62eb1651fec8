//! Estimates the age of the oldest log entry. Entries carry no time, so the end of the log is sampled instead.
//!
//! Invariants: the estimate is never too high. Entries from before a restart count from the restart.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// At this number, every second sample is dropped.
const SAMPLES_MAX: usize = 1024;

/// Log indexes, each with a time at which it existed; the oldest first.
#[derive(Default)]
pub(super) struct LogAge(VecDeque<(u64, Instant)>);

impl LogAge {
    /// Takes a sample of the log's range, and returns the age of its first entry.
    pub(super) fn sample(&mut self, first: u64, last: u64, now: Instant) -> Duration {
        if self.0.len() >= SAMPLES_MAX {
            self.0 = self.0.iter().copied().step_by(2).collect();
        }
        if self.0.back().is_none_or(|(index, _)| *index != last) {
            self.0.push_back((last, now));
        }
        self.0.retain(|(index, _)| (first..=last).contains(index));
        self.0.front().map_or(Duration::ZERO, |(_, seen)| now - *seen)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{LogAge, SAMPLES_MAX};

    #[test]
    fn the_age_grows_until_the_log_is_compacted() {
        let (mut age, start) = (LogAge::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in 0..3000 {
            assert_eq!(age.sample(1, second + 1, at(second)).as_secs(), second);
        }
        assert!(age.0.len() <= SAMPLES_MAX);
        assert_eq!(age.sample(2991, 3000, at(3000)).as_secs(), 10);
        assert_eq!(age.sample(3001, 3000, at(3010)), Duration::ZERO, "the log is empty");
    }
}
