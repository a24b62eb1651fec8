//! Errors of commands and queries, with Consul's texts.

use std::borrow::Cow;
use std::fmt;

/// An error. The kind determines the HTTP status; clients parse the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// The request is invalid (400).
    Invalid(Cow<'static, str>),
    /// The request is valid but cannot be executed (500, as in Consul).
    Failed(Cow<'static, str>),
    /// The object asked for does not exist (404).
    NotFound(Cow<'static, str>),
    /// The token lacks the required permission (403).
    Denied(acl::Denied),
}

impl Error {
    /// An invalid request (400).
    pub fn invalid(text: impl Into<Cow<'static, str>>) -> Self {
        Error::Invalid(text.into())
    }

    /// A request that cannot be executed (500).
    pub fn failed(text: impl Into<Cow<'static, str>>) -> Self {
        Error::Failed(text.into())
    }

    /// A missing object (404).
    pub fn not_found(text: impl Into<Cow<'static, str>>) -> Self {
        Error::NotFound(text.into())
    }
}

impl From<acl::Denied> for Error {
    fn from(denied: acl::Denied) -> Self {
        Error::Denied(denied)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Invalid(text) | Error::Failed(text) | Error::NotFound(text) => f.write_str(text),
            Error::Denied(denied) => denied.fmt(f),
        }
    }
}

impl std::error::Error for Error {}
