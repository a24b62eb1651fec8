//! One destination of the log: a bounded queue of lines, and the thread that writes them.
//!
//! Invariants: adding a line never waits for the destination. Lines are written in order. Each line that is dropped is
//! counted, and the next line that is written follows a notice with the count.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use metrics::counter;
use parking_lot::{Condvar, Mutex};

/// About 30,000 lines. A full queue drops its older half, so the last lines before an exit are never dropped.
pub(super) const QUEUE_BYTES_MAX: usize = 4 << 20;
/// A destination that takes no line for this long counts as blocked, and [`Outlet::flush`] does not wait for it.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// The thread ends after this is dropped.
pub(super) struct Outlet {
    shared: Arc<Shared>,
}

struct Shared {
    /// The label of the metric.
    name: &'static str,
    /// It is never held during a write.
    queue: Mutex<Queue>,
    has_work: Condvar,
    has_written: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Bytes>,
    bytes: usize,
    /// Lines that were dropped since the thread last took one.
    dropped: u64,
    /// When the destination last made progress. `None` if all lines are written.
    busy_since: Option<Instant>,
    /// Whether the last write has failed.
    is_failing: bool,
    is_held: bool,
    is_closed: bool,
}

impl Outlet {
    /// Starts the thread. `notice` makes the line that reports a number of dropped lines.
    pub(super) fn start(
        name: &'static str,
        write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
        notice: impl Fn(u64) -> Bytes + Send + 'static,
    ) -> io::Result<Outlet> {
        let shared =
            Arc::new(Shared { name, queue: Mutex::default(), has_work: Condvar::new(), has_written: Condvar::new() });
        let outlet = Outlet { shared: Arc::clone(&shared) };
        std::thread::Builder::new().name(format!("log-{name}")).spawn(move || shared.write_all(write, notice))?;
        Ok(outlet)
    }

    /// Keeps lines in the queue until [`Outlet::release`].
    pub(super) fn hold(&self) {
        self.shared.queue.lock().is_held = true;
    }

    /// Writes `first`, and then the lines that were held.
    pub(super) fn release(&self, first: Bytes) {
        let mut queue = self.shared.queue.lock();
        queue.bytes += first.len();
        queue.lines.push_front(first);
        (queue.is_held, queue.busy_since) = (false, Some(Instant::now()));
        self.shared.has_work.notify_one();
    }

    pub(super) fn push(&self, line: Bytes) {
        let mut queue = self.shared.queue.lock();
        let dropped = if queue.bytes + line.len() > QUEUE_BYTES_MAX { queue.drop_older_half() } else { 0 };
        queue.bytes += line.len();
        queue.lines.push_back(line);
        queue.busy_since.get_or_insert_with(Instant::now);
        drop(queue);
        self.shared.has_work.notify_one();
        if dropped > 0 {
            self.shared.count_dropped(dropped);
        }
    }

    /// The name of the destination, if it is blocked or its last write has failed.
    pub(super) fn name_if_blocked(&self) -> Option<&'static str> {
        let queue = self.shared.queue.lock();
        let hangs = !queue.is_held && queue.busy_since.is_some_and(|since| since.elapsed() >= BLOCKED_AFTER);
        (hangs || queue.is_failing).then_some(self.shared.name)
    }

    /// Waits until the queue is empty. Returns false at the deadline, or if the destination is blocked or held.
    pub(super) fn flush(&self, deadline: Instant) -> bool {
        let mut queue = self.shared.queue.lock();
        while let Some(since) = queue.busy_since {
            let until = deadline.min(since + BLOCKED_AFTER);
            if queue.is_held || until <= Instant::now() {
                return false;
            }
            self.shared.has_written.wait_until(&mut queue, until);
        }
        true
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        self.shared.queue.lock().is_closed = true;
        self.shared.has_work.notify_one();
    }
}

impl Queue {
    fn pop(&mut self) -> Option<Bytes> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.len())
    }

    /// Returns the number of lines. Dropping just one would put a notice before each line of a slow destination.
    fn drop_older_half(&mut self) -> u64 {
        let mut count = 0;
        while self.bytes > QUEUE_BYTES_MAX / 2 && self.pop().is_some() {
            count += 1;
        }
        self.dropped += count;
        count
    }
}

impl Shared {
    fn write_all(&self, mut write: impl FnMut(&[u8]) -> io::Result<()>, notice: impl Fn(u64) -> Bytes) {
        let mut unreported = 0;
        while let Some((line, dropped)) = self.next(unreported > 0) {
            unreported += dropped;
            if unreported > 0 && write(&notice(unreported)).is_ok() {
                unreported = 0;
            }
            if write(&line).is_err() {
                unreported += 1;
                self.count_dropped(1);
            }
        }
    }

    /// Waits for the next line, and says how many were dropped before it. `None` when the outlet is gone.
    fn next(&self, has_failed: bool) -> Option<(Bytes, u64)> {
        let mut queue = self.queue.lock();
        queue.is_failing = has_failed;
        loop {
            if !queue.is_held
                && let Some(line) = queue.pop()
            {
                queue.busy_since = Some(Instant::now());
                return Some((line, std::mem::take(&mut queue.dropped)));
            }
            if queue.lines.is_empty() {
                queue.busy_since = None;
                self.has_written.notify_all();
            }
            if queue.is_closed {
                return None;
            }
            self.has_work.wait(&mut queue);
        }
    }

    fn count_dropped(&self, lines: u64) {
        counter!("curule.log.dropped", "destination" => self.name).increment(lines);
    }
}
