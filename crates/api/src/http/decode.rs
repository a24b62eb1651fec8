//! Request bodies: Go's JSON semantics and error texts.
//!
//! Invariants: every body is decoded here, within a [`Budget`].

use std::fmt::Display;

use bytes::Bytes;
use go::Case as _;
use serde::de::DeserializeOwned;
use serde_json::Value;
use wire::budget::{Budget, Exceeded};
use wire::json::{Mode, Options, Value as Document};

use super::{Failure, Request};

/// The size limit of bodies that have no limit of their own.
pub const BODY_MAX: usize = 4 * 1024 * 1024;
/// A block can take two bytes in HCL, and takes about 600 in an untyped tree.
const HCL_BLOCKS_MAX: usize = 8192;

/// Unknown fields are errors.
pub fn strict<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    with_options(body, Options::STRICT)
}

/// Unknown fields are ignored.
pub fn lenient<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    with_options(body, Options::LENIENT)
}

pub fn with_options<T: DeserializeOwned>(body: &[u8], options: Options) -> Result<T, String> {
    let document = document(body)?;
    within(Budget::for_value(body), || document.decode(options))
}

/// Checks only the syntax.
pub fn document(body: &[u8]) -> Result<Document<'_>, String> {
    within(Budget::for_tree(body), || Document::parse(body, Mode::Decoder))
}

/// Passes the body to a function that uses [`wire::weak`].
pub fn weakly<T>(body: &[u8], decode: impl FnOnce(&Value) -> Result<T, String>) -> Result<T, String> {
    let document = document(body)?;
    let tree = Budget::for_tree(body).decode(move || wire::weak::tree(&document)).map_err(|error| error.to_string())?;
    within(Budget::for_value(body), || decode(&tree))
}

/// Like [`weakly`], for a body in HCL or JSON.
pub fn hcl<T>(body: &[u8], decode: impl FnOnce(&Value) -> Result<T, String>) -> Result<T, String> {
    let text = hcl::decode(body).map_err(|error| error.to_string())?;
    let object = hcl::parse_limited(&text).map_err(|error| error.to_string())?;
    if object.entries.iter().map(|entry| blocks(&entry.value)).sum::<usize>() > HCL_BLOCKS_MAX {
        return Err(Exceeded.to_string());
    }
    // Two entries in one text would become one.
    let mut seen = std::collections::BTreeSet::new();
    let mut values = object.entries.iter().filter(|entry| !matches!(entry.value.kind, hcl::Kind::Object(_)));
    if let Some(repeated) = values.find(|entry| !seen.insert(entry.key.lower_case())) {
        return Err(format!("{} is set twice; the text must have one entry", go::quote(&repeated.key)));
    }
    within(Budget::for_value(body), || decode(&hcl::untyped(&object)))
}

/// The parser limits the depth.
fn blocks(value: &hcl::Value) -> usize {
    match &value.kind {
        hcl::Kind::Object(object) => 1 + object.entries.iter().map(|entry| blocks(&entry.value)).sum::<usize>(),
        hcl::Kind::List(items) => items.iter().map(blocks).sum(),
        _ => 0,
    }
}

fn within<T, E: Display>(budget: Budget, decode: impl FnOnce() -> Result<T, E>) -> Result<T, String> {
    budget.decode(decode).map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// Reads a body that has no configured limit.
pub async fn whole(req: &mut Request) -> Result<Bytes, Failure> {
    at_most(req, BODY_MAX).await
}

/// Reads a body, or fails with 413 if it has more than `limit` bytes.
pub async fn at_most(req: &mut Request, limit: usize) -> Result<Bytes, Failure> {
    req.body(limit, |size| {
        Failure::new(
            http::StatusCode::PAYLOAD_TOO_LARGE,
            format!("Request body({size} bytes) too large, max size: {limit} bytes."),
        )
    })
    .await
}
