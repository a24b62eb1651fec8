//! A client's connection with two users: one reads and writes, the other waits for the client to disconnect.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use platform::sockets::UnixStream;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

#[derive(Clone)]
pub(super) enum Socket {
    Tcp(Arc<TcpStream>),
    Unix(Arc<UnixStream>),
}

impl Socket {
    /// Returns when the connection has failed, as it does if a client that has disconnected is sent something.
    pub(super) async fn failed(&self) {
        // An error means that the runtime is shutting down.
        let _ = match self {
            Socket::Tcp(stream) => stream.ready(Interest::ERROR).await,
            Socket::Unix(stream) => stream.ready(Interest::ERROR).await,
        };
    }

    /// The first bytes that have arrived, which stay unread.
    pub(super) async fn peek(&self, first: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.peek(first).await,
            // Only needed for TLS, which Unix sockets do not have.
            Socket::Unix(_) => Ok(0),
        }
    }

    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Socket::Tcp(stream) => stream.poll_read_ready(cx),
            Socket::Unix(stream) => stream.poll_read_ready(cx),
        }
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Socket::Tcp(stream) => stream.poll_write_ready(cx),
            Socket::Unix(stream) => stream.poll_write_ready(cx),
        }
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.try_write(bytes),
            Socket::Unix(stream) => stream.try_write(bytes),
        }
    }

    fn try_write_vectored(&self, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.try_write_vectored(parts),
            Socket::Unix(stream) => stream.try_write_vectored(parts),
        }
    }

    /// Waits until the socket is writable, and writes as much as it takes.
    fn poll_try(&self, cx: &mut Context<'_>, write: impl Fn(&Self) -> io::Result<usize>) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.poll_write_ready(cx))?;
            match write(self) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                done => return Poll::Ready(done),
            }
        }
    }
}

/// Up to this total length, parts are copied into one buffer first: a single write costs the kernel less.
const WHOLE_BYTES: usize = 1024;

/// Checks the result of a read. If it did not fill the buffer, nothing is left to read. Then this returns `WouldBlock`,
/// as the next read would, which saves that read.
fn all(read: io::Result<usize>, buf: &ReadBuf<'_>, some: &mut bool) -> io::Result<()> {
    let read = read?;
    *some = read > 0;
    if *some && buf.remaining() > 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_read_ready(cx))?;
            let mut some = false;
            let read = match &*self {
                Socket::Tcp(stream) => {
                    stream.try_io(Interest::READABLE, || all(stream.try_read_buf(buf), buf, &mut some))
                }
                Socket::Unix(stream) => {
                    stream.try_io(Interest::READABLE, || all(stream.try_read_buf(buf), buf, &mut some))
                }
            };
            match read {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && !some => {}
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(error)),
                _ => return Poll::Ready(Ok(())),
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_try(cx, |socket| socket.try_write(buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = bufs.iter().map(|buf| buf.len()).sum();
        let mut whole = [0; WHOLE_BYTES];
        let Some(whole) = whole.get_mut(..length) else {
            return self.poll_try(cx, |socket| socket.try_write_vectored(bufs));
        };
        let mut rest = &mut *whole;
        for buf in bufs {
            let (room, behind) = std::mem::take(&mut rest).split_at_mut(buf.len());
            room.copy_from_slice(buf);
            rest = behind;
        }
        self.poll_try(cx, |socket| socket.try_write(whole))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Closes the write side.
    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = match &*self {
            Socket::Tcp(stream) => SockRef::from(&**stream).shutdown(std::net::Shutdown::Write),
            Socket::Unix(stream) => SockRef::from(&**stream).shutdown(std::net::Shutdown::Write),
        };
        match done {
            // The client has already disconnected.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            done => Poll::Ready(done),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::Socket;

    #[tokio::test]
    async fn writing_tells_a_disconnect_from_a_half_close() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = Socket::Tcp(std::sync::Arc::new(listener.accept().await.unwrap().0));
        client.shutdown().await.unwrap();
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
        server.write_all(b"a").await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b'a');
        assert_eq!(server.failed().now_or_never(), None);
        drop(client);
        server.write_all(b"b").await.unwrap();
        server.failed().await;
    }
}
