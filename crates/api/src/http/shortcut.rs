//! Answers the most frequent request, a plain read of a small key on the leader, without futures and header maps.
//!
//! Invariants: the response and the metrics are those of the pipeline. If a setting, a parameter or an error could make
//! a difference, nothing happens here and the pipeline takes the request.

use std::time::Instant;

use http::Method;
use state::kv::{KeyQuery, KvGet};
use tracing::Level;

use super::encode::GZIP_MIN;
use super::head::{Head, ascii};
use super::http1::response::{HEAD_BYTES, put_last_headers};
use super::{cleaned, indented, path};
use crate::Api;

const ROUTE: &str = "/v1/kv/";

/// The whole response, for a connection that stays open.
pub(super) fn read_key(api: &Api, head: &Head<'_>) -> Option<Vec<u8>> {
    let key = head.path.strip_prefix(ROUTE).filter(|key| !key.is_empty())?;
    let settings = &api.settings;
    let is_plain = head.method == Method::GET
        && matches!(head.query, None | Some("stale" | "stale="))
        && !path::is_escaped(key)
        && cleaned(head.path).is_none()
        && settings.block_endpoints.is_empty()
        && settings.response_headers.is_empty()
        && api.cluster.audit(cluster::rpc::audit::Protocol::Http).is_none()
        && !settings.translate_wan_addrs
        && !tracing::event_enabled!(target: "agent.http", Level::DEBUG);
    let token = is_plain.then(|| token(head))??;
    // The caller's address would decide about the default token.
    if token.is_empty() && api.agent.is_managed() {
        return None;
    }
    let (started, route) = (Instant::now(), api.routes.find(ROUTE)?);
    let secret = if settings.acls { Some(api.secret(token)) } else { None };
    let (body, index) = api.cluster.read_now(&KvGet(KeyQuery { key: key.into() }), secret.as_ref(), |found| {
        // Larger responses are compressed, and are worth caching.
        let entry = found.answer.filter(|entry| entry.value.0.len() < GZIP_MIN / 2)?;
        let body = wire::json::to_vec(&[entry]).ok()?;
        let body = if settings.is_dev { indented(&body, false).into() } else { body };
        (body.len() < GZIP_MIN).then_some((body, found.index))
    })?;
    let mut out = Vec::with_capacity(HEAD_BYTES + body.len());
    for part in [
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nX-Consul-Index: ",
        itoa::Buffer::new().format(index.0.max(1)),
        "\r\nX-Consul-Knownleader: true\r\nX-Consul-Lastcontact: 0\r\nX-Consul-Query-Backend: blocking-query\r\n\
         Vary: Accept-Encoding\r\nX-Consul-Default-Acl-Policy: ",
        settings.default_policy,
        "\r\nX-Content-Type-Options: nosniff\r\n",
    ] {
        out.extend_from_slice(part.as_bytes());
    }
    put_last_headers(Some(body.len()), true, &mut out);
    out.extend_from_slice(&body);
    route.took(&head.method, started.elapsed());
    Some(out)
}

/// The token, which may be empty. `None` unless all other headers are known to have no effect.
fn token<'a>(head: &Head<'a>) -> Option<&'a str> {
    let (mut hosts, mut token) = (0, None);
    for header in head.headers {
        let is = |name| header.name.eq_ignore_ascii_case(name);
        if is("host") {
            hosts += 1;
        } else if is("x-consul-token") && token.is_none() {
            token = Some(ascii(header.value)?);
        } else if !(["user-agent", "accept", "accept-encoding", "content-type", "content-length"].into_iter().any(is)
            || is("connection") && header.value.eq_ignore_ascii_case(b"keep-alive"))
        {
            return None;
        }
    }
    (hosts == 1).then_some(token.unwrap_or_default())
}
