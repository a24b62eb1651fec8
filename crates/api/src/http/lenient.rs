//! Accepts request targets as people type them: `curl 'http://…/v1/agent/checks?filter=Status=="passing"'`.
//!
//! The HTTP library refuses targets with raw quotes, angle brackets and the like; Consul's server takes them.
//! [`Lenient`] percent-encodes such bytes of a request's first line on their way in.
//!
//! Invariants: only the first line of a request is changed. Its position is known: the end of the head is found here,
//! and the HTTP library reports the length of the body. After bytes that do not fit (pipelined requests, bodies of
//! unknown length), the rest of the connection is passed on unchanged.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::progress::Progress;

/// The position in the bytes that a client sends.
enum ParseState {
    /// In the first line of a request.
    FirstLine,
    /// In the rest of the head, after this many consecutive line ends. Two of them end it.
    Head { newlines: u8 },
    /// In the body, after this many bytes.
    Body { seen: u64 },
    /// Unknown: nothing is changed any more.
    Lost,
}

pub(super) struct Lenient<S> {
    stream: S,
    place: ParseState,
    progress: Progress,
    /// Bytes to read before those of `stream`, and how many of them were already read.
    pending: Vec<u8>,
    taken: usize,
}

impl<S> Lenient<S> {
    pub(super) fn new(stream: S, progress: Progress) -> Self {
        progress.set_body_length(None);
        Lenient { stream, place: ParseState::FirstLine, progress, pending: Vec::new(), taken: 0 }
    }

    /// Starts with `bytes`, which have already been read from the stream.
    pub(super) fn after(mut self, bytes: Vec<u8>) -> Self {
        self.pending = self.follow(&bytes).unwrap_or(bytes);
        self
    }

    /// What has been taken from the stream but not passed on.
    pub(super) fn unread(&self) -> &[u8] {
        &self.pending[self.taken..]
    }

    /// Updates the position for the bytes that were read. Returns them encoded if that was necessary.
    fn follow(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        if let ParseState::Body { seen } = self.place {
            match self.progress.body_length() {
                Some(length) if length == seen => {
                    self.progress.set_body_length(None);
                    self.place = ParseState::FirstLine;
                }
                None => self.place = ParseState::Lost,
                _ => {}
            }
        }
        let mut encoded = None;
        let mut at = 0;
        while at < bytes.len() {
            match &mut self.place {
                ParseState::FirstLine => {
                    let line =
                        bytes[at..].iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |end| at + end + 1);
                    if bytes[at..line].iter().copied().any(is_refused) {
                        encoded = Some(encode(&bytes[..line], &bytes[line..]));
                    }
                    if bytes[line - 1] == b'\n' {
                        self.place = ParseState::Head { newlines: 1 };
                    }
                    at = line;
                }
                ParseState::Head { newlines } => {
                    match bytes[at] {
                        b'\n' => *newlines += 1,
                        b'\r' => {}
                        _ => *newlines = 0,
                    }
                    at += 1;
                    if *newlines == 2 {
                        self.place = ParseState::Body { seen: 0 };
                    }
                }
                ParseState::Body { seen } => {
                    *seen += (bytes.len() - at) as u64;
                    if self.progress.body_length().is_some_and(|length| *seen > length) {
                        self.place = ParseState::Lost;
                    }
                    break;
                }
                ParseState::Lost => break,
            }
        }
        encoded
    }
}

/// Bytes that must be escaped in a request target (RFC 3986, section 2), except spaces and line ends.
pub(super) fn is_refused(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' | 0x80..)
}

fn encode(line: &[u8], rest: &[u8]) -> Vec<u8> {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let mut out = Vec::with_capacity(line.len() + rest.len() + 64);
    for &byte in line {
        if is_refused(byte) {
            out.extend_from_slice(&[b'%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
        } else {
            out.push(byte);
        }
    }
    out.extend_from_slice(rest);
    out
}

impl<S: AsyncRead + Unpin> AsyncRead for Lenient<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.pending.is_empty() {
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            this.progress.note_bytes();
            match this.follow(&buf.filled()[before..]) {
                None => return Poll::Ready(Ok(())),
                Some(encoded) => {
                    buf.set_filled(before);
                    (this.pending, this.taken) = (encoded, 0);
                }
            }
        }
        this.progress.note_bytes();
        let left = this.unread();
        let fits = left.len().min(buf.remaining());
        buf.put_slice(&left[..fits]);
        this.taken += fits;
        if this.taken == this.pending.len() {
            (this.pending, this.taken) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Lenient<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::Lenient;
    use crate::http::progress::Progress;

    /// What comes out when the pieces arrive one by one, with the body lengths that the library reports
    /// after the piece that completes each head.
    fn through(pieces: &[(&str, Option<Option<u64>>)]) -> String {
        let progress = Progress::default();
        let mut lenient = Lenient::new(tokio::io::empty(), progress.clone());
        let mut out = String::new();
        for (piece, told) in pieces {
            match lenient.follow(piece.as_bytes()) {
                Some(encoded) => out.push_str(std::str::from_utf8(&encoded).unwrap()),
                None => out.push_str(piece),
            }
            if let Some(told) = told {
                progress.set_body_length(*told);
            }
        }
        out
    }

    #[test]
    fn only_first_lines_are_encoded() {
        let head = "GET /a?filter=b==\"c\" HTTP/1.1\r\nHost: \"h\"\r\n\r\n";
        let plain = "GET /a?filter=b==%22c%22 HTTP/1.1\r\nHost: \"h\"\r\n\r\n";
        assert_eq!(through(&[(head, Some(Some(0))), (head, Some(Some(0)))]), format!("{plain}{plain}"));
        let put = "PUT /<> HTTP/1.1\r\nContent-Length: 4\r\n\r\n";
        let puts = "PUT /%3C%3E HTTP/1.1\r\nContent-Length: 4\r\n\r\n";
        assert_eq!(
            through(&[(put, Some(Some(4))), ("\"a", None), ("b\"", None), (head, None)]),
            format!("{puts}\"ab\"{plain}")
        );
    }

    #[test]
    fn data_with_unknown_framing_is_unchanged() {
        let head = "GET /\" HTTP/1.1\r\n\r\n";
        let chunked = "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";
        assert_eq!(through(&[(chunked, Some(None)), (head, None)]), format!("{chunked}{head}"));
        let two = format!("GET / HTTP/1.1\r\n\r\n{head}");
        assert_eq!(through(&[(&two, Some(Some(0))), (head, None)]), format!("{two}{head}"));
        let more = "PUT / HTTP/1.1\r\nContent-Length: 1\r\n\r\n";
        assert_eq!(
            through(&[(more, Some(Some(1))), ("xGET /\"", None), (head, None)]),
            format!("{more}xGET /\"{head}")
        );
    }

    #[tokio::test]
    async fn small_readers_get_all_of_it() {
        let head = "GET /\"\u{fc}\" HTTP/1.1\r\n\r\n";
        let (read_before, rest) = head.as_bytes().split_at(7);
        let mut lenient = Lenient::new(rest, Progress::default()).after(read_before.to_vec());
        let mut out = Vec::new();
        let mut piece = [0; 5];
        for _ in 0..100 {
            let read = lenient.read(&mut piece).await.unwrap();
            out.extend_from_slice(&piece[..read]);
        }
        assert_eq!(out, b"GET /%22%C3%BC%22 HTTP/1.1\r\n\r\n");
    }
}
