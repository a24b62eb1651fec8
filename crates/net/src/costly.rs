//! Runs requests that may compute for long, without holding up other requests, gossip or timers.
//!
//! A request often has to be decoded before its permissions are known, so anybody can cause this work.
//!
//! Invariants: at most one costly request per core computes at a time. A request that waits, for its body or for a
//! change, does not count. Addresses take turns, however many requests one of them sends.

use std::cell::Cell;
use std::collections::HashMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::num::NonZero;
use std::sync::{Arc, LazyLock, Weak};
use std::task::Poll;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Decoding a larger body may take many milliseconds.
pub const CHEAP_BYTES_MAX: usize = 64 << 10;

static TURNS: LazyLock<Turns> =
    LazyLock::new(|| Turns::new(std::thread::available_parallelism().map_or(1, NonZero::get)));

/// The limits on connections bound the number of requests that wait for a turn.
struct Turns {
    count: usize,
    all: Semaphore,
    /// A request first waits behind those from its own address.
    by_address: Mutex<HashMap<Option<IpAddr>, Weak<Semaphore>>>,
}

impl Turns {
    fn new(count: usize) -> Self {
        Turns { count, all: Semaphore::new(count), by_address: Mutex::default() }
    }

    async fn take(&self, address: Option<IpAddr>) -> Option<(SemaphorePermit<'_>, OwnedSemaphorePermit)> {
        let own = self.queue_of(address).acquire_owned().await.ok()?;
        Some((self.all.acquire().await.ok()?, own))
    }

    fn queue_of(&self, address: Option<IpAddr>) -> Arc<Semaphore> {
        let mut queues = self.by_address.lock();
        queues.get(&address).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::new(Semaphore::new(self.count));
            queues.retain(|_, queue| queue.strong_count() > 0);
            queues.insert(address, Arc::downgrade(&queue));
            queue
        })
    }
}

tokio::task_local! {
    static IS_COSTLY: Cell<bool>;
}

/// Runs a request that is costly from its start, or from its call of [`begin`].
pub fn run<'a, T: Send + 'a>(
    is_costly: bool,
    address: Option<IpAddr>,
    mut request: BoxFuture<'a, T>,
) -> BoxFuture<'a, T> {
    Box::pin(IS_COSTLY.scope(Cell::new(is_costly), async move {
        // A runtime with one thread cannot move its other tasks away.
        let has_threads = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        loop {
            let turn = if has_threads && IS_COSTLY.with(Cell::get) { TURNS.take(address).await } else { None };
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

    use super::{Turns, begin, run};

    const PATIENCE: Duration = Duration::from_secs(30);

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_request_computes() {
        let ((started, has_started), (served, was_served)) = (oneshot::channel(), std::sync::mpsc::channel());
        let request = async move {
            begin().await;
            started.send(()).unwrap();
            was_served.recv_timeout(PATIENCE)
        };
        let costly = tokio::spawn(run(false, None, Box::pin(request)));
        has_started.await.unwrap();
        tokio::spawn(async move { served.send(()) });
        assert_eq!(costly.await.unwrap(), Ok(()));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn waiting_requests_hold_no_turn() {
        let count = std::thread::available_parallelism().unwrap().get() + 1;
        let all = std::iter::repeat_n(std::sync::Arc::new(Barrier::new(count)), count);
        let requests: JoinSet<_> = all.map(|all| run(true, None, Box::pin(async move { all.wait().await }))).collect();
        tokio::time::timeout(PATIENCE, requests.join_all()).await.unwrap();
    }

    #[tokio::test]
    async fn a_request_does_not_wait_for_the_whole_queue_of_another_address() {
        let (turns, order) = (Turns::new(1), parking_lot::Mutex::new(Vec::new()));
        let request = async |address: u8| {
            let _turn = turns.take(Some([127, 0, 0, address].into())).await;
            order.lock().push(address);
            tokio::task::yield_now().await;
        };
        futures_util::future::join_all([1, 1, 1, 1, 2].map(request)).await;
        assert_eq!(*order.lock(), [1, 2, 1, 1, 1]);
    }
}
