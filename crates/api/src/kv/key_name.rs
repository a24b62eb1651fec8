//! Validates the names of keys (`disable_kv_key_validation`).
//!
//! Invariants: only a write that could create a key is refused. An existing key with an invalid name can still be read,
//! deleted, released, and updated with check-and-set.

use std::borrow::Cow;

use http::{HeaderName, Method};
use percent_encoding::percent_decode;

use crate::http::{Answer, Failure, Request};

/// Set on responses about an invalid name while validation is off.
const WARNING: HeaderName = HeaderName::from_static(wire::http_api::KV_WARNING_HEADER);

/// Why a name is invalid. It is judged after decoding it once more, as a proxy in front of the agent might.
pub(super) fn fault(key: &[u8]) -> Option<&'static str> {
    let key = Cow::from(percent_decode(key));
    if key.starts_with(b" ") || key.ends_with(b" ") {
        Some("invalid key name, leading/trailing spaces are not allowed")
    } else if key.split(|byte| *byte == b'/').any(|segment| segment == b"..") {
        Some("invalid key name, path traversal is not allowed")
    } else {
        None
    }
}

pub(super) fn may_create(req: &Request) -> bool {
    let is_update = req.param("cas").is_some_and(|index| matches!(go::parse_decimal(index), Ok(1..)));
    req.method == Method::PUT && !is_update && !req.has("release")
}

/// Compat: the status is 500.
pub(super) fn refuse(fault: &'static str) -> Answer<'static> {
    Box::pin(std::future::ready(Err(Failure::internal(fault))))
}

pub(super) fn warn<'a>(fault: &str, answer: Answer<'a>) -> Answer<'a> {
    let warning = format!("KV key validation bypassed: {fault}. Consider enabling key validation for security.");
    Box::pin(async move { Ok(answer.await?.with_header(WARNING, &warning)) })
}
