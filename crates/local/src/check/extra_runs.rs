//! When a check runs outside of its interval, because its port has closed or opened.
//!
//! Invariants:
//! - A port whose state agrees with the last result causes no run.
//! - A closed port causes a run only if it is still closed after the delay. So a short restart is no failure.
//! - While a port flaps, an extra run may only undo an earlier one. The check then has the status that its regular runs
//!   give it. Otherwise programs that restart when their peers change would restart each other for ever.

use std::time::Duration;

use super::Status;

/// An extra run may end sessions once the port has been closed for this many delays.
const SESSION_DELAYS: u32 = 5;

/// A port flaps after this many returns,
const RETURNS_MAX: u32 = 3;
/// or if it closes again this soon after a return.
const PROMPT: Duration = Duration::from_secs(2);
/// A port that stays open for this long has its returns forgotten.
const STEADY: Duration = Duration::from_secs(60);

/// A service may listen before it is ready. So a failure after a reopening is followed up, first after this pause.
const FOLLOW_UP: Duration = Duration::from_millis(200);
/// The pause doubles each time.
const FOLLOW_UPS_MAX: u32 = 8;
/// A failure that only extra runs have seen must not outlast its cause. So its follow-ups stay this close together.
const UNDO_PAUSE: Duration = Duration::from_millis(500);
const UNDO_FOLLOW_UPS_MAX: u32 = 240;

#[derive(Debug, Default)]
pub struct ExtraRuns {
    delay: Duration,
    /// `None` until the port has been seen.
    is_open: Option<bool>,
    /// `None` until the port has been seen open.
    opened_at: Option<Duration>,
    closed_at: Duration,
    /// The port has changed since the last run began.
    has_changed: bool,
    has_failed: bool,
    has_regular_run_failed: bool,
    /// The last run has failed, but has spared a session.
    needs_confirmation: bool,
    /// How often the port has returned after a closing that counted, since it was last steady.
    returns: u32,
    /// The port was closed and is open now, and the check has not passed since.
    is_starting: bool,
    /// How many extra runs it has had since the port changed, and when the last one began.
    runs: u32,
    last_run: Duration,
}

impl ExtraRuns {
    #[must_use]
    pub fn new(delay: Duration) -> Self {
        ExtraRuns { delay, ..ExtraRuns::default() }
    }

    pub fn note_port(&mut self, is_open: bool, now: Duration) {
        let before = self.is_open.replace(is_open);

        // A port that was never seen open may be in another network namespace.
        if before.unwrap_or(false) == is_open {
            return;
        }

        self.has_changed = true;
        self.is_starting = before == Some(false);
        self.runs = 0;

        if is_open { self.note_opening(now) } else { self.note_closing(now) }
    }

    fn note_opening(&mut self, now: Duration) {
        let was_open_before = self.opened_at.replace(now).is_some();
        let has_counted = self.has_failed || now >= self.closed_at.saturating_add(self.delay);

        if was_open_before && has_counted {
            self.returns = self.returns.saturating_add(1);
        }
    }

    fn note_closing(&mut self, now: Duration) {
        let open_for = now.saturating_sub(self.opened_at.unwrap_or_default());
        self.closed_at = now;

        if open_for >= STEADY {
            self.returns = 0;
        } else if open_for < PROMPT && self.returns > 0 {
            self.returns = RETURNS_MAX;
        }
    }

    /// Call it before each run, also a regular one.
    pub fn begin_run(&mut self, is_extra: bool, now: Duration) {
        self.has_changed = false;
        self.needs_confirmation = false;

        if is_extra {
            self.runs += 1;
            self.last_run = now;
        }
    }

    /// Whether a failure at this time may still be a restart, which must not end a session.
    #[must_use]
    pub fn may_be_restart(&self, now: Duration) -> bool {
        self.is_starting || now < self.confirmation_time()
    }

    pub fn note_result(&mut self, status: Status, is_extra: bool, spares_sessions: bool) {
        self.has_failed = status == Status::Critical;
        self.needs_confirmation = spares_sessions;
        self.is_starting &= self.has_failed;

        if !is_extra {
            self.has_regular_run_failed = self.has_failed;
        }
    }

    /// The earliest time for an extra run, if one is wanted.
    #[must_use]
    pub fn due(&self) -> Option<Duration> {
        let is_flapping = self.returns >= RETURNS_MAX;
        if is_flapping && self.has_failed == self.has_regular_run_failed {
            return None;
        }

        let confirmation =
            (self.needs_confirmation && !is_flapping && !self.is_starting).then(|| self.confirmation_time());
        let for_port = if self.is_starting && self.runs > 0 { self.follow_up() } else { self.after_change() };
        for_port.into_iter().chain(confirmation).min()
    }

    fn after_change(&self) -> Option<Duration> {
        let is_open = self.is_open?;
        let contradicts_result = self.has_changed && is_open == self.has_failed;

        let time = if is_open { Duration::ZERO } else { self.closed_at.saturating_add(self.delay) };
        contradicts_result.then_some(time)
    }

    fn follow_up(&self) -> Option<Duration> {
        let pause = FOLLOW_UP * (1 << (self.runs.min(FOLLOW_UPS_MAX) - 1));

        if self.has_regular_run_failed {
            (self.runs <= FOLLOW_UPS_MAX).then(|| self.last_run + pause)
        } else {
            (self.runs <= UNDO_FOLLOW_UPS_MAX).then(|| self.last_run + pause.min(UNDO_PAUSE))
        }
    }

    fn confirmation_time(&self) -> Duration {
        self.closed_at.saturating_add(self.delay.saturating_mul(SESSION_DELAYS))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, ExtraRuns, Status};

    const TICK: Duration = Duration::from_millis(100);

    #[derive(Clone, Copy, Default)]
    struct Target {
        delay_ticks: u32,
        has_failed_at_first: bool,
        /// It passes also while its port looks closed, as behind a forwarding rule.
        always_passes: bool,
        has_session: bool,
    }

    const AT_ONCE: Target =
        Target { delay_ticks: 0, has_failed_at_first: false, always_passes: false, has_session: false };
    const DELAYED: Target = Target { delay_ticks: 3, ..AT_ONCE };
    const FAILING: Target = Target { has_failed_at_first: true, ..AT_ONCE };

    /// Each letter is a tenth of a second, in which the port is `c`losed, `o`pen, or open but `n`ot ready. A capital letter also
    /// has a regular run. Returns the extra runs: `p`assed, `f`ailed, or failed and `s`pared a session.
    fn runs(target: Target, ports: &str) -> String {
        let status = |passes| if passes { Status::Passing } else { Status::Critical };
        let mut extra = ExtraRuns::new(TICK * target.delay_ticks);
        extra.note_result(status(!target.has_failed_at_first), false, false);

        let step = |(at, letter): (u32, char)| {
            let now = TICK * at;
            let port = letter.to_ascii_lowercase();
            let is_extra = letter == port;
            extra.note_port(port != 'c', now);
            if is_extra && extra.due().is_none_or(|due| due > now) {
                return '-';
            }

            let passes = port == 'o' || target.always_passes;
            let spares = is_extra && !passes && target.has_session && extra.may_be_restart(now);
            extra.begin_run(is_extra, now);
            extra.note_result(status(passes), is_extra, spares);

            match (is_extra, passes, spares) {
                (false, ..) => '-',
                (_, true, _) => 'p',
                (_, _, true) => 's',
                _ => 'f',
            }
        };
        (0..).zip(ports.chars()).map(step).collect()
    }

    fn results(target: Target, ports: &str) -> String {
        runs(target, ports).replace('-', "")
    }

    fn open_for(seconds: usize) -> String {
        "o".repeat(10 * seconds)
    }

    #[test]
    fn only_a_change_that_contradicts_the_last_result_causes_a_run() {
        let forwarded = Target { always_passes: true, ..AT_ONCE };

        assert_eq!(runs(AT_ONCE, "oocco"), "--f-p");
        assert_eq!(runs(FAILING, "ooo"), "p--");
        assert_eq!(runs(forwarded, "ccc"), "---");
        assert_eq!(runs(forwarded, "occcoo"), "-p----");
    }

    #[test]
    fn a_closed_port_counts_only_after_the_delay() {
        assert_eq!(runs(DELAYED, "occcocccoo"), "----------");
        assert_eq!(runs(DELAYED, "occcccco"), "----f--p");
        assert_eq!(runs(DELAYED, "ocCo"), "---p");
    }

    #[test]
    fn short_restarts_do_not_hide_a_later_crash() {
        assert_eq!(results(DELAYED, &format!("{}cccc", "occo".repeat(10))), "f");
    }

    #[test]
    fn a_session_ends_only_if_the_port_stays_closed_for_five_delays() {
        let locked = Target { has_session: true, ..DELAYED };

        assert_eq!(runs(locked, "occcccccccccccccccc"), "----s-----------f--");
        assert_eq!(runs(locked, "occcccnnnoooooooooo"), "----s-s-s---p------");
        assert_eq!(results(locked, &format!("occcc{}ooooo", "n".repeat(30))).replace('s', ""), "p");
        assert_eq!(runs(Target { delay_ticks: 0, ..locked }, "occ"), "-f-");
    }

    #[test]
    fn only_a_service_that_has_just_started_is_followed_up() {
        assert_eq!(runs(FAILING, "cnnnnnnnooooooooooo"), "-f-f---f-------p---");
        assert_eq!(runs(FAILING, "nnnnnn"), "f-----");

        let never_ready = results(FAILING, &format!("c{}", "n".repeat(5000)));
        assert_eq!(never_ready.len(), 9);
    }

    #[test]
    fn a_failure_of_extra_runs_ends_soon_after_a_long_warm_up() {
        let warm_up = runs(AT_ONCE, &format!("oc{}oooooo", "n".repeat(400)));
        assert!(warm_up.contains('p'), "{warm_up}");

        let never_ready = results(AT_ONCE, &format!("oc{}", "n".repeat(5000)));
        assert_eq!(never_ready.len(), 242);
    }

    #[test]
    fn a_port_that_keeps_returning_loses_its_extra_runs_until_it_is_steady() {
        let restarts = format!("{}cccc", open_for(5)).repeat(10);

        assert_eq!(results(DELAYED, &restarts), "fpfpfp");
        assert_eq!(results(DELAYED, &format!("{restarts}{}cccc", open_for(59))), "fpfpfp");
        assert_eq!(results(DELAYED, &format!("{restarts}{}cccc", open_for(60))), "fpfpfpf");
    }

    #[test]
    fn a_port_that_closes_right_after_its_return_flaps_at_once() {
        assert_eq!(results(DELAYED, &"occcc".repeat(100)), "fp");
    }

    #[test]
    fn a_flapping_port_ends_with_the_status_of_the_regular_run() {
        assert_eq!(results(DELAYED, &format!("oC{}", "occcc".repeat(100))), "pf");
        assert_eq!(results(DELAYED, "occccoccccoCoooo"), "fp");
    }
}
