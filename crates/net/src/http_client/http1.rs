//! One HTTP/1 request and its response, on a connection of their own.
//!
//! Invariants: parsing is as lenient as in Go's client. That is safe, because the connection is not used again. A
//! response counts even if it comes before the request was sent completely. A body that breaks off is an error.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::buf::Chain;
use bytes::{Buf, Bytes, BytesMut};
use go::quote_bytes;
use http::header::{self, HeaderName, HeaderValue};
use http::{HeaderMap, Method, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::{poll_read_buf, poll_write_buf};

use super::{Cause, HEAD_BYTES_MAX, Head, error};

/// The longest line that announces a chunk, as in Go.
const CHUNK_LINE_BYTES_MAX: usize = 4096;
/// A body up to this size is sent in one write with the head, as in Go. Simple servers read only once.
const SMALL_BODY_BYTES_MAX: usize = 4096;
/// The room for one read. Most responses are small, so it starts small and doubles.
const READ_BYTES_MIN: usize = 1024;
const READ_BYTES_MAX: usize = 64 << 10;

pub(super) struct Exchange<S> {
    stream: S,
    method: Method,
    /// What is left of the request. `None` when it has been sent, or cannot be.
    unsent: Option<Chain<Bytes, Bytes>>,
    send_error: Option<io::Error>,
    /// TLS reports a bad record before the data of earlier ones. So this error waits until that data has been read.
    record_error: Option<io::Error>,
    received: BytesMut,
    read_bytes: usize,
    /// A read has found the end of the stream.
    has_ended: bool,
    rest: Rest,
}

/// What is left of the response's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rest {
    Bytes(u64),
    UntilClose,
    FirstChunk,
    /// The rest of this chunk, and further chunks.
    Chunk(u64),
}

/// The request line and the headers. Names are in title case, unless they are among `spellings`.
pub(super) fn request_head(method: &Method, target: &str, headers: &HeaderMap, spellings: &[String]) -> Bytes {
    let mut head = format!("{method} {target} HTTP/1.1\r\n").into_bytes();
    for (name, value) in headers {
        match spellings.iter().find(|spelling| spelling.eq_ignore_ascii_case(name.as_str())) {
            Some(spelling) => head.extend_from_slice(spelling.as_bytes()),
            None => {
                for letter in name.as_str().bytes() {
                    let starts_word = matches!(head.last(), Some(b'\n' | b'-'));
                    head.push(if starts_word { letter.to_ascii_uppercase() } else { letter });
                }
            }
        }
        head.extend_from_slice(b": ");
        head.extend_from_slice(value.as_bytes());
        head.extend_from_slice(b"\r\n");
    }
    head.extend_from_slice(b"\r\n");
    head.into()
}

impl<S: AsyncRead + AsyncWrite + Unpin> Exchange<S> {
    /// The request is sent while the response is read.
    pub(super) fn new(stream: S, method: Method, head: Bytes, body: Bytes) -> Self {
        let unsent = if (1..=SMALL_BODY_BYTES_MAX).contains(&body.len()) {
            Bytes::from([head, body].concat()).chain(Bytes::new())
        } else {
            head.chain(body)
        };
        Exchange {
            stream,
            method,
            unsent: Some(unsent),
            send_error: None,
            record_error: None,
            received: BytesMut::new(),
            read_bytes: READ_BYTES_MIN,
            has_ended: false,
            rest: Rest::Bytes(0),
        }
    }

    /// Reads the head of the final response, and skips informational ones.
    pub(super) async fn head(&mut self) -> Result<Head, Cause> {
        match self.receive().await {
            Ok(0) => return Err(self.send_error.as_ref().map_or(Cause::Closed, error::from_io)),
            Err(error) => return Err(error::from_io(&error)),
            Ok(_) => {}
        }
        let mut room = HEAD_BYTES_MAX;
        loop {
            let line = self.line(&mut room).await?;
            if line.is_empty() {
                continue;
            }
            let (mut head, knows_chunks) = parse_status_line(&line).map_err(broken)?;
            head.headers = self.headers(&mut room).await?;
            if !head.status.is_informational() || head.status == StatusCode::SWITCHING_PROTOCOLS {
                self.rest = framing(&self.method, &head, knows_chunks).map_err(broken)?;
                return Ok(head);
            }
        }
    }

    /// The next piece of the body, or nothing at its end. Trailers are not read.
    pub(super) async fn chunk(&mut self) -> Result<Option<Bytes>, Cause> {
        if matches!(self.rest, Rest::FirstChunk | Rest::Chunk(0)) {
            self.rest = self.next_chunk().await?;
        }
        if self.rest == Rest::Bytes(0) {
            return Ok(None);
        }
        if self.received.is_empty() && self.receive().await.map_err(|error| error::from_io(&error))? == 0 {
            return if self.rest == Rest::UntilClose { Ok(None) } else { Err(error::unexpected_end()) };
        }
        let mut count = self.received.len();
        if let Rest::Bytes(left) | Rest::Chunk(left) = &mut self.rest {
            count = count.min(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= count as u64;
        }
        Ok(Some(self.received.split_to(count).freeze()))
    }

    /// The connection after the response to `CONNECT`. `None` if more than the head has arrived.
    pub(super) fn into_tunnel(self) -> Option<S> {
        self.received.is_empty().then_some(self.stream)
    }

    async fn headers(&mut self, room: &mut usize) -> Result<HeaderMap, Cause> {
        let mut headers = HeaderMap::new();
        // The next line may continue this one.
        let mut pending = Vec::new();
        loop {
            let line = self.line(room).await?;
            if matches!(line.first(), Some(b' ' | b'\t')) {
                if pending.is_empty() {
                    return Err(broken(format!("malformed MIME header initial line: {}", quote_bytes(&line))));
                }
                pending.push(b' ');
            } else {
                add_header(&mut headers, &pending).map_err(broken)?;
                pending.clear();
                if line.is_empty() {
                    return Ok(headers);
                }
                if !line.contains(&b':') {
                    return Err(broken(format!("malformed MIME header: missing colon: {}", quote_bytes(&line))));
                }
            }
            pending.extend_from_slice(line.trim_ascii());
        }
    }

    async fn next_chunk(&mut self) -> Result<Rest, Cause> {
        let malformed = || Cause::Broken("malformed chunked encoding".to_owned());
        let mut room = CHUNK_LINE_BYTES_MAX;
        if self.rest != Rest::FirstChunk && !self.line(&mut room).await?.is_empty() {
            return Err(malformed());
        }
        let line = self.line(&mut room).await?;
        if self.has_ended {
            return Err(error::unexpected_end());
        }
        let size = line.split(|byte| *byte == b';').next().unwrap_or_default();
        match number(size.trim_ascii_end(), 16) {
            Some(0) => Ok(Rest::Bytes(0)),
            Some(size) => Ok(Rest::Chunk(size)),
            None => Err(malformed()),
        }
    }

    /// The next line without its end. Its length is taken from `room`. As in Go, the last line needs no end.
    async fn line(&mut self, room: &mut usize) -> Result<Bytes, Cause> {
        let mut searched = 0;
        let length = loop {
            if let Some(at) = self.received[searched..].iter().position(|byte| *byte == b'\n') {
                break searched + at + 1;
            }
            searched = self.received.len();
            if searched > *room || self.receive().await.map_err(|error| error::from_io(&error))? == 0 {
                break searched;
            }
        };
        if length == 0 {
            return Err(broken("unexpected EOF"));
        }
        *room = room.checked_sub(length).ok_or_else(|| broken("the response's headers are too large"))?;
        let line = self.received.split_to(length).freeze();
        let ending = if line.ends_with(b"\r\n") { 2 } else { usize::from(line.ends_with(b"\n")) };
        Ok(line.slice(..length - ending))
    }

    /// Sends more of the request until something arrives. Returns the number of new bytes, or 0 at the end.
    async fn receive(&mut self) -> io::Result<usize> {
        self.received.reserve(self.read_bytes);
        self.read_bytes = READ_BYTES_MAX.min(self.read_bytes * 2);
        let reading = poll_fn(|cx| {
            if let Poll::Ready(sent) = self.poll_send(cx) {
                // The server may have answered and closed without reading the request.
                self.send_error = self.send_error.take().or(sent.err());
                self.unsent = None;
            }
            self.poll_read(cx)
        });

        let count = match reading.await {
            // Compat: Go needs no `close_notify`, and many servers send none.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
            read => read?,
        };
        self.has_ended = count == 0;
        Ok(count)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut read = || poll_read_buf(Pin::new(&mut self.stream), cx, &mut self.received);
        let error = match self.record_error.take() {
            Some(error) => error,
            None => match read() {
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::InvalidData => error,
                other => return other,
            },
        };

        let Poll::Ready(Ok(count @ 1..)) = read() else { return Poll::Ready(Err(error)) };
        self.record_error = Some(error);
        Poll::Ready(Ok(count))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(unsent) = &mut self.unsent else { return Poll::Ready(Ok(())) };
        while unsent.has_remaining() {
            if ready!(poll_write_buf(Pin::new(&mut self.stream), cx, unsent))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

/// Shows no bytes, since they may contain credentials.
impl<S> fmt::Debug for Exchange<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exchange").field("rest", &self.rest).finish_non_exhaustive()
    }
}

fn broken(complaint: impl fmt::Display) -> Cause {
    Cause::Broken(format!("net/http: HTTP/1.x transport connection broken: {complaint}"))
}

/// Returns a head without headers, and whether the server's version of HTTP has chunks.
fn parse_status_line(line: &[u8]) -> Result<(Head, bool), String> {
    let Some((version, text)) = cut(line, b' ') else {
        return Err(format!("malformed HTTP response {}", quote_bytes(line)));
    };
    let text = &text[text.iter().take_while(|byte| **byte == b' ').count()..];
    let (code, reason) = cut(text, b' ').map_or((text, None), |(code, reason)| (code, Some(reason)));
    let status =
        StatusCode::from_bytes(code).map_err(|_| format!("malformed HTTP status code {}", quote_bytes(code)))?;
    let Some(&[major @ b'0'..=b'9', b'.', minor @ b'0'..=b'9']) = version.strip_prefix(b"HTTP/") else {
        return Err(format!("malformed HTTP version {}", quote_bytes(version)));
    };
    let reason = reason.map(|reason| String::from_utf8_lossy(reason).into_owned());
    Ok((Head { status, reason, headers: HeaderMap::new() }, (major, minor) >= (b'1', b'1')))
}

fn add_header(headers: &mut HeaderMap, line: &[u8]) -> Result<(), String> {
    let Some((name, value)) = cut(line, b':') else { return Ok(()) };
    // Compat: Go accepts spaces in a name, and older versions accept any bytes. Such a header has no meaning.
    let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name), HeaderValue::from_bytes(value.trim_ascii())) else {
        return Ok(());
    };
    headers.try_append(name, value).map(drop).map_err(|_| "the response has too many headers".to_owned())
}

/// Where the body ends (RFC 9112, section 6.3).
fn framing(method: &Method, head: &Head, knows_chunks: bool) -> Result<Rest, String> {
    let is_tunnel = method == Method::CONNECT && head.status.is_success();
    if method == Method::HEAD || is_tunnel || matches!(head.status.as_u16(), 101 | 204 | 304) {
        return Ok(Rest::Bytes(0));
    }
    // Compat: Go ignores the header in HTTP/1.0.
    if knows_chunks && let Some(coding) = elements(&head.headers, header::TRANSFER_ENCODING).last() {
        return Ok(if coding.eq_ignore_ascii_case(b"chunked") { Rest::FirstChunk } else { Rest::UntilClose });
    }
    let mut lengths = elements(&head.headers, header::CONTENT_LENGTH);
    // Compat: an empty length counts as none.
    let Some(first) = lengths.next() else { return Ok(Rest::UntilClose) };
    let length = number(first, 10).ok_or_else(|| format!("bad Content-Length {}", quote_bytes(first)))?;
    if lengths.any(|other| number(other, 10) != Some(length)) {
        return Err("http: message cannot contain multiple Content-Length headers".to_owned());
    }
    Ok(Rest::Bytes(length))
}

/// The elements of a header that is a list, without empty ones.
pub(super) fn elements(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let parts = headers.get_all(name).into_iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    parts.map(<[u8]>::trim_ascii).filter(|part| !part.is_empty())
}

fn number(digits: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()
}

fn cut(text: &[u8], mark: u8) -> Option<(&[u8], &[u8])> {
    let at = text.iter().position(|byte| *byte == mark)?;
    Some((&text[..at], &text[at + 1..]))
}

#[cfg(test)]
mod tests;
