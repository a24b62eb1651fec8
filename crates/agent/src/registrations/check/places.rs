//! Shares the open files among the runs of checks, so that runs which hang cannot take all of them.
//!
//! Most places are for any run. The others are a reserve for checks that have answered lately. When an outage begins,
//! that is true of all checks. So a slow run must leave the reserve while it is short of places, and start again later.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// A run that takes longer may hang.
pub(super) const BRIEF: Duration = Duration::from_millis(100);
const RESERVE_DIVISOR: usize = 4;
/// Enough for any one run, in both parts.
const PLACES_MIN: usize = 16;
const PLACES_MAX: usize = 1 << 20;

/// Each place stands for one open file.
pub(crate) struct Places {
    common: Semaphore,
    reserve: Semaphore,
    count: usize,
}

pub(super) struct Place<'a> {
    _files: SemaphorePermit<'a>,
    /// Set for a place in the reserve.
    lender: Option<&'a Places>,
}

impl Places {
    /// No run starts before [`Places::open`].
    pub(super) fn closed(count: usize) -> Places {
        Places { common: Semaphore::new(0), reserve: Semaphore::new(0), count: count.clamp(PLACES_MIN, PLACES_MAX) }
    }

    pub(super) fn open(&self) {
        self.common.add_permits(self.count - self.reserved());
        self.reserve.add_permits(self.reserved());
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    fn reserved(&self) -> usize {
        self.count / RESERVE_DIVISOR
    }

    pub(super) async fn take(&self, files: u32, has_hung: bool) -> Place<'_> {
        let (files, lender) = tokio::select! {
            biased;
            files = self.common.acquire_many(files) => (files, None),
            files = self.reserve.acquire_many(files), if !has_hung => (files, Some(self)),
        };
        Place { _files: files.expect("the semaphores are never closed"), lender }
    }

    /// Runs something for a brief time, if the reserve can spare a place. `None` if it has not ended by then.
    pub(super) async fn try_briefly<T>(&self, files: u32, run: impl Future<Output = T>) -> Option<T> {
        let _files = self.reserve.try_acquire_many(files).ok().filter(|_| !self.is_reserve_short())?;
        timeout(BRIEF, run).await.ok()
    }

    fn is_reserve_short(&self) -> bool {
        self.reserve.available_permits() < self.reserved() / 2
    }
}

impl Place<'_> {
    /// `None` if the run had to give up its place. `usual` is the time of its last success.
    pub(super) async fn hold<T>(self, usual: Duration, run: impl Future<Output = T>) -> Option<T> {
        let mut run = pin!(run);
        let Some(places) = self.lender else { return Some(run.await) };

        // Each run ends at its timeout.
        loop {
            if let Ok(result) = timeout(BRIEF.max(2 * usual), &mut run).await {
                return Some(result);
            }
            if places.is_reserve_short() {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::iter::from_fn;

    use futures_util::FutureExt as _;

    use super::{BRIEF, Place, Places};

    fn take_all(places: &Places, has_hung: bool) -> Vec<Place<'_>> {
        from_fn(|| places.take(1, has_hung).now_or_never()).collect()
    }

    #[tokio::test]
    async fn runs_that_hang_leave_room_for_the_others() {
        let places = Places::closed(16);
        assert_eq!(take_all(&places, false).len(), 0);

        places.open();
        let hung_before = take_all(&places, true);
        let mut others = take_all(&places, false);
        assert_eq!([hung_before.len(), others.len()], [12, 4]);

        let as_usual = others.remove(0).hold(30 * BRIEF, tokio::time::sleep(3 * BRIEF));
        assert_eq!(as_usual.await, Some(()));
        others.extend(take_all(&places, false));

        for place in others.drain(..2) {
            assert_eq!(tokio::time::timeout(300 * BRIEF, place.hold(BRIEF, pending::<()>())).await, Ok(None));
        }
        let slow = tokio::time::sleep(3 * BRIEF);
        assert_eq!(others.remove(0).hold(BRIEF, slow).await, Some(()), "half of the reserve is free again");
    }
}
