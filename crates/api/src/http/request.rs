//! One request, parsed once: canonical path, decoded query, capped body.
//!
//! Invariants: the path is decoded here and nowhere else; routing, authorization and logging see the same
//! text (CVE-2025-11392, CVE-2021-28156). A body is capped before it is read, with or without a length.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use http::Method;
use http_body::Body;
use http_body_util::{BodyDataStream, BodyExt, Empty, Full};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;

use super::head::{Head, ascii};
use super::{Facts, Failure};

/// The request headers that routes use.
const USED_HEADERS: &[&str] = &[
    "accept",
    "authorization",
    "cache-control",
    "content-length",
    "last-event-id",
    "x-consul-namespace",
    "x-consul-partition",
    "x-consul-token",
    "x-forwarded-for",
];

/// The body of a request: from the network, or given whole by a test.
pub type Incoming = http_body_util::combinators::UnsyncBoxBody<Bytes, std::io::Error>;

/// A body that has arrived completely.
pub(super) fn whole_body(bytes: Bytes) -> Incoming {
    if bytes.is_empty() {
        // Boxing an empty body does not allocate.
        Empty::new().map_err(|never| match never {}).boxed_unsync()
    } else {
        Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
    }
}

/// A request as handlers see it.
pub struct Request {
    pub method: Method,
    /// Percent-decoded path.
    pub path: String,
    /// The path's bytes, if they are not UTF-8.
    path_octets: Option<Box<[u8]>>,
    /// The undecoded query text, for messages that echo it and as part of cache keys.
    pub raw_query: String,
    query: Vec<(String, String)>,
    headers: Vec<(&'static str, Box<str>)>,
    /// Those of its route.
    pub(super) facts: Facts,
    pub remote: Option<SocketAddr>,
    /// In a mutex only because a body can be sent but not shared between threads; it is never contended.
    body: Mutex<Option<Incoming>>,
    pub(super) attempt: Attempt,
}

/// A request is repeated if the agent's default token is replaced meanwhile.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    Only,
    /// The body stays available after it was read.
    First,
    Second,
}

/// The query string cannot be decoded (a stray `%`). The request is rejected before a handler sees it.
#[derive(Debug)]
pub(super) struct BadQuery;

impl Request {
    /// Parses the head; `path` is its decoded path. The body is not read yet.
    ///
    /// The parts that are needed later are copied, and the head is dropped: a parked request must not keep the
    /// connection's read buffer alive.
    pub(super) fn new(
        head: &Head<'_>,
        path: String,
        facts: Facts,
        remote: Option<SocketAddr>,
        body: Incoming,
    ) -> Result<Self, BadQuery> {
        let method = head.method.clone();
        let raw_query = head.query.unwrap_or("").to_owned();
        let query = parse_query(&raw_query)?;
        let headers = USED_HEADERS.iter().filter_map(|name| Some((*name, ascii(head.values(name).next()?)?.into())));
        let headers = headers.collect();
        // Only a path with a replacement character can have lost bytes.
        let is_doubtful = !path.is_ascii() && path.contains(char::REPLACEMENT_CHARACTER);
        let path_octets = is_doubtful.then(|| percent_decode_str(head.path).collect());
        Ok(Request {
            method,
            path,
            path_octets,
            raw_query,
            query,
            headers,
            facts,
            remote,
            body: Mutex::new(Some(body)),
            attempt: Attempt::Only,
        })
    }

    /// The first value of a query parameter.
    #[must_use]
    pub fn param(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The first value, unless it is empty.
    #[must_use]
    pub fn filled(&self, name: &str) -> Option<&str> {
        self.param(name).filter(|value| !value.is_empty())
    }

    /// `?wait`. A repeated query has waited already, and its client may soon give up.
    #[must_use]
    pub fn wait(&self) -> Option<&str> {
        if self.attempt == Attempt::Second { Some("1ms") } else { self.filled("wait") }
    }

    /// Whether there are any parameters.
    #[must_use]
    pub fn has_params(&self) -> bool {
        !self.query.is_empty()
    }

    /// Whether the parameter is present, whatever its value.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.param(name).is_some()
    }

    /// A parameter that turns something on, alone or with a value such as `true`. Consul's own ones ignore the value.
    pub fn switch(&self, name: &str) -> Result<bool, Failure> {
        match self.param(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(text) => go::parse_bool(text)
                .map_err(|_| Failure::bad_request(format!("?{name} must be true or false, not {text:?}"))),
        }
    }

    /// Every value of a repeatable parameter, in order.
    pub fn params<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// All parameters in order.
    pub fn all_params(&self) -> impl Iterator<Item = (&str, &str)> {
        self.query.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The value of a header in `USED_HEADERS`, by its lowercase name; `None` if it is absent or not ASCII.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        assert!(USED_HEADERS.contains(&name), "{name} is not copied from the head");
        self.headers.iter().find(|(own, _)| *own == name).map(|(_, value)| &**value)
    }

    /// The part of the path after `prefix`.
    #[must_use]
    pub fn rest(&self, prefix: &str) -> &str {
        self.path.strip_prefix(prefix).unwrap_or("")
    }

    /// As [`Request::rest`], byte for byte: names of keys need not be UTF-8.
    #[must_use]
    pub fn rest_octets(&self, prefix: &str) -> &[u8] {
        let path = self.path_octets.as_deref().unwrap_or(self.path.as_bytes());
        path.strip_prefix(prefix.as_bytes()).unwrap_or_default()
    }

    /// As [`Request::param`], byte for byte.
    #[must_use]
    pub fn param_octets(&self, name: &str) -> Option<Vec<u8>> {
        let pairs = self.raw_query.split('&').map(|part| part.split_once('=').unwrap_or((part, "")));
        let (_, value) = pairs.into_iter().find(|(key, _)| unescape(key).is_ok_and(|key| key == name))?;
        Some(percent_decode_str(&value.replace('+', " ")).collect())
    }

    /// The announced body length, if any.
    #[must_use]
    pub fn content_length(&self) -> Option<u64> {
        self.header("content-length").and_then(|text| text.parse().ok())
    }

    /// Makes a body that was read available again.
    pub(super) fn put_back(&mut self, body: Bytes) {
        *self.body.get_mut() = Some(whole_body(body));
    }

    /// Reads the whole body, refusing more than `limit` bytes with `too_large`.
    pub async fn body(&mut self, limit: usize, too_large: impl Fn(u64) -> Failure) -> Result<Bytes, Failure> {
        let body = self.receive(limit, too_large).await?;
        if self.attempt == Attempt::First {
            self.put_back(body.clone());
        }
        if body.len() > net::costly::CHEAP_BYTES_MAX {
            net::costly::begin().await;
        }
        Ok(body)
    }

    /// Whether a handler could still read the body.
    pub(super) fn is_unread(&mut self) -> bool {
        self.body.get_mut().is_some()
    }

    /// The body while it arrives, without a limit. The handler must not collect it.
    pub(crate) fn stream(&mut self) -> BodyDataStream<Incoming> {
        self.body.get_mut().take().unwrap_or_else(|| whole_body(Bytes::new())).into_data_stream()
    }

    async fn receive(&mut self, limit: usize, too_large: impl Fn(u64) -> Failure) -> Result<Bytes, Failure> {
        if let Some(length) = self.content_length()
            && length > limit as u64
        {
            return Err(too_large(length));
        }
        let Some(mut body) = self.body.get_mut().take() else { return Ok(Bytes::new()) };
        let expected = body.size_hint().exact().unwrap_or(0);
        let mut whole = BytesMut::with_capacity(usize::try_from(expected).unwrap_or(0).min(limit));
        loop {
            let Some(frame) = body.frame().await else { break };
            let frame = frame.map_err(|error| Failure::of_body(&error))?;
            if let Ok(chunk) = frame.into_data() {
                if whole.len() + chunk.len() > limit {
                    return Err(too_large((whole.len() + chunk.len()) as u64));
                }
                if whole.is_empty() && expected == chunk.len() as u64 {
                    return Ok(chunk);
                }
                whole.extend_from_slice(&chunk);
            }
        }
        Ok(whole.freeze())
    }
}

impl Failure {
    /// The response to a request whose body has not arrived.
    pub(crate) fn of_body(error: &std::io::Error) -> Failure {
        match error.kind() {
            std::io::ErrorKind::TimedOut => Failure::new(http::StatusCode::REQUEST_TIMEOUT, "request body is too slow"),
            _ => Failure::bad_request(error.to_string()),
        }
    }
}

/// Decodes `a=b&c` as Go's `url.ParseQuery` does: `+` is a space, `;` and a bad escape are errors.
fn parse_query(raw: &str) -> Result<Vec<(String, String)>, BadQuery> {
    let parts = raw.split('&').filter(|part| !part.is_empty());
    let mut pairs = Vec::with_capacity(parts.clone().count());
    for part in parts {
        if part.contains(';') {
            return Err(BadQuery);
        }
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        pairs.push((unescape(key)?, unescape(value)?));
    }
    Ok(pairs)
}

fn unescape(text: &str) -> Result<String, BadQuery> {
    if !text.contains(['%', '+']) {
        return Ok(text.to_owned());
    }
    let bytes = text.as_bytes();
    let bad = bytes.iter().enumerate().any(|(at, byte)| {
        *byte == b'%' && !matches!(bytes.get(at + 1..at + 3), Some(hex) if hex.iter().all(u8::is_ascii_hexdigit))
    });
    if bad {
        return Err(BadQuery);
    }
    Ok(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::parse_query;

    #[test]
    fn queries_decode_as_in_go() {
        let pairs = parse_query("a=1&b=x%2Fy+z&c&a=2").unwrap();
        let pairs: Vec<_> = pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("a", "1"), ("b", "x/y z"), ("c", ""), ("a", "2")]);
        assert!(parse_query("%zz").is_err());
        assert!(parse_query("a=%4").is_err());
        assert!(parse_query("a;b").is_err());
    }
}
