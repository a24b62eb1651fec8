//! Request bodies: Go's JSON semantics and error texts.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use wire::json::Options;

use super::{Failure, Request};

/// The size limit of bodies that have no limit of their own.
pub const BODY_MAX: usize = 4 * 1024 * 1024;

/// Unknown fields are errors.
pub fn strict<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    wire::json::from_slice(body, Options::STRICT).map_err(|error| error.to_string())
}

/// Unknown fields are ignored.
pub fn lenient<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    wire::json::from_slice(body, Options::LENIENT).map_err(|error| error.to_string())
}

/// Reads a body that has no configured limit.
pub async fn whole(req: &mut Request) -> Result<Bytes, Failure> {
    at_most(req, BODY_MAX).await
}

/// Reads a body, or fails with 413 if it has more than `limit` bytes.
pub(super) async fn at_most(req: &mut Request, limit: usize) -> Result<Bytes, Failure> {
    req.body(limit, |size| {
        Failure::new(
            http::StatusCode::PAYLOAD_TOO_LARGE,
            format!("Request body({size} bytes) too large, max size: {limit} bytes."),
        )
    })
    .await
}
