//! Why a request cannot be read. The connection ends after each of these.

use http::StatusCode;

use crate::http::{Wire, encode};

/// A head that is refused before any handler sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HeadError {
    Malformed,
    LongTarget,
    TooLarge,
    Host,
    /// A `Transfer-Encoding` other than `chunked`.
    Encoding,
    /// An `Expect` other than `100-continue`.
    Expectation,
}

impl HeadError {
    /// Compat: the statuses and texts are those of Go's server, which has no limit for targets.
    pub(super) fn response(self) -> Wire {
        let (status, text) = match self {
            HeadError::Malformed => (StatusCode::BAD_REQUEST, "400 Bad Request"),
            HeadError::LongTarget => (StatusCode::URI_TOO_LONG, "414 URI Too Long"),
            HeadError::TooLarge => (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "431 Request Header Fields Too Large"),
            HeadError::Host => (StatusCode::BAD_REQUEST, "400 Bad Request: malformed Host header"),
            HeadError::Encoding => (StatusCode::NOT_IMPLEMENTED, "Unsupported transfer encoding"),
            HeadError::Expectation => (StatusCode::EXPECTATION_FAILED, ""),
        };
        let mut response = encode::malformed(text);
        *response.status_mut() = status;
        response
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum BodyError {
    #[error("malformed chunked encoding")]
    Chunks,
    /// The connection has ended before the body.
    #[error("unexpected EOF")]
    Incomplete,
}
