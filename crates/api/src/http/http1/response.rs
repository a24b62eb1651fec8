//! Encodes the head of an HTTP/1 response.
//!
//! Invariants: only this file writes the headers that say where a response ends, whatever `http_config.response_headers`
//! contains.

use std::cell::RefCell;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::StatusCode;

use super::decoder::lists;
use crate::http::encode::{Contents, Wire};

/// Room for the usual headers.
pub(in crate::http) const HEAD_BYTES: usize = 448;
/// A body up to this size is copied behind the head. Larger ones stay shared between their clients.
const TOGETHER_BYTES: usize = 4 << 10;

/// What a request says about how to send its response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Framing {
    /// HTTP/1.0 has no chunks.
    pub(super) is_old: bool,
    /// The response to `HEAD` has no body.
    pub(super) is_head: bool,
    pub(super) after: After,
}

impl Framing {
    /// For a request that could not be read.
    pub(super) const REFUSAL: Framing = Framing { is_old: false, is_head: false, after: After::Linger };
}

/// What the connection does after a response. If there are reasons for two of these, the later one holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum After {
    Read,
    Close,
    /// Closes, although a part of the request is unread.
    Linger,
}

pub(super) struct Encoded {
    /// The head, and a small body.
    pub(super) first: Vec<u8>,
    pub(super) rest: Contents,
    pub(super) is_chunked: bool,
    pub(super) after: After,
}

pub(super) fn encode(wire: Wire, framing: Framing) -> Encoded {
    let (head, body) = wire.into_parts();
    let length = if let Contents::Whole(body) = &body { Some(body.len()) } else { None };
    let is_bodiless = matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let sends_body = !is_bodiless && !framing.is_head;
    let is_chunked = sends_body && length.is_none() && !framing.is_old;
    let mut first = Vec::with_capacity(HEAD_BYTES + length.filter(|length| *length <= TOGETHER_BYTES).unwrap_or(0));
    let version = if framing.is_old { "HTTP/1.0 " } else { "HTTP/1.1 " };
    for part in [version, head.status.as_str(), " ", head.status.canonical_reason().unwrap_or_default(), "\r\n"] {
        first.extend_from_slice(part.as_bytes());
    }
    // In HTTP/1.0, only the end of the connection can end a stream.
    let (mut closes, mut has_date) = (sends_body && length.is_none() && framing.is_old, false);
    for (name, value) in &head.headers {
        match name.as_str() {
            "connection" => closes |= lists(value.as_bytes(), "close"),
            "content-length" | "trailer" | "transfer-encoding" => {}
            name => {
                has_date |= name == "date";
                // Compat: Go writes header names in title case, and some clients compare them so.
                put_title_case(name, &mut first);
                for part in [b": ", value.as_bytes(), b"\r\n"] {
                    first.extend_from_slice(part);
                }
            }
        }
    }
    let after = if closes { framing.after.max(After::Close) } else { framing.after };
    match (after, framing.is_old) {
        (After::Read, true) => first.extend_from_slice(b"Connection: keep-alive\r\n"),
        (After::Close | After::Linger, false) => first.extend_from_slice(b"Connection: close\r\n"),
        _ => {}
    }
    if is_chunked {
        first.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
    }
    let length = length.filter(|length| !is_bodiless && (sends_body || *length > 0));
    put_last_headers(length, !has_date, &mut first);
    let rest = match body {
        _ if !sends_body => Contents::Whole(Bytes::new()),
        Contents::Whole(body) if body.len() <= TOGETHER_BYTES => {
            first.extend_from_slice(&body);
            Contents::Whole(Bytes::new())
        }
        body => body,
    };
    Encoded { first, rest, is_chunked, after }
}

/// Writes the length and the date, and ends the head.
pub(in crate::http) fn put_last_headers(body_length: Option<usize>, needs_date: bool, out: &mut Vec<u8>) {
    if let Some(length) = body_length {
        out.extend_from_slice(b"Content-Length: ");
        out.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
        out.extend_from_slice(b"\r\n");
    }
    if needs_date {
        out.extend_from_slice(b"Date: ");
        put_date(out);
        out.extend_from_slice(b"\r\n");
    }
    out.extend_from_slice(b"\r\n");
}

fn put_title_case(name: &str, out: &mut Vec<u8>) {
    let begin = out.len();
    out.extend_from_slice(name.as_bytes());
    let mut before = b'-';
    for byte in &mut out[begin..] {
        if before == b'-' {
            byte.make_ascii_uppercase();
        }
        before = *byte;
    }
}

fn put_date(out: &mut Vec<u8>) {
    thread_local! {
        /// The last second that this thread has formatted.
        static DATE: RefCell<(u64, String)> = const { RefCell::new((u64::MAX, String::new())) };
    }
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    DATE.with_borrow_mut(|(second, text)| {
        if *second != now {
            (*second, *text) = (now, httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + Duration::from_secs(now)));
        }
        out.extend_from_slice(text.as_bytes());
    });
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::Response;
    use http_body_util::{BodyExt, Empty};

    use super::{After, Contents, Framing, encode};

    const OPEN: Framing = Framing { is_old: false, is_head: false, after: After::Read };

    /// `body` is `None` for a stream. `expected` has a `|` for each line end, and lacks the date.
    #[track_caller]
    fn check(framing: Framing, status: u16, headers: &[(&str, &str)], body: Option<&'static str>, expected: &str) {
        let stream = || Contents::Stream(Empty::new().map_err(|never| match never {}).boxed_unsync());
        let body = body.map_or_else(stream, |body| Contents::Whole(Bytes::from(body)));
        let response = Response::builder().status(status).header("date", "-");
        let response = headers.iter().fold(response, |response, (name, value)| response.header(*name, *value));
        let encoded = encode(response.body(body).unwrap(), framing);
        let text = String::from_utf8(encoded.first).unwrap().replace("Date: -\r\n", "").replace("\r\n", "|");
        assert_eq!(format!("{text} {:?}", encoded.after), expected);
    }

    #[test]
    fn a_response_says_where_it_ends() {
        let (old, head) = (Framing { is_old: true, ..OPEN }, Framing { is_head: true, ..OPEN });
        check(OPEN, 200, &[("x-a-b--c", "1")], Some("a"), "HTTP/1.1 200 OK|X-A-B--C: 1|Content-Length: 1||a Read");
        check(OPEN, 404, &[], Some(""), "HTTP/1.1 404 Not Found|Content-Length: 0|| Read");
        check(OPEN, 204, &[], Some("a"), "HTTP/1.1 204 No Content|| Read");
        check(OPEN, 200, &[], None, "HTTP/1.1 200 OK|Transfer-Encoding: chunked|| Read");
        check(head, 200, &[], Some("a"), "HTTP/1.1 200 OK|Content-Length: 1|| Read");
        check(head, 200, &[], None, "HTTP/1.1 200 OK|| Read");
        check(old, 200, &[], Some("a"), "HTTP/1.0 200 OK|Connection: keep-alive|Content-Length: 1||a Read");
        check(old, 200, &[], None, "HTTP/1.0 200 OK|| Close");
    }

    #[test]
    fn configured_headers_can_close_the_connection_but_not_change_the_length() {
        let headers = [("content-length", "9"), ("transfer-encoding", "chunked"), ("connection", "close")];
        check(OPEN, 200, &headers, Some("a"), "HTTP/1.1 200 OK|Connection: close|Content-Length: 1||a Close");
    }
}
