//! Writes complete responses without the HTTP library, if they need no special framing.
//!
//! Invariants: the bytes are the same as those from the library. In cases of doubt, `written` returns `None`.

use std::cell::RefCell;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{StatusCode, Version};

use super::encode::{Contents, Wire};
use super::head::Head;

/// Room for the usual headers.
pub(super) const HEAD_BYTES: usize = 448;
/// A body up to this size is copied behind the head. Larger ones stay shared between their clients.
const TOGETHER_BYTES: usize = 4 << 10;

/// What a request says about how to send its response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Framing {
    version: Version,
    pub(super) stays_open: bool,
}

impl Framing {
    pub(super) fn of(head: &Head<'_>) -> Framing {
        let is_persistent = head.version == Version::HTTP_11 || head.has_connection_option("keep-alive");
        Framing { version: head.version, stays_open: is_persistent && !head.has_connection_option("close") }
    }

    /// The library writes a response only after it has read a request. This one makes it use the same framing.
    pub(super) fn request_head(self) -> String {
        let connection = if self.stays_open { "keep-alive" } else { "close" };
        format!("GET / {:?}\r\nHost: -\r\nConnection: {connection}\r\n\r\n", self.version)
    }
}

/// The bytes of a response, in two parts.
pub(super) fn written(wire: &Wire, framing: Framing) -> Option<(Vec<u8>, Bytes)> {
    let (Contents::Whole(body), Version::HTTP_11) = (wire.body(), framing.version) else { return None };
    let status = wire.status();
    if status != StatusCode::OK && status < StatusCode::BAD_REQUEST {
        return None;
    }
    let (with_head, rest) =
        if body.len() <= TOGETHER_BYTES { (&body[..], Bytes::new()) } else { (&[][..], body.clone()) };
    let mut out = Vec::with_capacity(HEAD_BYTES + with_head.len());
    for part in ["HTTP/1.1 ", status.as_str(), " ", status.canonical_reason()?, "\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
    for (name, value) in wire.headers() {
        // The library treats these specially.
        if matches!(name.as_str(), "connection" | "content-length" | "date" | "trailer" | "transfer-encoding") {
            return None;
        }
        put_title_case(name.as_str(), &mut out);
        out.extend_from_slice(b": ");
        out.extend_from_slice(value.as_bytes());
        out.extend_from_slice(b"\r\n");
    }
    if !framing.stays_open {
        out.extend_from_slice(b"Connection: close\r\n");
    }
    put_last_headers(body.len(), &mut out);
    out.extend_from_slice(with_head);
    Some((out, rest))
}

/// Writes the length and the date, and ends the head.
pub(super) fn put_last_headers(body_length: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(b"Content-Length: ");
    out.extend_from_slice(itoa::Buffer::new().format(body_length).as_bytes());
    out.extend_from_slice(b"\r\nDate: ");
    put_date(out);
    out.extend_from_slice(b"\r\n\r\n");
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
    use std::convert::Infallible;

    use bytes::Bytes;
    use http::{HeaderName, HeaderValue, StatusCode};
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::{Framing, Version, written};
    use crate::http::encode::{Contents, Wire};

    const OPEN: Framing = Framing { version: Version::HTTP_11, stays_open: true };

    fn wire(headers: &[(&'static str, &'static str)], body: &'static str) -> Wire {
        let mut wire = http::Response::new(Contents::Whole(Bytes::from_static(body.as_bytes())));
        for (name, value) in headers {
            wire.headers_mut().append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        wire
    }

    /// Lines, without the seconds of the date.
    fn lines(answer: &[u8]) -> Vec<String> {
        let text = std::str::from_utf8(answer).unwrap();
        let dated = |line: &str| line.strip_prefix("Date: ").map(|date| format!("Date: {}", date.len()));
        text.split("\r\n").map(|line| dated(line).unwrap_or_else(|| line.to_owned())).collect()
    }

    #[tokio::test]
    async fn output_matches_hyper() {
        let cases: &[(&[_], _)] = &[
            (&[], ""),
            (&[("content-type", "application/json"), ("x-consul-index", "17")], "[{\"a\": 1}]"),
            (&[("x-a-b--c", "1"), ("vary", "Accept-Encoding"), ("x-a-b--c", "2"), ("a1-z", "")], "body"),
        ];
        let variants = [(StatusCode::OK, true), (StatusCode::OK, false), (StatusCode::NOT_FOUND, true)];
        for ((headers, body), (status, stays_open)) in cases.iter().flat_map(|case| variants.map(|it| (case, it))) {
            let framing = Framing { stays_open, ..OPEN };
            let response = || {
                let mut response = wire(headers, body);
                *response.status_mut() = status;
                response
            };
            let (mut client, server) = tokio::io::duplex(1 << 16);
            client.write_all(framing.request_head().as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            let service = service_fn(|_| async { Ok::<_, Infallible>(response()) });
            let mut builder = http1::Builder::new();
            builder
                .title_case_headers(true)
                .half_close(true)
                .serve_connection(TokioIo::new(server), service)
                .await
                .unwrap();
            let mut theirs = Vec::new();
            client.read_to_end(&mut theirs).await.unwrap();
            let (mut ours, rest) = written(&response(), framing).unwrap();
            ours.extend_from_slice(&rest);
            assert_eq!(lines(&ours), lines(&theirs));
        }
    }

    #[test]
    fn special_framing_is_left_to_hyper() {
        for name in ["connection", "content-length", "date", "trailer", "transfer-encoding"] {
            assert!(written(&wire(&[(name, "1")], ""), OPEN).is_none());
        }
        let mut empty = wire(&[], "");
        *empty.status_mut() = StatusCode::NO_CONTENT;
        assert!(written(&empty, OPEN).is_none());
        assert!(written(&wire(&[], ""), Framing { version: Version::HTTP_10, ..OPEN }).is_none());
    }
}
