//! Repeats a blocking query, each time with the index that it returned last.
//!
//! Invariants: it never spins, whatever the servers answer. After a failure, or if the index has gone back, the next
//! read does not block, because the state may have been restored.

use std::time::Duration;

use state::Index;
use tokio::time::{Instant, sleep_until};

use crate::{Backoff, Error};

/// A read that returns the same index sooner than this has not blocked.
const TOO_SOON: Duration = Duration::from_secs(1);

/// The position of one follower of a query.
#[derive(Debug)]
pub struct Follow {
    backoff: Backoff,
    /// The pause after each result.
    pause: Duration,
    index: Index,
    /// The reads in a row that failed or did not block.
    setbacks: u32,
    failure: Option<Failure>,
    resume_at: Option<Instant>,
}

/// A failed read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub error: Error,
    /// How many reads have failed in a row, including this one.
    pub count: u32,
    /// The previous read did not fail in the same way. Log only these failures.
    pub is_new: bool,
}

impl Follow {
    #[must_use]
    pub fn new(backoff: Backoff) -> Self {
        Follow { backoff, pause: Duration::ZERO, index: Index(0), setbacks: 0, failure: None, resume_at: None }
    }

    /// Pauses after each result, so that changes in quick succession are read together.
    #[must_use]
    pub fn pausing(self, pause: Duration) -> Self {
        Follow { pause, ..self }
    }

    /// Starts with the changes after this index.
    #[must_use]
    pub fn after(self, index: Index) -> Self {
        Follow { index, ..self }
    }

    /// Waits for its turn, then calls `read` with the index to block on. Dropping the future loses nothing.
    pub async fn next<T, F>(&mut self, read: impl FnOnce(Index) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<(Index, T), Error>>,
    {
        if let Some(resume_at) = self.resume_at {
            sleep_until(resume_at).await;
        }
        let began = Instant::now();
        let result = read(self.index).await;
        let result = self.record(result, began.elapsed());
        let pause = self.next_pause(rand::random());
        self.resume_at = (!pause.is_zero()).then(|| Instant::now() + pause);
        result
    }

    fn record<T>(&mut self, result: Result<(Index, T), Error>, took: Duration) -> Result<T, Failure> {
        let previous = self.failure.take();
        match result {
            Ok((index, value)) => {
                // Index zero would not block.
                let index = index.max(Index(1));
                let has_blocked = index != self.index || took >= TOO_SOON;
                self.setbacks = if has_blocked { 0 } else { self.setbacks.saturating_add(1) };
                self.index = if index < self.index { Index(0) } else { index };
                Ok(value)
            }
            Err(error) => {
                (self.index, self.setbacks) = (Index(0), self.setbacks.saturating_add(1));
                let count = previous.as_ref().map_or(1, |previous| previous.count.saturating_add(1));
                let is_new = previous.is_none_or(|previous| previous.error != error);
                Err(self.failure.insert(Failure { error, count, is_new }).clone())
            }
        }
    }

    fn next_pause(&self, dice: f64) -> Duration {
        match (self.setbacks, &self.failure) {
            (0, _) => self.pause,
            (setbacks, Some(_)) => self.backoff.pause(setbacks, dice),
            (setbacks, None) => self.backoff.pause(setbacks, dice).max(self.pause),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use state::Index;

    use super::Follow;
    use crate::{Backoff, Error};

    /// For each result and the seconds that its read took: the next index, and the pause before it in milliseconds.
    fn check(results: &[(Result<u64, Error>, u64)]) -> Vec<(u64, u128)> {
        let mut follow = Follow::new(Backoff::millis(100, 400)).pausing(Duration::from_millis(5));
        let step = |(result, took): &(Result<u64, Error>, u64)| {
            let _ = follow.record(result.clone().map(|index| (Index(index), ())), Duration::from_secs(*took));
            (follow.index.0, follow.next_pause(0.0).as_millis())
        };
        results.iter().map(step).collect()
    }

    #[test]
    fn an_index_that_goes_back_starts_over() {
        assert_eq!(check(&[(Ok(7), 0), (Ok(7), 60), (Ok(3), 0), (Ok(3), 0)]), [(7, 5), (7, 5), (0, 5), (3, 5)]);
    }

    #[test]
    fn failures_and_reads_that_do_not_block_slow_down() {
        let failed = || (Err(Error::NoLeader), 0);
        let steps = check(&[(Ok(7), 0), failed(), failed(), failed(), failed(), (Ok(7), 0)]);
        assert_eq!(steps, [(7, 5), (0, 100), (0, 200), (0, 400), (0, 400), (7, 5)]);
        assert_eq!(check(&[(Ok(0), 0), (Ok(0), 0), (Ok(0), 0)]), [(1, 5), (1, 100), (1, 200)]);
    }

    #[test]
    fn a_repeated_error_is_new_only_once() {
        let mut follow = Follow::new(Backoff::millis(1, 1));
        let results =
            [Err(Error::NoLeader), Err(Error::NoLeader), Err(Error::NoPath), Ok((Index(1), ())), Err(Error::NoPath)];
        let failures =
            results.map(|result| follow.record(result, Duration::ZERO).err().map(|one| (one.count, one.is_new)));
        assert_eq!(failures, [Some((1, true)), Some((2, false)), Some((3, true)), None, Some((1, true))]);
    }
}
