//! Decides whether a copy of another datacenter's data is still known to be in sync.
//!
//! A blocking query is silent both while nothing changes and while the network is cut. So copies wait only briefly, and
//! count as in sync only until the next answer is due.

use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use wire::duration::GoDuration;

use crate::Backoff;

/// The wait time of a blocking query with a small answer.
pub(crate) const WAIT: Duration = Duration::from_secs(10);
/// Consul sends the whole answer again after each wait, so a large one waits longer.
const WAIT_PER_ROW: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How late an answer may be.
const GRACE: Duration = Duration::from_secs(5);
/// How often gauges are set while nothing happens.
const TICK: Duration = Duration::from_secs(2);
/// Retries are no more frequent than idle queries.
pub(crate) const BACKOFF: Backoff = Backoff::millis(1000, 10_000);

/// The wait time of a blocking query whose answer has this many rows.
pub(crate) fn wait_for(rows: usize) -> Duration {
    WAIT_PER_ROW.saturating_mul(u32::try_from(rows).unwrap_or(u32::MAX)).clamp(WAIT, WAIT_MAX)
}

#[derive(Debug, Clone)]
pub(crate) struct Freshness {
    answered_at: Option<Instant>,
    due: Instant,
    /// When the copy was last known to be equal, or else when this leader began.
    equal_at: Instant,
    error: Option<String>,
}

/// The status of a copy at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub in_sync: bool,
    pub lag: GoDuration,
    pub last_contact: Option<GoDuration>,
    pub error: String,
}

impl Freshness {
    pub(crate) fn new(now: Instant) -> Self {
        Freshness { answered_at: None, due: now + GRACE, equal_at: now, error: None }
    }

    /// Records an answer. The next query will block for `wait`.
    pub(crate) fn answered(&mut self, now: Instant, wait: Duration) {
        // Both sides add up to 1/16 as jitter.
        (self.answered_at, self.due) = (Some(now), now + wait + wait / 8 + GRACE);
    }

    /// Records that the last answer has been written, except for the `problem`.
    pub(crate) fn copied(&mut self, now: Instant, is_equal: bool, problem: Option<String>) {
        let answered_at = self.answered_at.unwrap_or(now);
        self.due += now.duration_since(answered_at);
        if is_equal && problem.is_none() {
            self.equal_at = answered_at;
        }
        self.error = problem;
    }

    pub(crate) fn failed(&mut self, error: String) {
        self.error = Some(error);
    }

    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.error.is_none() && now > self.due
    }

    /// `is_equal`: the copy matches the last answer.
    pub(crate) fn verdict(&self, now: Instant, is_equal: bool) -> Verdict {
        let silence = || {
            let seconds = now.duration_since(self.answered_at.unwrap_or(self.equal_at)).as_secs();
            format!("the other datacenter has not answered for {seconds}s")
        };
        let error = self.is_overdue(now).then(silence).or_else(|| self.error.clone());
        let in_sync = is_equal && error.is_none() && self.answered_at.is_some();
        Verdict {
            in_sync,
            // Zero always means that it is in sync.
            lag: if in_sync {
                GoDuration(0)
            } else {
                now.duration_since(self.equal_at).max(Duration::from_millis(1)).into()
            },
            last_contact: self.answered_at.map(|at| now.duration_since(at).into()),
            error: error.unwrap_or_default(),
        }
    }
}

/// Calls `report` while a round waits and when it ends, so that gauges show a silence too.
pub(crate) async fn reporting<T>(round: impl Future<Output = T>, report: impl Fn()) -> T {
    let mut round = pin!(round);
    loop {
        report();
        tokio::select! {
            result = &mut round => return result,
            () = sleep(TICK) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{Freshness, WAIT, wait_for};

    #[test]
    fn silence_is_not_taken_for_health() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let told = |freshness: &Freshness, seconds| {
            let verdict = freshness.verdict(at(seconds), true);
            (verdict.in_sync, verdict.lag.to_string(), verdict.last_contact.map(|age| age.to_string()), verdict.error)
        };
        let mut freshness = Freshness::new(start);
        assert_eq!(told(&freshness, 1), (false, "1s".into(), None, String::new()));
        freshness.answered(at(2), WAIT);
        freshness.copied(at(2), true, None);
        assert_eq!(told(&freshness, 14), (true, "0s".into(), Some("12s".into()), String::new()));
        let silent = "the other datacenter has not answered for 17s".to_owned();
        assert_eq!(told(&freshness, 19), (false, "17s".into(), Some("17s".into()), silent));
        freshness.answered(at(20), WAIT);
        freshness.copied(at(20), true, Some("a conflict".into()));
        assert_eq!(told(&freshness, 21), (false, "19s".into(), Some("1s".into()), "a conflict".into()));
    }

    #[test]
    fn large_answers_are_repeated_less_often() {
        assert_eq!([0, 3000, usize::MAX].map(|rows| wait_for(rows).as_secs()), [10, 30, 60]);
    }
}
