//! Asks clients to repeat a malformed HTTP/2 request with HTTP/1.1.
//!
//! `curl` chooses HTTP/2 and sends `?filter=Status=="passing"` with raw quotes. Consul accepts that, and so do we with
//! HTTP/1 (`http1/target.rs`). The HTTP/2 library resets such a stream with `PROTOCOL_ERROR` before we see it. [`Fallback`]
//! changes that code to `HTTP_1_1_REQUIRED`, which makes `curl` and browsers retry (RFC 9113, 7).
//!
//! Invariants: only the last byte of an outgoing `RST_STREAM` frame is ever changed.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const HEADER_BYTES: usize = 9;
const RST_STREAM: u8 = 3;
const PROTOCOL_ERROR: u8 = 1;
const HTTP_1_1_REQUIRED: u8 = 13;

/// The server's side of an HTTP/2 connection.
pub(super) struct Fallback<S> {
    stream: S,
    position: Position,
}

/// A position in a sequence of frames.
#[derive(Clone, Copy, Default)]
struct Position {
    header: [u8; HEADER_BYTES],
    /// Bytes of the current frame so far, including its header.
    offset: usize,
}

impl Position {
    /// Moves past `bytes`. Calls `found` with the index of each byte that ends a `RST_STREAM` frame.
    fn advance(&mut self, bytes: &[u8], mut found: impl FnMut(usize)) {
        let mut at = 0;
        while at < bytes.len() {
            let step = match self.header.get_mut(self.offset) {
                Some(byte) => {
                    *byte = bytes[at];
                    1
                }
                None => (self.frame_len() - self.offset).min(bytes.len() - at),
            };
            at += step;
            self.offset += step;
            if self.offset == self.frame_len() {
                self.offset = 0;
                if self.header[3] == RST_STREAM {
                    found(at - 1);
                }
            }
        }
    }

    fn frame_len(&self) -> usize {
        HEADER_BYTES + self.header[..3].iter().fold(0, |length, byte| length << 8 | usize::from(*byte))
    }
}

impl<S> Fallback<S> {
    pub(super) fn new(stream: S) -> Self {
        Fallback { stream, position: Position::default() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Fallback<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Fallback<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let (mut bytes, mut ahead) = (std::borrow::Cow::Borrowed(buf), self.position);
        ahead.advance(buf, |at| {
            if buf[at] == PROTOCOL_ERROR {
                bytes.to_mut()[at] = HTTP_1_1_REQUIRED;
            }
        });
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &bytes))?;
        self.position.advance(&buf[..written], |_| {});
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::{Fallback, HTTP_1_1_REQUIRED, PROTOCOL_ERROR, RST_STREAM};

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[kind, 0, 0, 0, 0, 1], payload].concat()
    }

    #[tokio::test]
    async fn only_protocol_errors_change_however_writes_are_split() {
        let reset = |code| frame(RST_STREAM, &[0, 0, 0, code]);
        // An empty frame, data that looks like resets, the reset in question, and one with another code.
        let frames =
            |code| [frame(4, &[]), frame(0, &reset(PROTOCOL_ERROR).repeat(30)), reset(code), reset(8)].concat();
        for size in [1, 2, 5, 13, 1000] {
            let (mut client, server) = tokio::io::duplex(size);
            let (sent, mut received) = (frames(PROTOCOL_ERROR), Vec::new());
            tokio::spawn(async move { Fallback::new(server).write_all(&sent).await });
            client.read_to_end(&mut received).await.unwrap();
            assert_eq!(received, frames(HTTP_1_1_REQUIRED), "{size}");
        }
    }
}
