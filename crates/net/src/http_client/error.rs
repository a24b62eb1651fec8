//! Errors of HTTP requests with Go's texts, for example
//! `Get "http://127.0.0.1:1/": dial tcp 127.0.0.1:1: connect: connection refused`.
//!
//! Invariants: the text names the operation and the address, never a password.

use std::error::Error as StdError;
use std::fmt;
use std::io;

use go::quote;

use crate::dial::DialError;
use crate::http_client::url::ParseUrlError;
use crate::tls::{self, TlsError};

/// Why a request got no response.
#[derive(Debug)]
pub struct HttpError {
    /// The request's method and the address it failed at; absent when the request could not even be built.
    pub at: Option<(String, String)>,
    pub cause: Cause,
}

#[derive(Debug)]
pub enum Cause {
    Url(ParseUrlError),
    /// The request or its address is invalid; the text is Go's.
    Request(String),
    Dial(Box<DialError>),
    /// The proxy that the environment names was not reached.
    Proxy(Box<DialError>),
    Tls(TlsError),
    /// The request timed out before the response headers were complete.
    TimeoutAwaitingHeaders,
    TimeoutReadingBody,
    /// The peer closed without a response.
    Closed,
    /// The connection broke, or the peer does not speak HTTP; the text is Go's.
    Broken(String),
    TooManyRedirects(usize),
    BodyTooLarge(usize),
}

impl HttpError {
    pub(crate) fn unbuilt(text: String) -> HttpError {
        HttpError { at: None, cause: Cause::Request(text) }
    }

    pub fn is_timeout(&self) -> bool {
        match &self.cause {
            Cause::TimeoutAwaitingHeaders | Cause::TimeoutReadingBody => true,
            Cause::Dial(error) | Cause::Proxy(error) => error.is_timeout(),
            _ => false,
        }
    }
}

impl From<ParseUrlError> for HttpError {
    fn from(error: ParseUrlError) -> HttpError {
        HttpError { at: None, cause: Cause::Url(error) }
    }
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((method, url)) = &self.at {
            write!(f, "{} {}: ", operation(method), quote(url))?;
        }
        self.cause.fmt(f)
    }
}

/// Go prints `GET` as `Get`.
fn operation(method: &str) -> String {
    let mut letters = method.chars();
    match letters.next() {
        Some(first) => format!("{first}{}", letters.as_str().to_lowercase()),
        None => "Get".to_owned(),
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Url(error) => error.fmt(f),
            Cause::Request(text) | Cause::Broken(text) => f.write_str(text),
            Cause::Dial(error) => error.fmt(f),
            Cause::Proxy(error) => write!(f, "proxyconnect tcp: {error}"),
            Cause::Tls(TlsError::NotTls { http: true }) => {
                f.write_str("http: server gave HTTP response to HTTPS client")
            }
            Cause::Tls(error) => error.fmt(f),
            Cause::TimeoutAwaitingHeaders => {
                f.write_str("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")
            }
            Cause::TimeoutReadingBody => {
                f.write_str("context deadline exceeded (Client.Timeout or context cancellation while reading body)")
            }
            Cause::Closed => f.write_str("EOF"),
            Cause::TooManyRedirects(limit) => write!(f, "stopped after {limit} redirects"),
            Cause::BodyTooLarge(limit) => write!(f, "response body is larger than {limit} bytes"),
        }
    }
}

impl StdError for HttpError {}

pub(super) fn unexpected_end() -> Cause {
    Cause::Broken("unexpected EOF".to_owned())
}

pub(super) fn from_io(error: &io::Error) -> Cause {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => unexpected_end(),
        _ => Cause::Broken(tls::io_error_text(error)),
    }
}

/// Converts an error of HTTP/2. `closed` is the result if the peer has closed the connection.
pub(super) fn from_hyper(error: &hyper::Error, closed: Cause) -> Cause {
    match io_source(error) {
        Some(inner) if inner.kind() == io::ErrorKind::UnexpectedEof => closed,
        Some(inner) => from_io(inner),
        None if error.is_incomplete_message() || error.is_closed() || error.is_canceled() => closed,
        None => Cause::Broken(error.to_string()),
    }
}

pub(crate) fn io_source<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a io::Error> {
    let mut next = error.source();
    while let Some(inner) = next {
        if let Some(found) = inner.downcast_ref::<io::Error>() {
            return Some(found);
        }
        next = inner.source();
    }
    None
}
