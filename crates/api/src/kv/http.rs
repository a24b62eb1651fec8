//! `/v1/kv/<key>`.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderName, Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use state::kv::history::KvAt;
use state::kv::{Entry, Key, KeyList, KeyQuery, KvGet, KvKeys, KvList, KvsRequest, Octets, Op};
use state::{Command, Index, Outcome};
use wire::duration::GoDuration;

use super::search::Search;
use super::{history, key_name};
use crate::Api;
use crate::http::{
    Answer, Body, Caller, Facts, Failure, Guard, Load, Options, Rendered, Reply, Request, Route, read_options,
    serve_query,
};

const LIMIT_PAGE: &str = "https://developer.hashicorp.com/docs/agent/config/config-files#kv_max_value_size";

/// A Curule extension: if `limit` truncated the list, the `after` value for the next page. The key is escaped, because
/// it may not be valid UTF-8.
const NEXT: HeaderName = HeaderName::from_static("x-curule-next");

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    let keys = Route {
        pattern: "/v1/kv/",
        methods: &["GET", "PUT", "DELETE"],
        guard: Guard::Executed,
        facts: Facts::PLAIN.with_body(Load::Value),
        handler: serve,
    };
    [keys].into_iter().chain(history::routes()).collect()
}

fn serve<'a>(api: &'a Api, req: &'a mut Request, caller: &'a Caller) -> Answer<'a> {
    let key = Key::from(req.rest_octets("/v1/kv/"));
    match key_name::fault(&key) {
        Some(fault) if !api.settings.validates_kv_keys => key_name::warn(fault, serve_key(api, req, caller, key)),
        Some(fault) if key_name::may_create(req) => key_name::refuse(fault),
        _ => serve_key(api, req, caller, key),
    }
}

/// Each branch is boxed separately, so that a parked read is not as large as the largest of them.
fn serve_key<'a>(api: &'a Api, req: &'a mut Request, caller: &'a Caller, key: Key) -> Answer<'a> {
    match req.method {
        Method::PUT => Box::pin(put(api, req, caller, key)),
        Method::DELETE => Box::pin(delete(api, req, caller, key)),
        _ if req.has("at") => Box::pin(earlier(api, req, caller, key)),
        _ if req.filled("search").is_some() => Box::pin(search(api, req, caller, key)),
        _ if req.has("keys") => Box::pin(keys(api, req, caller, key)),
        _ if req.has("recurse") => Box::pin(list(api, req, caller, key)),
        _ => get(api, req, caller, key).unwrap_or_else(|failure| Box::pin(std::future::ready(Err(failure)))),
    }
}

/// Parses the request first, so that a parked read holds only the results.
fn get<'a>(api: &'a Api, req: &'a Request, caller: &'a Caller, key: Key) -> Result<Answer<'a>, Failure> {
    let options = read_options(api, req)?;
    if key.is_empty() {
        return Err(Failure::bad_request("Missing key name"));
    }
    let raw = req.has("raw");
    let question = match std::str::from_utf8(&key) {
        Ok(text) => ["kv get ", text].concat(),
        Err(_) => format!("kv get-octets {key:?}"),
    };
    let (shared, query) = (if_repeated(api, caller, &options, question).filter(|_| !raw), KvGet(KeyQuery { key }));
    let render = move |entry: Option<Arc<Entry>>| {
        Ok(match entry {
            None => Rendered::Missing,
            Some(entry) if raw => Rendered::Reply(Box::new(raw_value(&entry))),
            Some(entry) => Rendered::json(&[entry]),
        })
    };
    Ok(Box::pin(async move { serve_query(api, req, caller, &options, &query, shared.as_deref(), render).await }))
}

/// A server caches the response for clients that block or poll. A one-off read is not worth that.
fn if_repeated(api: &Api, caller: &Caller, options: &Options, key: String) -> Option<Box<str>> {
    let is_repeated = !options.read.min_index.is_zero()
        || caller.cluster(api).answers().is_none_or(|answers| answers.was_requested(&key));
    is_repeated.then(|| key.into())
}

/// The raw value, with headers that stop browsers from sniffing or executing it (CVE-2020-25864).
fn raw_value(entry: &Entry) -> Reply {
    let mut reply = Reply { body: Body::Full(entry.value.0.clone()), ..Reply::empty() };
    let header = http::HeaderValue::from_static;
    reply.headers.insert(CONTENT_TYPE, header("text/plain"));
    reply.headers.insert(X_CONTENT_TYPE_OPTIONS, header("nosniff"));
    reply.headers.insert(CONTENT_SECURITY_POLICY, header("sandbox"));
    reply
}

/// Lists entries. With `?locked` (a Curule extension), lists only keys that are locked by a session.
async fn list(api: &Api, req: &Request, caller: &Caller, key: Key) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let locked = req.has("locked");
    let shared = if_repeated(api, caller, &options, format!("kv list {locked} {key:?}"));
    serve_query(api, req, caller, &options, &KvList(KeyQuery { key }), shared.as_deref(), |mut entries| {
        if locked {
            entries.retain(|entry| !entry.session.is_empty());
        }
        Ok(if entries.is_empty() { Rendered::Missing } else { Rendered::json(&entries) })
    })
    .await
}

/// `?at=<index>`: reads from the history. A Curule extension.
async fn earlier(api: &Api, req: &Request, caller: &Caller, key: Key) -> Result<Reply, Failure> {
    let (options, recurse) = (read_options(api, req)?, req.has("recurse"));
    if let Some(name) = ["keys", "search", "locked"].into_iter().find(|name| req.has(name)) {
        return Err(Failure::bad_request(format!("?at with ?{name} is not supported yet")));
    }
    if key.is_empty() && !recurse {
        return Err(Failure::bad_request("Missing key name"));
    }
    let (query, raw) = (KvAt { key, recurse, at: history::index(req, "at")?.unwrap_or_default() }, req.has("raw"));
    serve_query(api, req, caller, &options, &query, None, |entries| {
        Ok(match entries.first() {
            None => Rendered::Missing,
            Some(entry) if raw && !recurse => Rendered::Reply(Box::new(raw_value(entry))),
            Some(_) => Rendered::json(&entries),
        })
    })
    .await
}

async fn keys(api: &Api, req: &Request, caller: &Caller, prefix: Key) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    // Compat: the first releases misspelt the parameter and clients still do.
    let separator = req.param_octets("separator").or_else(|| req.param_octets("seperator")).unwrap_or_default().into();
    let is_root = prefix.is_empty();
    // A Curule extension: pagination for folders with many keys. Compat: Consul ignores `limit` here, so a value
    // that is no page size is not an error.
    let limit = limit(req).unwrap_or_default();
    let after = req.param_octets("after").map(Key::from);
    // One more name shows whether there is another page.
    let query = KvKeys(KeyList { prefix, separator, after, limit: limit.map(|limit| limit.saturating_add(1)) });
    serve_query(api, req, caller, &options, &query, None, |mut keys| {
        let is_cut = limit.is_some_and(|limit| limit < keys.len());
        keys.truncate(limit.unwrap_or(usize::MAX));
        // Compat: the root is never missing, only empty.
        Ok(match keys.last() {
            None if !is_root => Rendered::Missing,
            Some(last) if is_cut => Rendered::Reply(Box::new(Reply::json(&keys).with_header(NEXT, &escaped(last)))),
            _ => Rendered::json(&keys),
        })
    })
    .await
}

/// `?search=<text>&limit=<n>&after=<key>`: keys below the prefix whose name or value contains the text. A Curule
/// extension.
async fn search(api: &Api, req: &Request, caller: &Caller, prefix: Key) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let after = req.param_octets("after").map(Key::from);
    let search = Search::new(req.param("search").unwrap_or(""), limit(req)?)?;
    serve_query(api, req, caller, &options, &KvList(KeyQuery { key: prefix.clone() }), None, |entries| {
        let start = after.as_ref().map_or(0, |after| entries.partition_point(|entry| entry.key <= *after));
        let (found, last) = search.run(&prefix, &entries[start..]);
        let reply = Reply::json(&found);
        Ok(Rendered::Reply(Box::new(match last {
            Some(last) => reply.with_header(NEXT, &escaped(last)),
            None => reply,
        })))
    })
    .await
}

fn escaped(key: &Key) -> String {
    percent_encode(key, NON_ALPHANUMERIC).to_string()
}

/// `?limit=<n>`, at least one.
pub(crate) fn limit(req: &Request) -> Result<Option<usize>, Failure> {
    let Some(text) = req.filled("limit") else { return Ok(None) };
    match go::parse_decimal(text) {
        Ok(limit @ 1..) => Ok(Some(usize::try_from(limit).unwrap_or(usize::MAX))),
        _ => Err(Failure::bad_request(format!("?limit must be a number from 1, not {text:?}"))),
    }
}

async fn put(api: &Api, req: &mut Request, caller: &Caller, key: Key) -> Result<Reply, Failure> {
    if key.is_empty() {
        return Err(Failure::bad_request("Missing key name"));
    }
    conflicting(req, &["cas", "acquire", "release"])?;
    let mut entry = Entry { key, ..Entry::default() };
    let mut op = Op::Set;
    if let Some(text) = req.param("flags") {
        entry.flags = number(text)?;
    }
    if let Some(text) = req.param("ttl") {
        entry.ttl = ttl(text)?;
    }
    if let Some(text) = req.param("cas") {
        entry.modify_index = Index(number(text)?);
        op = Op::Cas;
    }
    if let Some(session) = req.param("acquire") {
        entry.session = session.into();
        op = Op::Lock;
    }
    if let Some(session) = req.param("release") {
        entry.session = session.into();
        op = Op::Unlock;
    }
    let limit = api.settings.kv_max_value_size;
    let value = req.body(limit, |size| Failure::body_too_large(size, limit, LIMIT_PAGE)).await?;
    entry.value = Octets(value);
    write(api, caller, op, entry).await
}

async fn delete(api: &Api, req: &Request, caller: &Caller, key: Key) -> Result<Reply, Failure> {
    conflicting(req, &["recurse", "cas"])?;
    let mut entry = Entry { key, ..Entry::default() };
    let mut op = Op::Delete;
    if req.has("recurse") {
        op = Op::DeleteTree;
    } else if entry.key.is_empty() {
        return Err(Failure::bad_request("Missing key name"));
    }
    if let Some(text) = req.param("cas") {
        entry.modify_index = Index(number(text)?);
        op = Op::DeleteCas;
    }
    write(api, caller, op, entry).await
}

async fn write(api: &Api, caller: &Caller, op: Op, dir_ent: Entry) -> Result<Reply, Failure> {
    let request = KvsRequest { datacenter: api.settings.datacenter.clone(), op, dir_ent, stamp: None };
    let done = match caller.cluster(api).write(Command::Kvs(request), &caller.may).await? {
        Outcome::Decided(done) => done,
        _ => true,
    };
    Ok(Reply::encoded(Bytes::from_static(if done { b"true" } else { b"false" })))
}

/// A Curule extension. Zero is refused, because a client may mean either "now" or "never".
pub(crate) fn ttl(text: &str) -> Result<GoDuration, Failure> {
    let ttl = GoDuration::parse(text).ok().filter(|ttl| ttl.0 > 0);
    ttl.ok_or_else(|| Failure::bad_request(format!("Invalid TTL: {text:?} is not a positive duration such as 30s")))
}

fn number(text: &str) -> Result<u64, Failure> {
    go::parse_decimal(text).map_err(|error| Failure::internal(error.to_string()))
}

fn conflicting(req: &Request, flags: &[&str]) -> Result<(), Failure> {
    if flags.iter().filter(|flag| req.has(flag)).count() < 2 {
        return Ok(());
    }
    let mut pairs: Vec<(&str, &str)> = req.all_params().collect();
    pairs.sort_by_key(|(name, _)| *name);
    let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    Err(Failure::new(StatusCode::BAD_REQUEST, format!("Conflicting flags: {query}\n")))
}
