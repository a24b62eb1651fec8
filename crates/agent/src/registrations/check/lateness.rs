//! Counts the recent runs of checks, and those that did not start on time.

use std::time::Duration;

use doctor::facts::CheckRuns;
use tokio::time::Instant;

/// The counts cover the current period and the one before.
const PERIOD: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    OnTime,
    /// The process was busy or paused.
    Late,
    WithoutFiles,
}

pub(super) struct Lateness {
    began: Instant,
    current: CheckRuns,
    before: CheckRuns,
}

impl Lateness {
    pub(super) fn new(now: Instant) -> Self {
        Lateness { began: now, current: CheckRuns::default(), before: CheckRuns::default() }
    }

    pub(super) fn note(&mut self, start: Start, now: Instant) {
        self.advance(now);
        self.current.all += 1;
        self.current.late += u64::from(start != Start::OnTime);
        self.current.without_files += u64::from(start == Start::WithoutFiles);
    }

    pub(super) fn recent(&mut self, now: Instant) -> CheckRuns {
        self.advance(now);
        CheckRuns {
            all: self.current.all + self.before.all,
            late: self.current.late + self.before.late,
            without_files: self.current.without_files + self.before.without_files,
        }
    }

    fn advance(&mut self, now: Instant) {
        if now >= self.began + 2 * PERIOD {
            *self = Lateness::new(now);
        } else if now >= self.began + PERIOD {
            self.began += PERIOD;
            self.before = std::mem::take(&mut self.current);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_run_is_forgotten_after_two_periods() {
        let began = Instant::now();
        let mut lateness = Lateness::new(began);
        lateness.note(Start::WithoutFiles, began);
        lateness.note(Start::OnTime, began + PERIOD);
        lateness.note(Start::Late, began + PERIOD);

        let counts = [1, 2, 9].map(|periods| lateness.recent(began + periods * PERIOD));
        assert_eq!(counts.map(|runs| [runs.all, runs.late, runs.without_files]), [[3, 2, 1], [2, 1, 0], [0, 0, 0]]);
    }
}
