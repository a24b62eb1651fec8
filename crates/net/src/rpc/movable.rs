//! A TCP stream that can move to another runtime after it has been wrapped, for example in TLS.
//!
//! A socket is polled by the runtime that registered it. A task on another runtime would have to wait for that one.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub(super) struct Movable {
    /// `None` if a move has failed.
    stream: Option<TcpStream>,
    moves: Arc<AtomicBool>,
}

impl Movable {
    /// Once `moves` is set, the stream moves to the next runtime that uses it.
    pub(super) fn new(stream: TcpStream, moves: Arc<AtomicBool>) -> Self {
        Movable { stream: Some(stream), moves }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if let Some(stream) = self.stream.take_if(|_| self.moves.load(Ordering::Relaxed)) {
            self.moves.store(false, Ordering::Relaxed);
            self.stream = Some(TcpStream::from_std(stream.into_std()?)?);
        }
        self.stream.as_mut().map(Pin::new).ok_or(io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for Movable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Movable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use tokio::io::AsyncReadExt;

    use super::{Arc, Movable, TcpStream};

    #[test]
    fn a_moved_stream_does_not_need_its_first_runtime() {
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        for moves in [false, true] {
            let stream = runtime().block_on(TcpStream::connect(listener.local_addr().unwrap())).unwrap();
            listener.accept().unwrap().0.write_all(&[7]).unwrap();
            let read = runtime().block_on(Movable::new(stream, Arc::new(moves.into())).read_u8());
            assert_eq!(read.ok(), moves.then_some(7));
        }
    }
}
