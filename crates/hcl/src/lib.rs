//! HCL 1 and JSON, read into one tree with positions.
//!
//! Configuration files and ACL rules are both written in this language. [`decode`] turns a file's bytes into text.
//! [`parse`] reads native HCL and, like Consul, switches to JSON when the first visible character is `{`.
//! [`json::parse`] reads strict JSON, [`json::parse_file`] lenient JSON. The errors of both are worded like
//! those of Go's `encoding/json`.
//!
//! Invariants: a block with labels (`key "foo" { … }`) and the equivalent nested object (`{"key": {"foo": {…}}}`) give
//! the same tree; entries stay in the order written, and repeated keys stay repeated; neither the length nor the
//! nesting of a text can exhaust memory or stack ([`MAX_TEXT_BYTES`], [`MAX_DEPTH`]).
//!
//! Not here: interpolation (`${…}` stays as written), schemas, and decoding into structs.

mod comments;
mod decode;
pub mod json;
mod literal;
mod native;
pub mod print;
mod quota;
mod scan;
pub mod tree;
mod untyped;

use std::fmt;

pub use comments::{Comment, comments};
pub use decode::decode;
use quota::Quota;
pub use tree::{Entry, Kind, Object, Position, Value};
pub use untyped::untyped;

/// The maximum input size: far above any real configuration file, but small enough to be safe.
pub const MAX_TEXT_BYTES: usize = 16 * 1024 * 1024;

/// The maximum nesting of objects and lists. The parsers are recursive, and real files are much shallower.
pub const MAX_DEPTH: usize = 128;

/// Why a text could not be read, and where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub line: usize,
    pub column: usize,
    pub message: String,
    /// Compat: HCL errors are printed with their position, JSON errors and a few others without.
    shows_position: bool,
}

impl Error {
    pub(crate) fn at(position: Position, message: impl Into<String>) -> Error {
        Error { line: position.line, column: position.column, message: message.into(), shows_position: true }
    }

    pub(crate) fn bare(position: Position, message: impl Into<String>) -> Error {
        Error { shows_position: false, ..Error::at(position, message) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.shows_position {
            write!(f, "At {}:{}: {}", self.line, self.column, self.message)
        } else {
            f.write_str(&self.message)
        }
    }
}

impl std::error::Error for Error {}

/// Reads HCL (or JSON, if the text starts with `{`); a repeated key is kept as a repeated entry.
pub fn parse(text: &str) -> Result<Object, Error> {
    read(text, native::Repeats::Allowed, Quota::UNLIMITED).map(|(object, _)| object)
}

/// Like [`parse`], for a text that a caller has sent: the number of its values is limited.
pub fn parse_limited(text: &str) -> Result<Object, Error> {
    read(text, native::Repeats::Allowed, Quota::of(text)).map(|(object, _)| object)
}

/// Like [`parse_limited`], but assigning the same key twice in one object is an error (blocks may repeat).
/// Compat: Consul reads ACL rules this way.
pub fn parse_unique(text: &str) -> Result<Object, Error> {
    read(text, native::Repeats::Refused, Quota::of(text)).map(|(object, _)| object)
}

/// Like [`parse`]. If text after a JSON object was ignored, also returns where it begins.
pub fn parse_noting_rest(text: &str) -> Result<(Object, Option<Position>), Error> {
    read(text, native::Repeats::Allowed, Quota::UNLIMITED)
}

/// What this text has that Go's HCL library refuses or reads in another way, though [`parse`] accepts it.
#[must_use]
pub fn leniency(text: &str) -> Option<&'static str> {
    if text.starts_with(decode::BYTE_ORDER_MARK) {
        return Some("a byte-order mark");
    }
    (is_json(text) && json::parse(text).is_err()).then_some("JSON that is not standard")
}

/// HCL never starts with a brace, so input that does is JSON, even after a leading comment.
fn is_json(text: &str) -> bool {
    scan::Scanner::new(text).scan().kind == scan::TokenKind::LeftBrace
}

fn read(text: &str, repeats: native::Repeats, quota: Quota) -> Result<(Object, Option<Position>), Error> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(Error::bare(Position::START, format!("text is longer than {MAX_TEXT_BYTES} bytes")));
    }
    let text = decode::without_mark(text);
    if is_json(text) {
        return json::parse_within_hcl(text, quota).map_err(|error| Error { shows_position: true, ..error });
    }
    Ok((native::parse(text, repeats, quota)?, None))
}

#[cfg(test)]
mod tests;
