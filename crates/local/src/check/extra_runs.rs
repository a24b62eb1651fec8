//! When a check runs outside of its interval, because its port has closed or opened.
//!
//! Invariants: a port whose state agrees with the last result causes no run. A crash loop gets one run in each
//! [`REFILL`], and the last run that it can afford is kept for a closed port. Follow-ups end with the first success, so
//! they cause at most one more write.

use std::time::Duration;

use super::Status;

const REFILL: Duration = Duration::from_secs(4);
/// This many runs may follow each other at once.
const BURST: u32 = 6;
/// A service may listen before it is ready. So a failure after a reopening is followed up, first after this pause.
const FOLLOW_UP: Duration = Duration::from_millis(200);
/// The pause doubles each time.
const FOLLOW_UPS_MAX: u32 = 8;

#[derive(Debug, Default)]
pub struct ExtraRuns {
    /// `None` until the port has been seen.
    is_open: Option<bool>,
    has_changed: bool,
    has_failed: bool,
    /// The runs so far have used the time up to here.
    busy_until: Duration,
    /// The port was closed and is open now, and the check has not passed since.
    is_starting: bool,
    /// How many extra runs it has had since, and when the last one began.
    follow_ups: (u32, Duration),
}

impl ExtraRuns {
    pub fn note_port(&mut self, is_open: bool) {
        let before = self.is_open.replace(is_open);

        // A port that was never seen open may be in another network namespace.
        if before.unwrap_or(false) != is_open {
            self.has_changed = true;
            self.is_starting = before == Some(false);
            self.follow_ups = (0, Duration::ZERO);
        }
    }

    /// Call it before each run, also a regular one.
    pub fn begin_run(&mut self) {
        self.has_changed = false;
    }

    pub fn note_result(&mut self, status: Status) {
        self.has_failed = status == Status::Critical;
        self.is_starting &= self.has_failed;
    }

    /// The earliest time for an extra run, if one is wanted.
    #[must_use]
    pub fn due(&self) -> Option<Duration> {
        if self.is_following_up() {
            let (runs, last) = self.follow_ups;
            return (runs <= FOLLOW_UPS_MAX).then(|| last + FOLLOW_UP * (1 << (runs - 1)));
        }

        let is_open = self.is_open.filter(|is_open| self.has_changed && *is_open == self.has_failed)?;
        let kept = 1 + u32::from(is_open);
        Some(self.busy_until.saturating_sub(REFILL * (BURST - kept)))
    }

    pub fn pay(&mut self, now: Duration) {
        if !self.is_following_up() {
            self.busy_until = self.busy_until.max(now) + REFILL;
        }
        self.follow_ups = (self.follow_ups.0 + 1, now);
    }

    fn is_following_up(&self) -> bool {
        self.is_starting && self.follow_ups.0 > 0
    }
}

#[cfg(test)]
mod tests {
    use super::{BURST, Duration, ExtraRuns, REFILL, Status};

    /// Each letter is a tenth of a second, in which the port is `c`losed, `o`pen, or open but `n`ot ready. A target that is not `honest` always
    /// passes. Returns the extra runs, with capital letters for failures.
    fn runs(first: Status, ports: &str, is_honest: bool) -> String {
        let mut extra = ExtraRuns::default();
        extra.note_result(first);

        let step = |(at, port): (u32, char)| {
            let now = Duration::from_millis(100) * at;
            extra.note_port(port != 'c');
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
    fn only_a_service_that_has_just_started_is_followed_up() {
        assert_eq!(runs(Status::Passing, "ocnnnnnnnooooooooooo", true), "-RR-R---R-------r---");
        assert_eq!(runs(Status::Critical, "nnnnnn", true), "R-----");

        let never_ready = runs(Status::Critical, &format!("c{}", "n".repeat(5000)), true);
        assert_eq!(never_ready.matches('R').count(), 9);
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
