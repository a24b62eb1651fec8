//! The language of `?filter=`: boolean expressions over the fields of a row.
//!
//! A [`Filter`] is parsed once, checked against the [`Shape`] of its rows, and then applied to each [`Record`] without
//! copying any values.
//!
//! Invariants:
//! - A parsed filter cannot fail at evaluation: selectors, operators, numbers and regular expressions are checked up
//!   front.
//! - Parsing takes linear time for any text; it never panics, and its depth is bounded.
//! - The memory for all regular expressions of one filter is bounded.
//! - Errors are worded like Consul's (`hashicorp/go-bexpr` 0.1), including positions and expected tokens.
//!
//! Not here: which rows an endpoint filters, and which fields a row has.

mod check;
mod evaluate;
mod grammar;
mod pattern;
mod record;
mod shape;

use std::fmt;

pub use self::record::{Entries, Record, Value};
pub use self::shape::Shape;

/// Longer expressions are refused. Chains of a thousand `or`s, which tools do send, fit well.
pub const MAX_TEXT_BYTES: usize = 64 * 1024;
/// Deepest nesting of parentheses and `not`s. Consul's parser takes exponential time for them, so expressions
/// that work there are far from this limit.
pub const MAX_DEPTH: usize = 64;

/// A parsed and checked expression.
#[derive(Debug, Clone)]
pub struct Filter(check::Test);

/// An invalid expression, with Consul's error message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error(String);

impl Error {
    /// The message with which Consul refuses a request for this filter.
    #[must_use]
    pub fn refusal(&self) -> String {
        format!("Failed to create boolean expression evaluator: {self}")
    }
}

impl Filter {
    /// Like [`Filter::parse`]. An empty text is no filter.
    pub fn parse_if_given(text: &str, shape: &'static Shape) -> Result<Option<Filter>, Error> {
        (!text.is_empty()).then(|| Filter::parse(text, shape)).transpose()
    }

    /// Parses `text` for rows of `shape`, which is a [`Shape::Struct`].
    pub fn parse(text: &str, shape: &'static Shape) -> Result<Filter, Error> {
        check::check(parsed(text)?, shape).map(Filter)
    }

    /// Whether `record` satisfies the expression.
    #[must_use]
    pub fn matches(&self, record: &dyn Record) -> bool {
        evaluate::test(&self.0, record)
    }
}

/// Checks only the grammar, for expressions that are stored now and applied later. Selectors and regular expressions
/// are not checked.
pub fn check_syntax(text: &str) -> Result<(), Error> {
    parsed(text).map(|_| ())
}

/// Checks that Go accepts `text` as a regular expression. Errors are worded like Go's: `error parsing regexp: ...`.
pub fn check_pattern(text: &str) -> Result<(), Error> {
    pattern::Compiler::new(1).check(text)
}

/// Like [`check_pattern`], but the pattern is not compiled, so its size is not checked.
pub fn check_pattern_syntax(text: &str) -> Result<(), Error> {
    pattern::Compiler::new(1).check_syntax(text)
}

fn parsed(text: &str) -> Result<grammar::Expression, Error> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(Error(format!("expression is longer than {MAX_TEXT_BYTES} bytes")));
    }
    grammar::parse(text)
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}
