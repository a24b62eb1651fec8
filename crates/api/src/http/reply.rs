//! An HTTP response: status, headers and body.

use acl::Authorizer;
use bytes::Bytes;
use http::header::{self, HeaderName, HeaderValue};
use http::{HeaderMap, StatusCode};
use serde::Serialize;
use server::SharedBody;

use super::FILTERED;

/// A response body.
pub enum Body {
    /// No body. Consul still sets a content type.
    Empty,
    /// A complete body.
    Full(Bytes),
    /// A complete body that other responses may have too. It is compressed only once.
    Shared(SharedBody),
    /// A streamed body (log and metric streams, archives).
    Stream(tokio::sync::mpsc::Receiver<Result<Bytes, std::io::Error>>),
}

/// A handler's response.
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Body,
    /// JSON still has to be indented for `?pretty` and -dev agents.
    pub is_json: bool,
}

/// The content type of JSON responses.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// The content type of errors and other text.
pub const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

impl Reply {
    /// 200 without a body.
    #[must_use]
    pub fn empty() -> Self {
        // Room for the headers that queries add, such as the index.
        let headers = HeaderMap::with_capacity(8);
        Reply { status: StatusCode::OK, headers, body: Body::Empty, is_json: false }
    }

    /// A status without a body.
    #[must_use]
    pub fn status(status: StatusCode) -> Self {
        Reply { status, ..Reply::empty() }
    }

    /// 200 with `value` as Go would encode it.
    pub fn json<T: Serialize + ?Sized>(value: &T) -> Self {
        Reply::encoded(wire::json::to_vec(value).expect("responses are serializable").into())
    }

    /// 200 with JSON that is encoded already.
    #[must_use]
    pub fn encoded(json: Bytes) -> Self {
        let mut reply = Reply { body: Body::Full(json), is_json: true, ..Reply::empty() };
        reply.headers.insert(header::CONTENT_TYPE, JSON);
        reply
    }

    /// 200 with JSON that other responses may have too.
    #[must_use]
    pub fn shared(json: SharedBody) -> Self {
        Reply { body: Body::Shared(json), ..Reply::encoded(Bytes::new()) }
    }

    /// 200 with plain text.
    pub fn text(text: impl Into<Bytes>) -> Self {
        let mut reply = Reply { body: Body::Full(text.into()), ..Reply::empty() };
        reply.headers.insert(header::CONTENT_TYPE, PLAIN);
        reply
    }

    /// 200 with raw bytes of the given type.
    pub fn bytes(content_type: &'static str, bytes: Bytes) -> Self {
        let mut reply = Reply { body: Body::Full(bytes), ..Reply::empty() };
        reply.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        reply
    }

    #[must_use]
    pub fn with_status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    /// Tells a client with a token that rows were left out because the token may not read them.
    #[must_use]
    pub fn filtered(self, filtered: bool, may: &dyn Authorizer) -> Self {
        let is_told = filtered && may.secret().is_some_and(|secret| !secret.is_empty());
        if is_told { self.with_header(FILTERED, "true") } else { self }
    }

    /// Sets a header; a value that HTTP cannot carry is left out.
    #[must_use]
    pub fn with_header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.insert(name, value);
        }
        self
    }
}
