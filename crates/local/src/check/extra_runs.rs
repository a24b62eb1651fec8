//! When a check runs outside of its interval, because its port has closed or opened.
//!
//! Invariants: a port whose state agrees with the last result causes no run. A crash loop gets one run in each
//! [`REFILL`], and the last run that it can afford is kept for a closed port.

use std::time::Duration;

use super::Status;

const REFILL: Duration = Duration::from_secs(4);
/// This many runs may follow each other at once.
const BURST: u32 = 6;

#[derive(Debug, Default)]
pub struct ExtraRuns {
    /// `None` until the port has been seen.
    is_open: Option<bool>,
    has_changed: bool,
    has_failed: bool,
    /// The runs so far have used the time up to here.
    busy_until: Duration,
}

impl ExtraRuns {
    pub fn note_port(&mut self, is_open: bool) {
        // A port that was never seen open may be in another network namespace.
        self.has_changed |= self.is_open.replace(is_open).unwrap_or(false) != is_open;
    }

    /// Call it before each run, also a regular one.
    pub fn begin_run(&mut self) {
        self.has_changed = false;
    }

    pub fn note_result(&mut self, status: Status) {
        self.has_failed = status == Status::Critical;
    }

    /// The earliest time for an extra run, if one is wanted.
    #[must_use]
    pub fn due(&self) -> Option<Duration> {
        let is_open = self.is_open.filter(|is_open| self.has_changed && *is_open == self.has_failed)?;
        let kept = 1 + u32::from(is_open);
        Some(self.busy_until.saturating_sub(REFILL * (BURST - kept)))
    }

    pub fn pay(&mut self, now: Duration) {
        self.busy_until = self.busy_until.max(now) + REFILL;
    }
}

#[cfg(test)]
mod tests {
    use super::{BURST, Duration, ExtraRuns, REFILL, Status};

    /// Each letter is a tenth of a second, in which the port is `o`pen or `c`losed. A target that is not `honest` always
    /// passes. Returns the extra runs, with capital letters for failures.
    fn runs(first: Status, ports: &str, is_honest: bool) -> String {
        let mut extra = ExtraRuns::default();
        extra.note_result(first);

        let step = |(at, port): (u32, char)| {
            let now = Duration::from_millis(100) * at;
            extra.note_port(port == 'o');
            extra.due().filter(|due| *due <= now)?;

            let passes = port == 'o' || !is_honest;
            extra.pay(now);
            extra.begin_run();
            extra.note_result(if passes { Status::Passing } else { Status::Critical });
            Some(if passes { 'r' } else { 'R' })
        };
        (0..).zip(ports.chars()).map(step).map(|run| run.unwrap_or('-')).collect()
    }

    #[test]
    fn only_a_change_that_contradicts_the_last_result_causes_a_run() {
        assert_eq!(runs(Status::Passing, "oocco", true), "--R-r");
        assert_eq!(runs(Status::Critical, "ooo", true), "r--");
        assert_eq!(runs(Status::Passing, "ccc", false), "---");
        assert_eq!(runs(Status::Passing, "occcoo", false), "-r----");
    }

    #[test]
    fn a_crash_loop_gets_few_runs_and_no_failure_waits() {
        let all = runs(Status::Passing, &"oc".repeat(300), true);

        let count = all.matches(['r', 'R']).count();
        let refills = Duration::from_secs(60).div_duration_f64(REFILL);
        assert!((refills..=refills + f64::from(BURST)).contains(&(count as f64)), "{all}");
        assert!(!all.contains("r-"), "{all}");
    }
}
