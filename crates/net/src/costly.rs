//! Runs requests that may compute for long, without holding up other requests, gossip or timers.
//!
//! A request often has to be decoded before its permissions are known, so anybody can cause this work.
//!
//! Invariants: at most one costly request per core computes at a time. A request that waits, for its body or for a
//! change, does not count.

use std::cell::Cell;
use std::future::poll_fn;
use std::num::NonZero;
use std::sync::LazyLock;
use std::task::Poll;

use futures_util::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// Decoding a larger body may take many milliseconds.
pub const CHEAP_BYTES_MAX: usize = 64 << 10;

/// The limits on connections bound the number of requests that wait for a turn.
static TURNS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, NonZero::get)));

tokio::task_local! {
    static IS_COSTLY: Cell<bool>;
}

/// Runs a request that is costly from its start, or from its call of [`begin`].
#[must_use]
pub fn run<'a, T: Send + 'a>(is_costly: bool, mut request: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
    Box::pin(IS_COSTLY.scope(Cell::new(is_costly), async move {
        // A runtime with one thread cannot move its other tasks away.
        let has_threads = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        loop {
            let turn = if has_threads && IS_COSTLY.with(Cell::get) { TURNS.acquire().await.ok() } else { None };
            // Polls the request once. If it is pending, gives up the turn and returns `None` when this task is woken.
            let mut step = Some(turn);
            let polled = poll_fn(|cx| match step.take() {
                Some(Some(_turn)) => tokio::task::block_in_place(|| request.as_mut().poll(cx)).map(Some),
                Some(None) => request.as_mut().poll(cx).map(Some),
                None => Poll::Ready(None),
            });
            if let Some(output) = polled.await {
                return output;
            }
        }
    }))
}

/// Makes the rest of the current request costly. Has no effect outside of [`run`].
pub async fn begin() {
    if matches!(IS_COSTLY.try_with(|is_costly| is_costly.replace(true)), Ok(false)) {
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::{Barrier, oneshot};
    use tokio::task::JoinSet;

    use super::{begin, run};

    const PATIENCE: Duration = Duration::from_secs(30);

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_request_computes() {
        let ((started, has_started), (served, was_served)) = (oneshot::channel(), std::sync::mpsc::channel());
        let request = async move {
            begin().await;
            started.send(()).unwrap();
            was_served.recv_timeout(PATIENCE)
        };
        let costly = tokio::spawn(run(false, Box::pin(request)));
        has_started.await.unwrap();
        tokio::spawn(async move { served.send(()) });
        assert_eq!(costly.await.unwrap(), Ok(()));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn waiting_requests_hold_no_turn() {
        let count = std::thread::available_parallelism().unwrap().get() + 1;
        let all = std::iter::repeat_n(std::sync::Arc::new(Barrier::new(count)), count);
        let requests: JoinSet<_> = all.map(|all| run(true, Box::pin(async move { all.wait().await }))).collect();
        tokio::time::timeout(PATIENCE, requests.join_all()).await.unwrap();
    }
}
