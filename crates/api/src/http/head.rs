//! The head of a request, and a parser for simple HTTP/1.1 requests that have arrived completely.
//!
//! Invariants: [`parse_simple`] accepts only requests whose length is beyond doubt, and rejects nothing. Everything else,
//! including every malformed request, is left to the HTTP library.

use std::mem::MaybeUninit;

use http::{Method, Version};
use httparse::{Header, Status};

use super::lenient;

/// The limits of a simple request. The HTTP library's limits are never lower.
pub(super) const HEADERS_MAX: usize = 32;
pub(super) const HEAD_BYTES_MAX: usize = 8 << 10;

/// A request line and its headers, in any version of HTTP.
pub(super) struct Head<'a> {
    pub(super) method: Method,
    pub(super) version: Version,
    /// Not decoded.
    pub(super) path: &'a str,
    pub(super) query: Option<&'a str>,
    pub(super) headers: &'a [Header<'a>],
}

impl Head<'_> {
    /// Calls `read` with a head that the HTTP library has parsed.
    pub(super) fn with<T>(parts: &http::request::Parts, read: impl FnOnce(&Head<'_>) -> T) -> T {
        let headers = parts.headers.iter().map(|(name, value)| Header { name: name.as_str(), value: value.as_bytes() });
        let (path, query, headers) = (parts.uri.path(), parts.uri.query(), &headers.collect::<Vec<_>>());
        read(&Head { method: parts.method.clone(), version: parts.version, path, query, headers })
    }

    pub(super) fn values(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        self.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
    }

    /// Whether the `Connection` header lists this option.
    pub(super) fn has_connection_option(&self, option: &str) -> bool {
        let mut options = self.values("connection").flat_map(|value| value.split(|byte| *byte == b','));
        options.any(|listed| listed.trim_ascii().eq_ignore_ascii_case(option.as_bytes()))
    }
}

/// Whether a request may be a blocking query.
pub(super) fn may_wait(method: &Method, query: Option<&str>) -> bool {
    method == Method::GET && query.is_some_and(|query| query.contains("index=") || query.contains("hash="))
}

/// The value of a header, unless it has bytes that are not ASCII.
pub(super) fn ascii(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok().filter(|text| text.is_ascii())
}

pub(super) struct SimpleRequest<'a> {
    pub(super) head: Head<'a>,
    pub(super) body: &'a [u8],
    /// What the client has sent after this request.
    pub(super) rest: &'a [u8],
}

/// Parses the request at the start of `bytes`. `None` if it is incomplete or not simple.
pub(super) fn parse_simple<'a>(bytes: &'a [u8], room: &'a mut [MaybeUninit<Header<'a>>]) -> Option<SimpleRequest<'a>> {
    let mut parsed = httparse::Request::new(&mut []);
    let Ok(Status::Complete(head_length @ ..HEAD_BYTES_MAX)) = parsed.parse_with_uninit_headers(bytes, room) else {
        return None;
    };
    let method = match parsed.method? {
        "GET" => Method::GET,
        "PUT" => Method::PUT,
        "POST" => Method::POST,
        "DELETE" => Method::DELETE,
        _ => return None,
    };
    let target = parsed.path?;
    let is_unusual = |byte| byte == b'#' || lenient::is_refused(byte);
    if parsed.version != Some(1) || !target.starts_with('/') || target.bytes().any(is_unusual) {
        return None;
    }
    let (path, query) = target.split_once('?').map_or((target, None), |(path, query)| (path, Some(query)));
    let (body, rest) = bytes[head_length..].split_at_checked(body_length(parsed.headers)?)?;
    let head = Head { method, version: Version::HTTP_11, path, query, headers: parsed.headers };
    Some(SimpleRequest { head, body, rest })
}

fn body_length(headers: &[Header<'_>]) -> Option<usize> {
    let mut length = None;
    for header in headers {
        let is = |name| header.name.eq_ignore_ascii_case(name);
        if is("transfer-encoding") || is("expect") || is("upgrade") {
            return None;
        }
        if is("content-length") {
            if length.is_some() || !header.value.iter().all(u8::is_ascii_digit) {
                return None;
            }
            length = Some(ascii(header.value)?.parse().ok()?);
        }
    }
    length.or(Some(0))
}

#[cfg(test)]
mod tests {
    use super::{HEADERS_MAX, MaybeUninit, SimpleRequest, parse_simple};

    fn parsed(text: &str) -> Option<String> {
        let mut room = [MaybeUninit::uninit(); HEADERS_MAX];
        let SimpleRequest { head, body, rest } = parse_simple(text.as_bytes(), &mut room)?;
        Some(format!(
            "{} {} {:?} [{}] [{}]",
            head.method,
            head.path,
            head.query,
            body.escape_ascii(),
            rest.escape_ascii()
        ))
    }

    #[test]
    fn a_request_ends_after_its_body() {
        let put = "PUT /k?a=?b HTTP/1.1\r\ncontent-LENGTH: 3\r\n\r\nabc";
        assert_eq!(parsed(&format!("{put}GET")).unwrap(), r#"PUT /k Some("a=?b") [abc] [GET]"#);
        assert_eq!(parsed("GET / HTTP/1.1\r\n\r\nabc").unwrap(), "GET / None [] [abc]");
        assert!((0..put.len()).all(|length| parsed(&put[..length]).is_none()));
    }

    #[test]
    fn doubtful_requests_are_left_to_the_library() {
        for line in
            ["GET / HTTP/1.0", "HEAD / HTTP/1.1", "GET http://h/ HTTP/1.1", "GET /a#b HTTP/1.1", "GET /é HTTP/1.1"]
        {
            assert_eq!(parsed(&format!("{line}\r\n\r\n")), None, "{line}");
        }
        for header in [
            "Transfer-Encoding: chunked",
            "Content-Length: 1\r\nTransfer-Encoding: identity",
            "Content-Length: 1\r\nContent-Length: 2",
            "Content-Length: 1, 1",
            "Content-Length: +1",
            "Content-Length:",
            "Content-Length : 1",
            "Content-Length: 99999999999999999999",
            "A: b\r\n Content-Length: 1",
            "Expect: 100-continue",
            "Upgrade: h2c",
        ] {
            assert_eq!(parsed(&format!("PUT / HTTP/1.1\r\n{header}\r\n\r\nabc")), None, "{header}");
        }
    }
}
