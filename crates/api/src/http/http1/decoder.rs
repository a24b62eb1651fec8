//! Splits the bytes of an HTTP/1 connection into requests. Nothing else decides where a request ends.
//!
//! Invariants: the requests do not depend on how the bytes were split into packets; only request lines are ever
//! changed; a request whose length is in doubt is refused; no byte is searched more than a few times.
//! Not here: sockets and clocks.

use std::mem::MaybeUninit;

use bytes::{Buf, BytesMut};
use http::{Method, Version};
use httparse::{Header, Status};

use super::chunked::Chunked;
use super::error::{BodyError, HeadError};
use super::target;
use crate::http::head::{Head, ascii};

const HEADERS_MAX: usize = 100;
/// Some clients send a line break after a body. This many are skipped before a request.
const LINE_BREAKS_MAX: usize = 1024;

/// What a client has sent, and has not been decoded yet.
#[derive(Default)]
pub(super) struct Decoder {
    /// Has no allocation between requests.
    unread: BytesMut,
    /// How much of an incomplete head has been searched for its end.
    searched: usize,
}

/// The body of a request.
pub(super) enum Content<'a> {
    /// It has arrived with its head.
    Whole(&'a [u8]),
    /// [`Decoder::body`] must be called until it has ended.
    Coming {
        rest: Rest,
        /// The client waits for `100 Continue`.
        is_held_back: bool,
    },
}

/// The part of a body that has not been decoded yet.
pub(super) enum Rest {
    Bytes(u64),
    Chunks(Chunked),
}

impl Rest {
    pub(super) fn length(&self) -> Option<u64> {
        match self {
            Rest::Bytes(length) => Some(*length),
            Rest::Chunks(chunked) => chunked.has_ended().then_some(0),
        }
    }
}

impl Decoder {
    /// Append the client's bytes here.
    pub(super) fn input(&mut self) -> &mut BytesMut {
        &mut self.unread
    }

    /// Whether anything has arrived besides the line breaks that may come before a request.
    pub(super) fn has_input(&self) -> bool {
        self.line_breaks() < self.unread.len()
    }

    /// Whether the last call of [`Decoder::head`] found a part of a head.
    pub(super) fn is_in_head(&self) -> bool {
        self.searched > 0
    }

    /// Calls `take` with the next request, if its head has arrived. The flag says whether another one may follow.
    pub(super) fn head<T>(
        &mut self,
        bytes_max: usize,
        take: impl FnOnce(&Head<'_>, Content<'_>, bool) -> T,
    ) -> Result<Option<T>, HeadError> {
        if !self.is_in_head() {
            if !self.has_input() {
                return Ok(None);
            }
            self.unread.advance(self.line_breaks());
            if matches!(self.unread[0], b'\r' | b'\n') {
                return Err(HeadError::Malformed);
            }
        } else if !has_empty_line(&self.unread[self.searched.saturating_sub(2)..]) {
            return self.incomplete(bytes_max);
        }
        target::escape(&mut self.unread);
        let mut room = [MaybeUninit::uninit(); HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut []);
        let head_length = match parsed.parse_with_uninit_headers(&self.unread, &mut room) {
            Ok(Status::Complete(length)) if length <= bytes_max => length,
            Ok(Status::Partial) => return self.incomplete(bytes_max),
            Ok(Status::Complete(_)) | Err(httparse::Error::TooManyHeaders) => return Err(HeadError::TooLarge),
            Err(_) => return Err(HeadError::Malformed),
        };
        let method = Method::from_bytes(parsed.method.unwrap_or_default().as_bytes());
        let method = method.map_err(|_| HeadError::Malformed)?;
        let version = if parsed.version == Some(1) { Version::HTTP_11 } else { Version::HTTP_10 };
        let (path, query) = target::split(parsed.path.unwrap_or_default())?;
        let framing = Framing::read(parsed.headers, version)?;
        let head = Head { method, version, path, query, headers: parsed.headers };
        let whole = framing.rest.length().and_then(|length| self.unread[head_length..].get(..length.try_into().ok()?));
        let coming = Content::Coming { rest: framing.rest, is_held_back: framing.is_held_back };
        let taken = take(&head, whole.map_or(coming, Content::Whole), framing.is_persistent);
        self.consume(head_length + whole.map_or(0, <[u8]>::len));
        Ok(Some(taken))
    }

    /// As much of a body as has arrived. It has ended when the length of `rest` is zero.
    pub(super) fn body(&mut self, rest: &mut Rest) -> Result<Vec<u8>, BodyError> {
        let mut piece = Vec::new();
        let used = match rest {
            Rest::Bytes(length) => take_data(&self.unread, length, &mut piece),
            Rest::Chunks(chunked) => chunked.decode(&self.unread, &mut piece)?,
        };
        if rest.length() == Some(0) {
            self.consume(used);
        } else {
            // Keeps the allocation for the next read.
            self.unread.advance(used);
        }
        Ok(piece)
    }

    fn line_breaks(&self) -> usize {
        self.unread.iter().take(LINE_BREAKS_MAX).take_while(|byte| matches!(byte, b'\r' | b'\n')).count()
    }

    fn incomplete<T>(&mut self, bytes_max: usize) -> Result<Option<T>, HeadError> {
        self.searched = self.unread.len();
        if self.searched < bytes_max { Ok(None) } else { Err(HeadError::TooLarge) }
    }

    fn consume(&mut self, length: usize) {
        self.searched = 0;
        self.unread.advance(length);
        if self.unread.is_empty() {
            self.unread = BytesMut::new();
        }
    }
}

/// Moves up to `length` bytes from `input` to `out`, subtracts them, and returns their number.
pub(super) fn take_data(input: &[u8], length: &mut u64, out: &mut Vec<u8>) -> usize {
    let count = usize::try_from(*length).map_or(input.len(), |length| length.min(input.len()));
    out.extend_from_slice(&input[..count]);
    *length -= count as u64;
    count
}

fn has_empty_line(bytes: &[u8]) -> bool {
    (0..bytes.len()).any(|at| matches!(bytes[at..], [b'\n', b'\n', ..] | [b'\n', b'\r', b'\n', ..]))
}

/// What the headers say about the body and the connection.
struct Framing {
    rest: Rest,
    is_held_back: bool,
    is_persistent: bool,
}

impl Framing {
    /// Hides `Content-Length` from the handlers if the body is chunked.
    fn read(headers: &mut [Header<'_>], version: Version) -> Result<Framing, HeadError> {
        let (mut length, mut is_chunked, mut is_held_back) = (None, false, false);
        let (mut closes, mut keeps_alive) = (false, version == Version::HTTP_11);
        for Header { name, value } in &*headers {
            let is = |wanted| name.eq_ignore_ascii_case(wanted);
            if is("host") {
                if !value.iter().all(|byte| byte.is_ascii_alphanumeric() || b".:-[]_~%!$&'()*+,;=".contains(byte)) {
                    return Err(HeadError::Host);
                }
            } else if is("content-length") {
                let digits = ascii(value).filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
                // Compat: the limit is that of Go's `int64`.
                let given = digits.and_then(|text| text.parse::<i64>().ok()).ok_or(HeadError::Malformed)?;
                if length.replace(given).is_some_and(|earlier| earlier != given) {
                    return Err(HeadError::Malformed);
                }
            } else if is("transfer-encoding") {
                if version == Version::HTTP_10 {
                    return Err(HeadError::Malformed);
                }
                if is_chunked || !value.eq_ignore_ascii_case(b"chunked") {
                    return Err(HeadError::Encoding);
                }
                is_chunked = true;
            } else if is("expect") && !value.is_empty() {
                if !lists(value, "100-continue") {
                    return Err(HeadError::Expectation);
                }
                is_held_back = version == Version::HTTP_11;
            } else if is("connection") {
                closes |= lists(value, "close");
                keeps_alive |= lists(value, "keep-alive");
            }
        }
        if is_chunked && length.is_some() {
            // A proxy may have used the other header, so nothing after this request is trusted (RFC 9112, 6.1).
            closes = true;
            let lengths = headers.iter_mut().filter(|header| header.name.eq_ignore_ascii_case("content-length"));
            lengths.for_each(|header| *header = httparse::EMPTY_HEADER);
        }
        let rest = if is_chunked {
            Rest::Chunks(Chunked::default())
        } else {
            Rest::Bytes(length.map_or(0, i64::unsigned_abs))
        };
        Ok(Framing { rest, is_held_back, is_persistent: keeps_alive && !closes })
    }
}

/// Whether a header's value has this item among others, with commas between them.
pub(super) fn lists(value: &[u8], item: &str) -> bool {
    value.split(|byte| *byte == b',').any(|listed| listed.trim_ascii().eq_ignore_ascii_case(item.as_bytes()))
}

#[cfg(test)]
mod tests;
