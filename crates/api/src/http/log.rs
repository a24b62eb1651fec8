//! Log lines about requests. They are worded as in Consul, because operators search for them.
//!
//! Invariants: secrets are hidden wherever they appear in a request; lines below the log level are not formatted.

use std::fmt;
use std::net::SocketAddr;
use std::time::Instant;

use http::Method;
use percent_encoding::{AsciiSet, percent_decode_str, utf8_percent_encode};
use wire::duration::GoDuration;

use super::{Request, encode, token};

/// Replaces a secret.
pub(super) const HIDDEN: &str = "<hidden>";
/// Operations of the legacy ACL API whose paths end with the secret of a token.
const WITH_SECRET: [&str; 6] = ["clone", "create", "destroy", "info", "list", "update"];
/// Shorter texts are not hidden: no token is that short, and the line would become unreadable.
const SECRET_BYTES_MIN: usize = 8;
/// Decoded paths are escaped again, including `%`.
const PATH: &AsciiSet = &encode::PATH.add(b'%');

/// The request fields that appear in log lines.
#[derive(Clone, Copy)]
pub(super) struct Logged<'a> {
    pub(super) method: &'a Method,
    /// Decoded.
    pub(super) path: &'a str,
    /// As it was sent.
    pub(super) query: &'a str,
    pub(super) remote: Option<SocketAddr>,
    /// The request's token, which is hidden wherever it appears.
    pub(super) token: &'a str,
}

impl<'a> Logged<'a> {
    pub(super) fn new(req: &'a Request) -> Self {
        Logged { method: &req.method, path: &req.path, query: &req.raw_query, remote: req.remote, token: token(req) }
    }

    pub(super) fn failed(self, error: &str) {
        tracing::error!(
            target: "agent.http",
            method = %self.method,
            url = self.url(),
            from = %Origin(self.remote),
            error = self.without_token(error.to_owned()),
            "Request error"
        );
    }

    pub(super) fn needs_owner(self) {
        tracing::info!(
            target: "agent.http",
            method = %self.method,
            url = self.url(),
            from = %Origin(self.remote),
            "Asking a command of this host for the owner's token"
        );
    }

    /// Path and query without secrets.
    pub(super) fn url(self) -> String {
        let mut url = utf8_percent_encode(self.path_without_secret(), PATH).to_string();
        if self.path_without_secret().len() < self.path.len() {
            url.push_str(HIDDEN);
        }
        for (at, pair) in self.query.split('&').enumerate().filter(|_| !self.query.is_empty()) {
            url.push(if at == 0 { '?' } else { '&' });
            let key = pair.split('=').next().unwrap_or_default();
            if percent_decode_str(key).decode_utf8_lossy() == "token" {
                url.push_str("token=");
                url.push_str(HIDDEN);
            } else {
                url.push_str(pair);
            }
        }
        self.without_token(url)
    }

    /// The path up to the secret at its end, if it has one there.
    fn path_without_secret(self) -> &'a str {
        let segments: Vec<&str> = self.path.trim_start_matches('/').splitn(4, '/').collect();
        let secret = match segments[..] {
            ["v1", acl, operation, secret] if is_secret(acl, operation) => secret,
            // A path that lacks `/v1` by mistake.
            [acl, operation, ..] if is_secret(acl, operation) => {
                self.path.trim_start_matches('/').splitn(3, '/').nth(2).unwrap_or_default()
            }
            _ => "",
        };
        self.path.strip_suffix(secret).unwrap_or(self.path)
    }

    pub(super) fn without_token(self, text: String) -> String {
        if self.token.len() >= SECRET_BYTES_MIN { text.replace(self.token, HIDDEN) } else { text }
    }
}

/// Logs a finished request, at debug level.
pub(super) fn finished(req: &Request, started: Instant) {
    tracing::debug!(
        target: "agent.http",
        method = %req.method,
        url = Logged::new(req).url(),
        from = %Origin(req.remote),
        latency = %GoDuration(i64::try_from(started.elapsed().as_nanos()).unwrap_or(i64::MAX)),
        "Request finished"
    );
}

fn is_secret(acl: &str, operation: &str) -> bool {
    acl.eq_ignore_ascii_case("acl") && WITH_SECRET.iter().any(|known| known.eq_ignore_ascii_case(operation))
}

/// Where a request comes from. A client at a Unix socket has no address.
pub(super) struct Origin(pub(super) Option<SocketAddr>);

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(address) => address.fmt(f),
            None => f.write_str("@"),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::Logged;

    fn check(path: &str, query: &str, expected: &str) {
        let logged = Logged { method: &Method::GET, path, query, remote: None, token: "5ecre7-t0ken" };
        assert_eq!(logged.url(), expected);
    }

    #[test]
    fn urls_are_shown_as_they_were_sent() {
        check("/v1/kv/a b/ü%", "", "/v1/kv/a%20b/%C3%BC%25");
        check("/v1/kv/a", "recurse&index=1&wait=1m", "/v1/kv/a?recurse&index=1&wait=1m");
        check("/v1/kv/acl/info/x", "tokens=1", "/v1/kv/acl/info/x?tokens=1");
        check("/v1/acl/list", "", "/v1/acl/list");
        check("/", "", "/");
    }

    #[test]
    fn secrets_are_hidden() {
        for query in ["token=5ecre7-t0ken", "token=other", "%74oken=5ecre7-t0ken", "token", "token="] {
            check("/v1/kv/a", &format!("dc=dc1&{query}&raw"), "/v1/kv/a?dc=dc1&token=<hidden>&raw");
        }
        for operation in ["info", "clone", "destroy", "update", "create", "list", "INFO"] {
            let expected = format!("/v1/acl/{operation}/<hidden>?a");
            check(&format!("/v1/acl/{operation}/some/secret"), "a", &expected);
        }
        check("/acl/info/secret", "", "/acl/info/<hidden>");
        check("/v1/acl/token/5ecre7-t0ken", "filter=5ecre7-t0ken", "/v1/acl/token/<hidden>?filter=<hidden>");
    }
}
