//! Runs checks at their intervals, each check one run at a time.
//!
//! Invariants: after the first runs, each regular run starts one interval after the last one ended, or up to [`TICK`] sooner;
//! a killed program is waited for before the check runs again; dropping a runner stops its check and kills the program
//! it was running; when the receiver of reports is slow, checks wait, so that no report is lost and none pile up.
//! Not here: choosing random numbers, and what the runs share (`attempt.rs`).

use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use super::attempt::{Attempt, Attempts};
use super::pause::Pause;
use super::probe::Probe;
use super::{INTERVAL_MIN, Reporter, Verdict};

/// A run whose failure may be the agent's own is repeated, after this pause.
const REPEAT_PAUSE: Duration = Duration::from_millis(250);
/// After this time such a failure counts. Otherwise a dead target could pass for ever.
const DOUBT_MAX: Duration = Duration::from_secs(30);

/// For this long after its last answer, a check that hangs may still use the reserve. Its failures then count on time.
const RECENT: Duration = Duration::from_secs(60);

/// Checks without a result start this far apart. The first one starts at once, and a restarted agent with hundreds of
/// checks does not query one backend with all of them at the same moment.
const START_SPACING: Duration = Duration::from_millis(10);

/// Checks that are due within this time run together. Waking a thread for each one costs more than an HTTP check.
const TICK: Duration = Duration::from_millis(20);

/// When a check runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    interval: Duration,
    first_delay: Duration,
    /// From the end of the first run to the second.
    second_delay: Duration,
    /// The first run comes before the regular ones, and counts like an extra run.
    is_first_extra: bool,
}

impl Schedule {
    /// For a check whose status is known: `random` spreads the runs of many over the interval.
    pub(crate) fn spread(interval: Duration, random: u64) -> Schedule {
        let interval = interval.max(INTERVAL_MIN);
        Schedule { interval, first_delay: share(interval, random), second_delay: interval, is_first_extra: false }
    }

    /// For a check without a result: it runs after `wait` at the latest, and is spread from the second run on.
    pub(crate) fn soon(interval: Duration, random: u64, wait: Duration) -> Schedule {
        let interval = interval.max(INTERVAL_MIN);
        let random_share = share(interval, random);
        Schedule { interval, first_delay: wait.min(random_share), second_delay: random_share, is_first_extra: true }
    }
}

/// Shortens a pause that begins at `uptime`, so that it ends on a tick.
fn until_tick(uptime: Duration, pause: Duration) -> Duration {
    pause.saturating_sub(Duration::from_nanos(((uptime + pause).as_nanos() % TICK.as_nanos()) as u64))
}

/// A random fraction of the interval.
fn share(interval: Duration, random: u64) -> Duration {
    let nanos = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(random % nanos)
}

/// Assigns start times to checks without a result.
#[derive(Debug, Default)]
pub(crate) struct StartQueue {
    next: Mutex<Option<Instant>>,
}

impl StartQueue {
    /// How long the next check waits.
    pub(crate) fn wait(&self, now: Instant) -> Duration {
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        let start = next.map_or(now, |next| next.max(now));
        *next = Some(start + START_SPACING);
        start - now
    }
}

/// A running check; dropping it stops the check.
#[derive(Debug)]
pub(crate) struct Runner {
    task: JoinHandle<()>,
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Runner {
    pub(super) fn start(
        probe: Probe,
        schedule: Schedule,
        mut waiting: Pause,
        attempts: Arc<Attempts>,
        reporter: Reporter,
    ) -> Runner {
        static FIRST_START: LazyLock<Instant> = LazyLock::new(Instant::now);

        Runner::follow(async move {
            let mut regular = tokio::time::Instant::now() + schedule.first_delay;
            let mut next_pause = schedule.second_delay;
            let mut is_first_extra = schedule.is_first_extra;
            let mut must_wait = false;
            let mut answered_at: Option<Instant> = None;
            let mut usual = Duration::ZERO;
            let mut doubted_since = None;
            loop {
                let due = waiting.until(regular).await;
                let is_early = due < regular;

                let attempt = attempts.make(&probe, due, schedule.interval, must_wait, usual).await;
                usual = attempt.as_ref().map_or(Duration::ZERO, |attempt| attempt.usual);
                answered_at =
                    attempt.as_ref().filter(|attempt| !attempt.has_hung).map(|_| Instant::now()).or(answered_at);
                must_wait = attempt.is_none() || answered_at.is_none_or(|at| at.elapsed() > RECENT);
                let mut pause = REPEAT_PAUSE;
                let Some(Attempt { verdict, lingering, is_doubtful, .. }) = attempt else {
                    regular = tokio::time::Instant::now() + pause;
                    continue;
                };

                doubted_since = is_doubtful.then(|| doubted_since.unwrap_or_else(Instant::now));
                if doubted_since.is_none_or(|since| since.elapsed() >= DOUBT_MAX) {
                    tracing::debug!(check = %reporter.check_id, status = %verdict.status, "check ran");
                    let mut verdict = Verdict { is_extra: is_early || is_first_extra, ..verdict };
                    verdict.spares_sessions = waiting.must_spare_sessions(&verdict).await;
                    waiting.note_result(&verdict, is_early);
                    if !reporter.report(verdict).await {
                        return;
                    }
                    if is_early {
                        continue;
                    }
                    is_first_extra = false;
                    pause = std::mem::replace(&mut next_pause, schedule.interval);
                }

                if let Some(lingering) = lingering {
                    lingering.end().await;
                }
                regular = tokio::time::Instant::now() + until_tick(FIRST_START.elapsed(), pause);
            }
        })
    }

    /// Runs `work`, such as the watch loop of an alias check, until dropped.
    pub(crate) fn follow(work: impl Future<Output = ()> + Send + 'static) -> Runner {
        Runner { task: tokio::spawn(work) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use futures_util::{FutureExt as _, Stream, StreamExt};

    use super::{Attempts, Pause, Runner, START_SPACING, Schedule, StartQueue, until_tick};
    use crate::registrations::check::probe::Probe;
    use crate::registrations::check::script::Script;
    use crate::registrations::check::tcp::Tcp;
    use crate::registrations::check::{Reporter, Status, Verdict};

    const BOUND: Duration = Duration::from_secs(20);

    fn script(line: &str, timeout: Duration) -> Probe {
        Probe::Script(Script {
            args: vec!["/bin/sh".to_owned(), "-c".to_owned(), line.to_owned()],
            timeout,
            output_bytes_max: 100,
        })
    }

    fn soon() -> Schedule {
        let interval = Duration::from_millis(10);
        Schedule { interval, first_delay: Duration::ZERO, second_delay: interval, is_first_extra: false }
    }

    fn start(line: &str, attempts: Arc<Attempts>) -> (Runner, impl Stream<Item = Verdict> + Unpin + use<>) {
        let (reporter, reports) = Reporter::for_test();
        (Runner::start(script(line, BOUND), soon(), Pause::plain(), attempts, reporter), reports)
    }

    async fn next(reports: &mut (impl Stream<Item = Verdict> + Unpin)) -> Verdict {
        tokio::time::timeout(BOUND, reports.next()).await.unwrap().unwrap()
    }

    #[test]
    fn first_runs_of_known_checks_are_spread_over_the_interval() {
        let schedule = |random| Schedule::spread(Duration::from_secs(10), random).first_delay;
        assert_eq!(schedule(0), Duration::ZERO);
        assert_eq!(schedule(25_000_000_000), Duration::from_secs(5));
        assert!(schedule(u64::MAX) < Duration::from_secs(10));
        let short = Schedule::spread(Duration::from_millis(5), 0);
        assert_eq!(short.interval, Duration::from_secs(1));
    }

    #[test]
    fn checks_without_a_result_run_at_once_but_not_all_in_one_moment() {
        let (starts, now) = (StartQueue::default(), Instant::now());
        let waits: Vec<Duration> = (0..500).map(|_| starts.wait(now)).collect();
        assert_eq!(waits[0], Duration::ZERO);
        assert!(waits.windows(2).all(|pair| pair[1] == pair[0] + START_SPACING));
        assert_eq!(starts.wait(now + Duration::from_secs(60)), Duration::ZERO, "an empty queue is not remembered");
        // From the second run on they are spread like all others.
        let schedule = Schedule::soon(Duration::from_secs(10), 4_000_000_000, waits[3]);
        assert_eq!((schedule.first_delay, schedule.second_delay), (waits[3], Duration::from_secs(4)));
        let crowded = Schedule::soon(Duration::from_secs(1), 100_000_000, waits[400]);
        assert_eq!(crowded.first_delay, Duration::from_millis(100), "no later than without the queue");
    }

    #[test]
    fn checks_that_are_due_within_one_tick_run_together() {
        let due = |ended_ms| {
            Duration::from_millis(ended_ms) + until_tick(Duration::from_millis(ended_ms), Duration::from_secs(1))
        };
        assert_eq!([40, 41, 59, 60].map(|ended_ms| due(ended_ms).as_millis()), [1040, 1040, 1040, 1060]);
        assert_eq!(until_tick(Duration::from_millis(7), Duration::ZERO), Duration::ZERO);
    }

    #[tokio::test]
    async fn a_check_never_runs_twice_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let held = directory.path().join("held").display().to_string();
        let line = format!("mkdir {held} || {{ echo overlap; exit 2; }}; sleep 0.05; rmdir {held}");
        let attempts = Arc::new(Attempts::new(16));
        attempts.open();
        let (_runner, mut reports) = start(&line, attempts);
        for _ in 0..5 {
            let report = next(&mut reports).await;
            assert_eq!((report.status, report.output.as_str()), (Status::Passing, ""));
        }
    }

    #[tokio::test]
    async fn a_check_that_has_hung_sees_a_recovery_while_all_places_are_taken() {
        let attempts = Attempts::new(16);
        attempts.open();
        let taken: Vec<_> = std::iter::from_fn(|| attempts.places.take(1, true).now_or_never()).collect();

        let target = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = target.local_addr().unwrap().to_string();
        let probe = Probe::Tcp(Tcp { address, tls: None, timeout: BOUND, networks: Default::default() });
        let interval = Duration::from_millis(10);
        let making = attempts.make(&probe, tokio::time::Instant::now(), interval, true, Duration::ZERO);

        let attempt = tokio::time::timeout(BOUND, making).await.unwrap().unwrap();
        assert_eq!((attempt.verdict.status, taken.len()), (Status::Passing, 12));
    }

    #[tokio::test]
    async fn checks_wait_for_their_turn() {
        let attempts = Arc::new(Attempts::new(16));
        let (runner, mut reports) = start("exit 0", Arc::clone(&attempts));
        let early = tokio::time::timeout(Duration::from_millis(100), reports.next()).await;
        assert!(early.is_err());
        attempts.open();
        assert_eq!(next(&mut reports).await.status, Status::Passing);
        drop(runner);
        assert!(tokio::time::timeout(BOUND, reports.count()).await.is_ok(), "the reports end with the runner");
    }
}
