//! Following redirects by the rules of Go's `http.Client`.
//!
//! Invariants: 301, 302 and 303 turn everything but GET and HEAD into a GET without body; 307 and 308 repeat the
//! request; credentials do not follow to another host; no redirect leads to another host with a link-local
//! address.

use std::net::IpAddr;

use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::{Method, StatusCode};
use percent_encoding::{CONTROLS, percent_encode};

use super::url::has_scheme;
use super::{Cause, HttpError, Request, Response, Scheme, Url};

/// Whether redirects are followed, and how many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redirects {
    /// A redirect is returned like any other response.
    Off,
    /// At most this many requests in all; Go's default is 10.
    UpTo(usize),
    /// The rule of Vault's client: after the first 301, 302 or 307, the same request is sent again with its body and
    /// all its headers, but not from HTTPS to HTTP.
    RepeatOnce,
}

impl Redirects {
    /// The default of Go's clients.
    pub const DEFAULT: Redirects = Redirects::UpTo(10);
}

/// The state of a call that follows redirects.
pub(super) struct Trail {
    redirects: Redirects,
    first_method: Method,
    first_host: String,
    /// The first request has a `Referer` of its own, which is kept.
    has_referer: bool,
    sent: usize,
}

impl Trail {
    pub(super) fn new(redirects: Redirects, request: &Request) -> Trail {
        let first_host = request.url.host_name().to_owned();
        let has_referer = request.headers.contains_key(header::REFERER);
        Trail { redirects, first_method: request.method.clone(), first_host, has_referer, sent: 0 }
    }

    /// Whether a redirect has left the host of the first request.
    pub(super) fn leaves_host(&self, request: &Request) -> bool {
        request.url.host_name() != self.first_host
    }

    /// Go reports the first request's method, no matter which request failed.
    pub(super) fn failure(&self, mut error: HttpError) -> HttpError {
        if let Some((method, _)) = &mut error.at {
            *method = self.first_method.to_string();
        }
        error
    }

    /// The response, if it is the last one; else `request` is what to send next.
    pub(super) fn step(&mut self, request: &mut Request, response: Response) -> Result<Option<Response>, HttpError> {
        self.sent += 1;
        let limit = match self.redirects {
            Redirects::UpTo(limit) => Some(limit),
            Redirects::RepeatOnce if self.sent == 1 && matches!(response.status.as_u16(), 301 | 302 | 307) => None,
            Redirects::RepeatOnce | Redirects::Off => return Ok(Some(response)),
        };
        let Some(location) = target(&response) else {
            return Ok(Some(response));
        };
        let fail = |url: String, cause| Err(HttpError { at: Some((self.first_method.to_string(), url)), cause });
        let next = match request.url.join(&location) {
            Ok(next) => next,
            Err(text) => return fail(request.url.to_string(), Cause::Request(text)),
        };
        match limit {
            Some(limit) if self.sent >= limit => return fail(location, Cause::TooManyRedirects(limit)),
            Some(_) => self.lead(request, next, response.status, has_scheme(&location)),
            None if is_downgrade(&request.url, &next) => {
                return fail(location, Cause::Request("redirect would cause protocol downgrade".to_owned()));
            }
            None => request.url = next,
        }
        Ok(None)
    }

    /// Turns a request into the one that a redirect asks for.
    fn lead(&self, request: &mut Request, next: Url, status: StatusCode, is_absolute: bool) {
        if redirect_drops_body(status) {
            if request.method != Method::GET && request.method != Method::HEAD {
                request.method = Method::GET;
            }
            request.body = Bytes::new();
            request.headers.remove(header::CONTENT_TYPE);
        }
        let (from, to) = (self.first_host.to_ascii_lowercase(), next.host_name().to_ascii_lowercase());
        if to != from && !is_subdomain(&to, &from) {
            for secret in [header::AUTHORIZATION, header::COOKIE, header::WWW_AUTHENTICATE] {
                request.headers.remove(secret);
            }
        }
        if is_absolute {
            // An absolute address has its own host.
            request.host = None;
        }
        if !self.has_referer {
            match referer(request, &next).and_then(|referer| HeaderValue::from_str(&referer).ok()) {
                Some(referer) => request.headers.insert(header::REFERER, referer),
                None => request.headers.remove(header::REFERER),
            };
        }
        request.url = next;
    }
}

/// Whether an address is link-local, like cloud metadata services. Redirects from other hosts to such addresses are
/// blocked.
pub(super) fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// The `Location` of a redirect; `None` for other responses, and for a redirect without one.
fn target(response: &Response) -> Option<String> {
    let redirects = matches!(
        response.status,
        StatusCode::MOVED_PERMANENTLY
            | StatusCode::FOUND
            | StatusCode::SEE_OTHER
            | StatusCode::TEMPORARY_REDIRECT
            | StatusCode::PERMANENT_REDIRECT
    );
    let location = response.headers.get(header::LOCATION).filter(|location| redirects && !location.is_empty())?;
    let bytes = location.as_bytes();
    Some(str::from_utf8(bytes).map_or_else(|_| percent_encode(bytes, CONTROLS).to_string(), str::to_owned))
}

fn redirect_drops_body(status: StatusCode) -> bool {
    matches!(status, StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND | StatusCode::SEE_OTHER)
}

/// The `Referer` header. It is left out when a redirect leads from HTTPS to HTTP.
fn referer(from: &Request, to: &Url) -> Option<String> {
    (!is_downgrade(&from.url, to)).then(|| from.url.referer())
}

fn is_downgrade(from: &Url, to: &Url) -> bool {
    from.scheme == Scheme::Https && to.scheme != Scheme::Https
}

fn is_subdomain(sub: &str, parent: &str) -> bool {
    sub.strip_suffix(parent).is_some_and(|rest| rest.ends_with('.')) && parent.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::is_link_local;

    #[test]
    fn link_local_addresses_are_known_in_every_form() {
        for address in ["169.254.169.254", "::ffff:169.254.169.254", "fe80::1"] {
            assert!(is_link_local(address.parse().unwrap()), "{address}");
        }
        for address in ["10.0.0.1", "127.0.0.1", "::1", "fd00::1"] {
            assert!(!is_link_local(address.parse().unwrap()), "{address}");
        }
    }
}
