//! The head of a request.

use http::{Method, Version};
use httparse::Header;

/// A request line and its headers, in any version of HTTP.
pub struct Head<'a> {
    pub method: Method,
    pub version: Version,
    /// Not decoded.
    pub path: &'a str,
    pub query: Option<&'a str>,
    pub headers: &'a [Header<'a>],
}

impl Head<'_> {
    /// Calls `read` with a head that the HTTP/2 library has parsed.
    pub(super) fn with<T>(parts: &http::request::Parts, read: impl FnOnce(&Head<'_>) -> T) -> T {
        let headers = parts.headers.iter().map(|(name, value)| Header { name: name.as_str(), value: value.as_bytes() });
        let (path, query, headers) = (parts.uri.path(), parts.uri.query(), &headers.collect::<Vec<_>>());
        read(&Head { method: parts.method.clone(), version: parts.version, path, query, headers })
    }

    pub(super) fn values(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        self.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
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
