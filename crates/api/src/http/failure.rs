//! Maps errors to statuses and texts.

use std::borrow::Cow;
use std::fmt;

use cluster::Error;
use cluster::rpc::limits::Exceeded;
use http::StatusCode;
use http::header::{HeaderName, HeaderValue};

/// An error response. Its body is the bare text, without a newline.
#[derive(Debug)]
pub struct Failure {
    pub status: StatusCode,
    pub text: Cow<'static, str>,
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub is_unknown_token: bool,
}

impl Failure {
    pub fn new(status: StatusCode, text: impl Into<Cow<'static, str>>) -> Self {
        Failure { status, text: cluster::shortened(text.into()), headers: Vec::new(), is_unknown_token: false }
    }

    /// 400
    pub fn bad_request(text: impl Into<Cow<'static, str>>) -> Self {
        Failure::new(StatusCode::BAD_REQUEST, text)
    }

    /// 403 for a path below `http_config.block_endpoints`.
    #[must_use]
    pub fn blocked() -> Self {
        Failure::new(StatusCode::FORBIDDEN, "Endpoint is blocked by agent configuration")
    }

    /// 404
    pub fn not_found(text: impl Into<Cow<'static, str>>) -> Self {
        Failure::new(StatusCode::NOT_FOUND, text)
    }

    /// 500
    pub fn internal(text: impl Into<Cow<'static, str>>) -> Self {
        Failure::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }

    /// 413 with Consul's message for a body over its limit.
    #[must_use]
    pub fn body_too_large(size: u64, limit: usize, see: &str) -> Self {
        Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("Request body({size} bytes) too large, max size: {limit} bytes. See {see}."),
        )
    }

    #[must_use]
    pub fn with_header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.push((name, value));
        }
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<acl::Denied> for Failure {
    fn from(denied: acl::Denied) -> Self {
        let is_unknown_token = denied.is_unknown_token();
        Failure { is_unknown_token, ..Failure::new(StatusCode::FORBIDDEN, denied.to_string()) }
    }
}

impl From<state::Error> for Failure {
    fn from(error: state::Error) -> Self {
        let status = match &error {
            state::Error::Invalid(_) => StatusCode::BAD_REQUEST,
            state::Error::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
            state::Error::NotFound(_) => StatusCode::NOT_FOUND,
            state::Error::Denied(_) => StatusCode::FORBIDDEN,
        };
        let is_unknown_token = matches!(&error, state::Error::Denied(denied) if denied.is_unknown_token());
        Failure { is_unknown_token, ..Failure::new(status, error.to_string()) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::Refused(error) => return error.into(),
            // Compat: a second bootstrap is reported as a permission error.
            Error::AlreadyBootstrapped(text) => return acl::Denied::because(&text).into(),
            Error::CaStateReadOnly => {
                let text = "Provider State is read-only. It must be omitted or identical to the current value";
                return Failure::bad_request(text);
            }
            Error::RateLimited(Exceeded::Leader) | Error::GatesUninitialized | Error::Stopping => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Error::Busy | Error::RateLimited(_) | Error::TooManyStreams => StatusCode::TOO_MANY_REQUESTS,
            Error::StreamsUnsupported => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Failure::new(status, error.to_string())
    }
}
