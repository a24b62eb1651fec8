//! Timeouts for clients that send a request body or read a response too slowly.
//!
//! Invariants: a client that transfers nothing is dropped after [`STALL_TIMEOUT`]. One that is slower than
//! [`BYTES_PER_SECOND`] uses up that time bit by bit, so that no client can hold a connection forever by sending a byte
//! now and then. At any speed, a transfer fails after `http_config.read_timeout` or `write_timeout`, counted from the
//! first time that we wait for the client.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// How long a client may transfer nothing.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The average rate that a slow client must reach.
const BYTES_PER_SECOND: u64 = 4096;

/// The time that one client has left.
pub(super) struct Pace {
    patience: Duration,
    /// The limit of a whole transfer.
    timeout: Duration,
    /// When the current transfer first waited for the client.
    since: Option<Instant>,
    /// `None` until some of the time is used.
    used: Option<Box<Used>>,
}

struct Used {
    left: Duration,
    /// While the client is waited for: since when, and the timer.
    wait: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl Pace {
    pub(super) fn new(patience: Duration, timeout: Duration) -> Self {
        Pace { patience, timeout, since: None, used: None }
    }

    /// Call this when waiting for the client. Ready when its time is used up.
    pub(super) fn poll_over(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let now = Instant::now();
        let Some(rest) = self.timeout.checked_sub(now - *self.since.get_or_insert(now)) else { return Poll::Ready(()) };
        let used = self.used.get_or_insert_with(|| Box::new(Used { left: self.patience, wait: None }));
        let (_, alarm) = used.wait.get_or_insert_with(|| (now, Box::pin(sleep_until(now + used.left.min(rest)))));
        alarm.as_mut().poll(cx)
    }

    /// The transfer is complete. The next one has the whole timeout again.
    pub(super) fn finish(&mut self) {
        self.moved(0);
        self.since = None;
    }

    /// Records that the client transferred this many bytes.
    pub(super) fn moved(&mut self, bytes: usize) {
        let Some(used) = &mut self.used else { return };
        if let Some((began, _)) = used.wait.take() {
            used.left = used.left.saturating_sub(began.elapsed());
        }
        used.left += Duration::from_millis((bytes as u64).saturating_mul(1000) / BYTES_PER_SECOND);
        if used.left >= self.patience {
            self.used = None;
        }
    }
}

/// A stream that fails with a timeout if the client reads too slowly. A flush completes a transfer.
pub(super) struct Paced<S> {
    stream: S,
    pace: Pace,
}

impl<S> Paced<S> {
    pub(super) fn new(stream: S, patience: Duration, timeout: Duration) -> Self {
        Paced { stream, pace: Pace::new(patience, timeout) }
    }

    fn follow<T>(&mut self, cx: &mut Context<'_>, step: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match step {
            Poll::Pending => self.pace.poll_over(cx).map(|()| Err(io::ErrorKind::TimedOut.into())),
            ready => ready,
        }
    }

    fn follow_write(&mut self, cx: &mut Context<'_>, step: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(written)) = step {
            self.pace.moved(written);
        }
        self.follow(cx, step)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let step = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.follow_write(cx, step)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let step = Pin::new(&mut self.stream).poll_flush(cx);
        if step.is_ready() {
            self.pace.finish();
        }
        self.follow(cx, step)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let step = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.follow(cx, step)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let step = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.follow_write(cx, step)
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::{Instant, sleep};

    use super::{BYTES_PER_SECOND, Paced};

    const STALL_TIMEOUT: Duration = Duration::from_millis(500);

    /// Writes a response of this size to a client that reads one chunk after each pause.
    async fn write(bytes: usize, part: usize, pause: Duration) -> io::Result<()> {
        let (mut client, server) = tokio::io::duplex(part);
        let reading = tokio::spawn(async move {
            let mut taken = vec![0; part];
            loop {
                sleep(pause).await;
                if client.read_exact(&mut taken).await.is_err() {
                    return;
                }
            }
        });
        let written = Paced::new(server, STALL_TIMEOUT, Duration::MAX).write_all(&vec![0; bytes]).await;
        reading.abort();
        written
    }

    #[tokio::test]
    async fn a_client_that_reads_too_slowly_times_out() {
        let start = Instant::now();
        // Nothing at all.
        assert_eq!(write(100, 10, STALL_TIMEOUT * 1000).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(start.elapsed() >= STALL_TIMEOUT);
        // The client reads small chunks and would need a long time for the whole response.
        assert_eq!(write(1_000_000, 10, STALL_TIMEOUT / 10).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_slow_client_that_goes_on_is_served() {
        // Each chunk earns more time than it takes to read, and the total exceeds the stall timeout.
        let part = usize::try_from(BYTES_PER_SECOND).unwrap() * 100;
        let start = Instant::now();
        write(part * 20, part, STALL_TIMEOUT / 10).await.unwrap();
        assert!(start.elapsed() > STALL_TIMEOUT);
    }
}
