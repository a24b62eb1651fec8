//! Adapters between the asynchronous read and write traits of tokio, which we use, and those of the multiplexing
//! library.
//!
//! Invariants: the adapters pass data, EOF and errors through unchanged; a shutdown closes only the write half.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use futures_util::io::{AsyncRead as FuturesRead, AsyncWrite as FuturesWrite};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::pulse::Pulse;

/// A connection, or a stream of a session. Shutting it down ends the writing half only.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// A connection of any kind.
pub type BoxedStream = Box<dyn ByteStream>;

/// A connection that records its reads and writes in a [`Pulse`].
pub(super) struct Watched<S> {
    stream: S,
    pulse: Arc<Pulse>,
}

impl<S> Watched<S> {
    pub(super) fn new(stream: S, pulse: Arc<Pulse>) -> Watched<S> {
        Watched { stream, pulse }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_read(cx, out))?;
        self.pulse.heard();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.pulse.wrote(written.is_ready());
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// One stream of a session, with the traits of tokio.
pub(super) struct MuxStream {
    stream: yamux::Stream,
}

impl MuxStream {
    pub(super) fn new(stream: yamux::Stream) -> MuxStream {
        MuxStream { stream }
    }

    /// Acknowledges a stream that the other side opened.
    ///
    /// Compat: Consul's client gives up a whole session when one of its streams is not acknowledged within 75 seconds,
    /// and has no more than 256 such streams. The library acknowledges with the first response, which may take ten
    /// minutes for a blocking query. Writing zero bytes acknowledges the stream at once.
    pub(super) fn acknowledge(&mut self) {
        let mut cx = Context::from_waker(Waker::noop());
        // A new stream has room for a frame; if not, the connection is gone.
        let _ = Pin::new(&mut self.stream).poll_write(&mut cx, &[]);
    }

    /// Whether the stream is open with nothing to read, so that it can be used for another call.
    pub(super) fn is_quiet(&mut self) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        let mut byte = [0];
        Pin::new(&mut self.stream).poll_read(&mut cx, &mut byte).is_pending()
    }

    /// Ends our half of the stream properly. A stream that is dropped without this is reset.
    pub(super) fn end(&mut self) {
        let mut cx = Context::from_waker(Waker::noop());
        // If there is no room for this frame, the stream is reset when it is dropped.
        let _ = Pin::new(&mut self.stream).poll_close(&mut cx);
    }

    /// Discards what has arrived. Returns whether the stream has ended.
    pub(super) fn is_drained(&mut self) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        let mut waste = [0; 4096];
        loop {
            match Pin::new(&mut self.stream).poll_read(&mut cx, &mut waste) {
                Poll::Pending => return false,
                Poll::Ready(Ok(0) | Err(_)) => return true,
                Poll::Ready(Ok(_)) => {}
            }
        }
    }
}

impl AsyncRead for MuxStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, out.initialize_unfilled()))?;
        out.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MuxStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}
