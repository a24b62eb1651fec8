//! The shared read path of all query routes: options, blocking, headers and the response cache.

use std::time::Duration;

use agent::Cached;
use bytes::Bytes;
use http::HeaderMap;
use http::header::{HeaderName, HeaderValue};
use serde::Serialize;
use server::rpc::RpcQuery;
use server::{CacheableResult, Encoded, QueryMeta, QueryResult, ReadMode, ReadOptions};
use state::catalog::WanAddress;

use super::{Caller, Failure, Options, Reply, Request};
use crate::Api;

/// A rendered query result.
pub enum Rendered {
    Json(Bytes),
    /// 404 without a body, with the index headers.
    Missing,
    /// 404 without a body, and without the index headers.
    Unknown,
    /// A custom reply; the index headers are added.
    Reply(Box<Reply>),
}

impl Rendered {
    /// A value as Go would encode it.
    pub fn json<T: Serialize + ?Sized>(value: &T) -> Self {
        Rendered::Json(wire::json::to_vec(value).expect("responses are serializable").into())
    }
}

/// Runs a query and renders the result. `key` identifies the response in the encode-once cache and must include
/// everything that `render` depends on besides the query. Pass `None` if the response differs between callers
/// (shuffled, or sorted by distance).
pub async fn serve_query<Q: RpcQuery>(
    api: &Api,
    req: &Request,
    caller: &Caller,
    options: &Options,
    query: &Q,
    key: Option<&str>,
    render: impl Fn(Q::Answer) -> Result<Rendered, Failure>,
) -> Result<Reply, Failure> {
    let control = options.cached.as_ref().filter(|_| is_cached(&req.path));
    // Cached responses are shared between tokens with the same permissions.
    let own;
    let key = match (key, caller.may.number()) {
        (Some(key), _) if caller.may.allows_everything() => Some(key),
        (Some(key), Some(number)) => {
            own = format!("{number} {key}");
            Some(own.as_str())
        }
        _ => None,
    };
    let (answer, seen_in, age) = if let Some(control) = control.filter(|_| caller.cluster(api).server().is_none()) {
        let filter = req.filled("filter").unwrap_or_default();
        let read = caller.cluster(api).read_cached(query, &options.read, &caller.may, filter, control).await;
        let Cached { answer, age } = read.map_err(|error| failed(req, error.into()))?;
        (answer, None, age)
    } else {
        // Our own state is newer than any cache, and needs no leader.
        let mode = if control.is_some() { ReadMode::Stale } else { options.read.mode };
        let read_options = ReadOptions { mode, ..options.read.clone() };
        let read = caller.cluster(api).read_shared(query, &read_options, &caller.may, key).await;
        match read.map_err(|error| failed(req, error.into()))? {
            CacheableResult::Kept(encoded) => {
                let mut reply = Reply::encoded(encoded.body);
                let meta = caller.cluster(api).meta(encoded.index, options.read.mode);
                set_meta(&mut reply.headers, &meta, shows_mode(&req.path));
                if control.is_some() {
                    set_cache(&mut reply.headers, Some(meta.last_contact));
                }
                return Ok(reply);
            }
            CacheableResult::Fresh { answer, seen, state } => (answer, Some((seen, state)), None),
            CacheableResult::Remote(answer) => (answer, None, None),
        }
    };
    let QueryResult { mut answer, mut meta } = answer;
    if caller.elsewhere.is_some() && api.settings.translate_wan_addrs {
        query.translate(&mut answer, WanAddress::Shown);
    }
    if control.is_some() {
        meta.mode = options.read.mode;
    }
    let mut reply = match render(answer)? {
        Rendered::Json(body) => {
            // Do not cache responses that ACLs filtered: the cache does not store the header that reports this.
            if let (Some(key), Some((seen, state)), Some(answers)) = (key, &seen_in, caller.cluster(api).answers())
                && !meta.filtered
            {
                let encoded = Encoded { body: body.clone(), index: meta.index };
                answers.put(key, seen, state, encoded);
            }
            Reply::encoded(body)
        }
        Rendered::Missing => Reply::status(http::StatusCode::NOT_FOUND),
        Rendered::Unknown => return Ok(Reply::status(http::StatusCode::NOT_FOUND)),
        Rendered::Reply(reply) => *reply,
    };
    set_meta(&mut reply.headers, &meta, shows_mode(&req.path));
    if control.is_some() {
        set_cache(&mut reply.headers, age);
    }
    Ok(reply)
}

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
const BACKEND: HeaderName = HeaderName::from_static("x-consul-query-backend");
/// Whether a cached read was answered from memory.
pub const X_CACHE: HeaderName = HeaderName::from_static("x-cache");
/// Set if ACLs removed rows from the response.
pub const FILTERED: HeaderName = HeaderName::from_static("x-consul-results-filtered-by-acls");

/// Sets the index headers of a read. With `effective`, also sets the effective consistency mode.
pub fn set_meta(headers: &mut HeaderMap, meta: &QueryMeta, effective: bool) {
    // Index zero would make a client spin: it is never sent.
    headers.insert(INDEX, HeaderValue::from(meta.index.0.max(1)));
    headers.insert(KNOWN_LEADER, HeaderValue::from_static(if meta.known_leader { "true" } else { "false" }));
    let contact = u64::try_from(meta.last_contact.as_millis()).unwrap_or(u64::MAX);
    headers.insert(LAST_CONTACT, HeaderValue::from(contact));
    headers.insert(BACKEND, HeaderValue::from_static("blocking-query"));
    if meta.filtered {
        headers.insert(FILTERED, HeaderValue::from_static("true"));
    }
    if effective {
        headers.insert(CONSISTENCY, HeaderValue::from_static(level(meta.mode)));
    }
}

/// Whether the route reports its effective consistency mode.
fn shows_mode(path: &str) -> bool {
    let prefixes = [
        "/v1/catalog/",
        "/v1/connect/intentions/match",
        "/v1/discovery-chain/",
        "/v1/health/",
        "/v1/query",
        "/v1/operator/usage",
    ];
    prefixes.iter().any(|prefix| path.starts_with(prefix))
}

/// Routes that set the leader headers even if the read failed.
const ROUTES_WITH_ERROR_META: &[&str] = &[
    "/v1/acl/auth-method",
    "/v1/acl/binding-rule",
    "/v1/acl/info/",
    "/v1/acl/list",
    "/v1/acl/policies",
    "/v1/acl/policy/",
    "/v1/acl/role",
    "/v1/acl/token",
    "/v1/catalog/",
    "/v1/coordinate/node",
    "/v1/connect/intentions/match",
    "/v1/discovery-chain/",
    "/v1/health/checks/",
    "/v1/health/node/",
    "/v1/health/state/",
    "/v1/operator/usage",
    "/v1/query",
    "/v1/session/",
];

/// Builds the error response for a valid read that failed.
///
/// Compat: most routes still set the index headers, with the values of an empty response. Clients parse them without
/// checking that they are present.
#[must_use]
pub fn failed(req: &Request, failure: Failure) -> Failure {
    if !ROUTES_WITH_ERROR_META.iter().any(|prefix| req.path.starts_with(prefix)) {
        return failure;
    }
    let headers = [(INDEX, "1"), (KNOWN_LEADER, "false"), (LAST_CONTACT, "0"), (BACKEND, "blocking-query")];
    headers.into_iter().fold(failure, |failure, (name, value)| failure.with_header(name, value))
}

/// Routes that support the agent cache; others ignore `?cached`.
const CACHED: &[&str] = &[
    "/v1/agent/connect/ca/roots",
    "/v1/catalog/connect/",
    "/v1/catalog/service/",
    "/v1/catalog/services",
    "/v1/connect/intentions/match",
    "/v1/discovery-chain/",
    "/v1/health/connect/",
    "/v1/health/ingress/",
    "/v1/health/service/",
];

fn is_cached(path: &str) -> bool {
    CACHED.iter().any(|prefix| path.starts_with(prefix))
}

/// `X-Cache` and `Age` of a cached read. `age` is `None` if the response did not come from a cache.
pub fn set_cache(headers: &mut HeaderMap, age: Option<Duration>) {
    headers.insert(X_CACHE, HeaderValue::from_static(if age.is_some() { "HIT" } else { "MISS" }));
    if let Some(age) = age {
        headers.insert(http::header::AGE, HeaderValue::from(age.as_secs()));
    }
}

/// Query metadata that some responses include in their body (`structs.QueryMeta`).
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BodyMeta {
    pub index: u64,
    /// Nanoseconds.
    pub last_contact: u64,
    pub known_leader: bool,
    pub consistency_level: &'static str,
    pub not_modified: bool,
    pub backend: u8,
    #[serde(rename = "ResultsFilteredByACLs")]
    pub results_filtered_by_acls: bool,
}

impl BodyMeta {
    #[must_use]
    pub fn new(meta: &QueryMeta) -> Self {
        BodyMeta {
            index: meta.index.0.max(1),
            last_contact: u64::try_from(meta.last_contact.as_nanos()).unwrap_or(u64::MAX),
            known_leader: meta.known_leader,
            consistency_level: level(meta.mode),
            results_filtered_by_acls: meta.filtered,
            ..BodyMeta::default()
        }
    }
}

/// Sets the headers of a read-only transaction, which omit the index, backend and ACL filter headers.
pub fn set_txn_meta(headers: &mut HeaderMap, meta: &QueryMeta) {
    set_meta(headers, meta, false);
    headers.remove(INDEX);
    headers.remove(BACKEND);
    headers.remove(FILTERED);
}

fn level(mode: ReadMode) -> &'static str {
    match mode {
        ReadMode::Default => "leader",
        ReadMode::Consistent => "consistent",
        ReadMode::Stale => "stale",
    }
}
