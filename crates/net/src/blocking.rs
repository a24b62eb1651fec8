//! Runs calls that may block for ever, as on a hung disk, beside the runtime's workers.
//!
//! A blocked call keeps its thread after its caller has given up. So each kind of call has a [`Lane`] with a few of the
//! runtime's 512 blocking threads, and only calls of the same kind wait when these are taken.
//!
//! Not here: timeouts, which the caller chooses; name lookups (`names`); requests that only compute (`costly.rs`).

use std::any::Any;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Small files in the data directory.
pub static DATA_DIRECTORY: LazyLock<Lane> = LazyLock::new(|| Lane::new(8));
/// Files with certificates, keys and tokens.
pub static CREDENTIALS: LazyLock<Lane> = LazyLock::new(|| Lane::new(32));
/// Finding and starting programs.
pub static PROGRAMS: LazyLock<Lane> = LazyLock::new(|| Lane::new(64));

/// The threads of [`Lane::run_at_once`]. Go has the same limit.
static EXTRA_THREADS: Semaphore = Semaphore::const_new(10_000);

/// A limited number of blocking threads. Clones share them.
#[derive(Clone, Debug)]
pub struct Lane(Arc<Semaphore>);

/// The right to use one thread of a [`Lane`].
#[derive(Debug)]
pub(crate) struct Turn {
    _permit: OwnedSemaphorePermit,
}

impl Lane {
    #[must_use]
    pub fn new(threads: usize) -> Lane {
        Lane(Arc::new(Semaphore::new(threads)))
    }

    /// Waits for a free thread and runs `work` on it. Once started, the work goes on even if this future is dropped.
    /// A panic is passed on to the caller.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        *self.run_any(Box::new(|| Box::new(work()))).await.downcast().expect("the work returns its own type")
    }

    /// It is not generic, because tokio's code for a task is large.
    async fn run_any(&self, work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> Box<dyn Any + Send> {
        match self.turn().await.spawn(work).await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and will drop the caller too.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    /// Like [`Lane::run`], but takes an extra thread if none is free. It is for callers that must not wait for each
    /// other, and that have one call under way each.
    pub async fn run_at_once<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let (done, result) = oneshot::channel();
        let work = move || drop(done.send(work()));

        if let Some(turn) = self.free_turn() {
            turn.spawn(work);
        } else {
            let permit = EXTRA_THREADS.acquire().await;
            let runtime = tokio::runtime::Handle::current();
            std::thread::Builder::new().name("blocking".to_owned()).spawn(move || {
                let _context = runtime.enter();
                work();
                drop(permit);
            })?;
        }
        result.await.map_err(io::Error::other)
    }

    pub(crate) fn free_turn(&self) -> Option<Turn> {
        Some(Turn { _permit: Arc::clone(&self.0).try_acquire_owned().ok()? })
    }

    pub(crate) async fn turn(&self) -> Turn {
        Turn { _permit: Arc::clone(&self.0).acquire_owned().await.expect("the semaphore is never closed") }
    }
}

impl Turn {
    pub(crate) fn spawn<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        tokio::task::spawn_blocking(move || {
            let _turn = self;
            work()
        })
    }
}

/// Removes a socket or PID file. A hung disk must not prevent the exit, and the next start replaces the file anyway.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub async fn remove_at_exit(file: PathBuf) {
    let _ = tokio::time::timeout(Duration::from_secs(2), Lane::new(1).run(move || std::fs::remove_file(file))).await;
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::Lane;

    #[test]
    fn abandoned_calls_take_no_threads_of_other_lanes() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(3).enable_time().build();
        runtime.unwrap().block_on(async {
            let (hung, other) = (Lane::new(2), Lane::new(1));
            let mut disks = Vec::new();
            for _ in 0..10 {
                let (disk, answer) = mpsc::channel::<()>();
                disks.push(disk);
                assert!(hung.run(move || answer.recv()).now_or_never().is_none());
            }
            assert_eq!(tokio::time::timeout(Duration::from_secs(30), other.run(|| 1)).await, Ok(1));
            let urgent = tokio::time::timeout(Duration::from_secs(30), hung.run_at_once(|| 3)).await;
            assert_eq!(urgent.unwrap().unwrap(), 3);
            drop(disks);
            assert_eq!(hung.run(|| 2).await, 2);
        });
    }
}
