//! Timeouts for request heads: long between requests, short on a new connection and once a head has begun to arrive.
//!
//! Each connection has one timer, which all waits share. The HTTP library starts a wait for each request and cancels it
//! a moment later, and adding and removing a timer each time would be expensive. Instead, the timer of an earlier wait
//! stays set. When it fires, it is set to the deadline of the current wait.
//!
//! Invariants: the timer fires no later than the deadline of the current wait. The library only knows the timeout for
//! the next request. When that request begins to arrive, the timeout for its head replaces it.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use parking_lot::Mutex;

use super::progress::Progress;

/// In a mutex since the library may share its timer; one connection never contends for it.
type Alarm = Arc<Mutex<Option<Pin<Box<tokio::time::Sleep>>>>>;

/// The timer of one connection.
pub(super) struct HeadTimer {
    alarm: Alarm,
    progress: Progress,
    head_wait: Duration,
}

impl HeadTimer {
    pub(super) fn new(progress: Progress, head_wait: Duration) -> Self {
        HeadTimer { alarm: Alarm::default(), progress, head_wait }
    }
}

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.progress.await_bytes();
        let (alarm, progress) = (Arc::clone(&self.alarm), self.progress.clone());
        let head_wait = Some(self.head_wait);
        Box::pin(Wait { alarm, progress, deadline: deadline.into(), head_wait })
    }

    fn now(&self) -> Instant {
        // The runtime's clock, which tests can advance.
        tokio::time::Instant::now().into_std()
    }
}

struct Wait {
    alarm: Alarm,
    progress: Progress,
    deadline: tokio::time::Instant,
    /// `None` once the head has begun to arrive.
    head_wait: Option<Duration>,
}

impl Sleep for Wait {}

impl Future for Wait {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if (self.progress.has_bytes() || !self.progress.was_used())
            && let Some(head_wait) = self.head_wait.take()
        {
            self.deadline = tokio::time::Instant::now() + head_wait;
        }
        let mut alarm = self.alarm.lock();
        let alarm = alarm.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(self.deadline)));
        if alarm.deadline() > self.deadline {
            alarm.as_mut().reset(self.deadline);
        }
        while alarm.as_mut().poll(cx).is_ready() {
            if alarm.deadline() >= self.deadline {
                return Poll::Ready(());
            }
            alarm.as_mut().reset(self.deadline);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::rt::Timer;
    use tokio::time::{Instant, timeout};

    use super::HeadTimer;
    use crate::http::progress::Progress;

    const HOUR: Duration = Duration::from_secs(3600);

    /// A connection that has had a request.
    fn used() -> Progress {
        let progress = Progress::default();
        progress.note_bytes();
        progress
    }

    #[tokio::test]
    async fn each_wait_ends_when_it_should() {
        let (timer, begin) = (HeadTimer::new(used(), HOUR), Instant::now());
        let after = |millis| (begin + Duration::from_millis(millis)).into_std();
        let soon = Duration::from_millis(1);
        // This wait is cancelled, and its timer stays set.
        assert!(timeout(soon, timer.sleep_until(after(20))).await.is_err());
        for deadline in [50, 70] {
            timer.sleep_until(after(deadline)).await;
            assert!(begin.elapsed() >= Duration::from_millis(deadline));
        }
        // A timer that is set to a late deadline does not delay a shorter wait.
        assert!(timeout(soon, timer.sleep(HOUR)).await.is_err());
        timer.sleep(soon).await;
    }

    #[tokio::test]
    async fn a_partial_head_has_its_own_timeout() {
        let head_wait = Duration::from_millis(50);
        let progress = used();
        let timer = HeadTimer::new(progress.clone(), head_wait);
        let mut wait = timer.sleep(HOUR);
        assert!(timeout(head_wait * 2, wait.as_mut()).await.is_err(), "nothing has arrived yet");
        progress.note_bytes();
        let begin = Instant::now();
        wait.await;
        assert!(begin.elapsed() >= head_wait);
        // What arrived before the wait does not count.
        assert!(timeout(head_wait * 2, timer.sleep(HOUR)).await.is_err());
    }
}
