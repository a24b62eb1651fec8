//! The connection under a session. It collects the frames of all streams, so that many calls share one write.
//!
//! The multiplexing library flushes after each frame. That is ignored here, and the session flushes instead.
//!
//! Invariants: the collected bytes are bounded, and an idle connection holds no buffer for them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use futures_util::io::{AsyncRead as FuturesRead, AsyncWrite as FuturesWrite};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};

use super::stream::Watched;

/// The library reads a frame in two pieces. With a buffer, a small frame takes one system call.
const READ_AHEAD_BYTES: usize = 2 << 10;
/// Once this much is collected, it is written without waiting for the session.
const COLLECTED_BYTES_MAX: usize = 32 << 10;

/// Clones share the connection. Only the task of the session uses them, so the lock is never contended.
pub(super) struct Carrier<S>(Arc<Mutex<Buffered<S>>>);

struct Buffered<S> {
    stream: BufReader<Watched<S>>,
    collected: BytesMut,
    /// Something was written since the last complete flush.
    needs_flush: bool,
}

impl<S> Clone for Carrier<S> {
    fn clone(&self) -> Self {
        Carrier(Arc::clone(&self.0))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Carrier<S> {
    pub(super) fn new(stream: Watched<S>) -> Self {
        let stream = BufReader::with_capacity(READ_AHEAD_BYTES, stream);
        Carrier(Arc::new(Mutex::new(Buffered { stream, collected: BytesMut::new(), needs_flush: false })))
    }

    /// How many bytes are collected. `None` if no flush is needed.
    pub(super) fn unflushed(&self) -> Option<usize> {
        let buffered = self.0.lock();
        buffered.needs_flush.then_some(buffered.collected.len())
    }

    /// Sends everything that was collected.
    pub(super) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        if buffered.needs_flush {
            ready!(buffered.poll_drain(cx))?;
            ready!(Pin::new(&mut buffered.stream).poll_flush(cx))?;
            (buffered.collected, buffered.needs_flush) = (BytesMut::new(), false);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Buffered<S> {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.collected.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.collected))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.collected.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> FuturesRead for Carrier<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut out = ReadBuf::new(out);
        ready!(Pin::new(&mut self.0.lock().stream).poll_read(cx, &mut out))?;
        Poll::Ready(Ok(out.filled().len()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> FuturesWrite for Carrier<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut buffered = self.0.lock();
        if buffered.collected.len() >= COLLECTED_BYTES_MAX {
            ready!(buffered.poll_drain(cx))?;
        }
        let taken = &bytes[..bytes.len().min(COLLECTED_BYTES_MAX)];
        buffered.collected.extend_from_slice(taken);
        buffered.needs_flush = true;
        Poll::Ready(Ok(taken.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.0.lock().stream).poll_shutdown(cx)
    }
}
