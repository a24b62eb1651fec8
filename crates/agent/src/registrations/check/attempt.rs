//! One attempt to run a probe, for the agent's own checks and for external ones.
//!
//! Invariants: the timeout of a probe begins when it has a place.

use std::pin::pin;
use std::time::Duration;

use doctor::facts::CheckRuns;
use local::check::Obstacle;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::lateness::{Lateness, Start};
use super::places::{BRIEF, Place, Places};
use super::probe::Probe;
use super::script::Lingering;
use super::{Status, Verdict};

/// A run is late after this part of its interval.
const TOLERANCE_DIVISOR: u32 = 10;
/// If a run ends this long after its timeout, the process was paused.
const OVERTIME: Duration = Duration::from_millis(500);

/// What the attempts of one agent share.
pub(crate) struct Attempts {
    pub(super) places: Places,
    /// `None` until the runs may begin.
    lateness: Mutex<Option<Lateness>>,
}

pub(super) struct Attempt {
    pub verdict: Verdict,
    pub lingering: Option<Lingering>,
    pub has_hung: bool,
    /// How long it took, unless it has failed.
    pub usual: Duration,
    /// The failure may be the agent's own: it was paused, or could open no file.
    pub is_doubtful: bool,
}

impl Attempts {
    pub(super) fn new(files: usize) -> Self {
        Attempts { places: Places::closed(files), lateness: Mutex::default() }
    }

    /// Lets the runs begin.
    pub(super) fn open(&self) {
        self.places.open();
        *self.lateness.lock() = Some(Lateness::new(Instant::now()));
    }

    pub(crate) fn recent(&self) -> CheckRuns {
        self.lateness.lock().as_mut().map(|lateness| lateness.recent(Instant::now())).unwrap_or_default()
    }

    /// Waits for a place and runs the probe. With `must_wait`, it gets no place of the reserve for a whole run.
    pub(super) async fn make(
        &self,
        probe: &Probe,
        due: Instant,
        interval: Duration,
        must_wait: bool,
        usual: Duration,
    ) -> Option<Attempt> {
        let place = tokio::select! {
            biased;
            place = self.place(probe, due, interval, must_wait) => place,
            attempt = self.await_answer(probe, interval), if must_wait => return Some(attempt),
        };
        self.run(probe, place, usual).await
    }

    /// Waits for a place. A late run is counted while it still waits.
    pub(super) async fn place(&self, probe: &Probe, due: Instant, interval: Duration, has_hung: bool) -> Place<'_> {
        let limit = due + interval / TOLERANCE_DIVISOR;
        let mut taking = pin!(self.places.take(probe.files(), has_hung));

        if let Ok(place) = timeout_at(limit, &mut taking).await {
            self.note(if Instant::now() <= limit { Start::OnTime } else { Start::Late });
            return place;
        }
        self.note(Start::WithoutFiles);
        taking.await
    }

    /// `None` if the run had to give up its place.
    pub(super) async fn run(&self, probe: &Probe, place: Place<'_>, usual: Duration) -> Option<Attempt> {
        let began = Instant::now();
        let Some((verdict, lingering)) = place.hold(usual, probe.run()).await else {
            self.note(Start::WithoutFiles);
            return None;
        };

        let took = began.elapsed();
        let has_failed = verdict.status == Status::Critical;
        let lacks_files = verdict.obstacle == Some(Obstacle::NoFiles);
        if lacks_files {
            self.note(Start::WithoutFiles);
        }

        Some(Attempt {
            verdict,
            lingering,
            usual: if has_failed { Duration::ZERO } else { took },
            has_hung: took >= probe.timeout() || (has_failed && took >= BRIEF),
            is_doubtful: lacks_files || (has_failed && took.saturating_sub(probe.timeout()) >= OVERTIME),
        })
    }

    /// Returns when a brief run gets a result, so that a recovery is seen on time.
    async fn await_answer(&self, probe: &Probe, interval: Duration) -> Attempt {
        // A program must not be started only to be killed.
        if matches!(probe, Probe::Script(_) | Probe::Docker(_)) {
            return std::future::pending().await;
        }

        let mut pause = interval / TOLERANCE_DIVISOR;
        loop {
            sleep(std::mem::replace(&mut pause, interval)).await;
            if let Some((verdict, lingering)) = self.places.try_briefly(probe.files(), probe.run()).await
                && verdict.obstacle != Some(Obstacle::NoFiles)
            {
                return Attempt { verdict, lingering, has_hung: false, usual: Duration::ZERO, is_doubtful: false };
            }
        }
    }

    fn note(&self, start: Start) {
        let mut lateness = self.lateness.lock();
        let Some(lateness) = lateness.as_mut() else { return };

        lateness.note(start, Instant::now());
        if start != Start::OnTime {
            metrics::counter!("curule.checks.late_runs").increment(1);
        }
    }
}
