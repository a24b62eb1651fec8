//! The HTTP request pipeline.
//!
//! One pipeline for every route, in Consul's order: printable path, canonical path, route, blocked
//! prefixes, OPTIONS, method, write access, tenancy, body limit, token, guard, handler, encoding. What a handler returns
//! is either a [`Reply`] or a [`Failure`]; it never touches the connection.

mod audit;
mod body_limit;
mod cost;
pub mod decode;
mod encode;
mod encrypted;
mod facts;
mod failure;
mod farewell;
mod head;
mod http1;
mod http2;
mod http2_fallback;
mod log;
mod options;
mod owner;
mod pace;
mod path;
mod read;
mod reply;
mod request;
mod route;
mod row_params;
mod serve;
mod shortcut;
mod socket;
mod upload;
mod write_params;

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Instant;

use agent::trust::member::NewToken;
use cluster::rpc::audit::Protocol;
use futures_util::future::BoxFuture;
use http::header::{self, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use state::member::{CLI_USER_AGENT, EXCLUDED_HEADER};

pub use self::encode::{Contents, Wire, finish, indented};
pub use self::facts::{Facts, Load};
pub use self::failure::Failure;
pub use self::head::Head;
pub use self::http1::{Connection, Limits, Service, Transport};
use self::log::Logged;
pub use self::options::{Options, asked_datacenter, elsewhere, read_options, token};
pub use self::owner::{advise_reader, owners_rights};
pub use self::path::{cleaned, is_printable};
pub use self::read::{BodyMeta, FILTERED, Rendered, X_CACHE, failed, serve_query, set_cache, set_meta, set_txn_meta};
pub use self::reply::{Body, JSON, PLAIN, Reply};
use self::request::Attempt;
pub use self::request::{Incoming, Request};
pub use self::route::{Answer, Caller, Decides, Guard, Handler, Route, Routes};
pub use self::row_params::{Filtering, answer_key, node_meta, peer, source, tags};
pub use self::serve::{Listener, SocketOwner, serve};
use crate::Api;

/// The header that explains a response.
pub const REASON: HeaderName = HeaderName::from_static("x-consul-reason");
const ACL_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
const TRANSLATED: HeaderName = HeaderName::from_static("x-consul-translate-addresses");

/// Handles one request. Never fails: errors become error responses. The future does not keep the head in memory.
fn answer<'a>(api: &'a Api, head: &Head<'_>, body: Incoming, remote: Option<SocketAddr>) -> BoxFuture<'a, Wire> {
    let path = match canonical_path(api, head, remote) {
        ControlFlow::Continue(path) => path,
        ControlFlow::Break(wire) => return Box::pin(std::future::ready(wire)),
    };
    let found =
        if path::is_escaped(head.path) { api.routes.find(&path::routed(head.path)) } else { api.routes.find(&path) };
    let is_gzip = encode::accepts_gzip(head.values("accept-encoding").filter_map(head::ascii));
    let Some(measured) = found else {
        let (method, query) = (head.method.clone(), head.query.unwrap_or_default().to_owned());
        let slashes = head.path.matches('/').count();
        return Box::pin(async move {
            let wire = page(api, &method, &path, slashes, is_gzip).await;
            let wire = wire.unwrap_or_else(|| encode::unrouted(api, &method, &path));
            if wire.status().is_client_error() {
                Logged { method: &method, path: &path, query: &query, remote, token: "" }.failed("Invalid URL path");
            }
            wire
        });
    };
    let started = Instant::now();
    let conclude = move |method: &Method, result: Result<Reply, Failure>, pretty| {
        measured.count(&api.settings.node_name, result.is_ok());
        measured.took(method, started.elapsed());
        encoded(api, result, pretty, is_gzip)
    };
    let body_bytes = http_body::Body::size_hint(&body).upper();
    let Ok(mut req) = Request::new(head, path, measured.route.facts, remote, body) else {
        // The text of the query may hold a token.
        let error = "invalid escape or separator";
        tracing::error!(target: "agent.http", from = %log::Origin(remote), error, "Failed to decode query");
        return Box::pin(std::future::ready(conclude(&head.method, Err(Failure::internal("")), false)));
    };
    let (cost, address) = (cost::Cost::of(&req, body_bytes), remote.map(|remote| remote.ip()));
    let is_cli = head.values("user-agent").any(|value| value == CLI_USER_AGENT.as_bytes());
    let audited = api.cluster.audit(Protocol::Http).map(|log| audit::Audited::new(log, head, &req, api.settings.acls));
    cost.run(
        address,
        Box::pin(async move {
            let result = match audited {
                // Boxed, so that parked queries do not keep room for it.
                Some(audited) => Box::pin(audited.dispatch(api, &measured.route, &mut req)).await,
                None => dispatch(api, &measured.route, &mut req).await,
            };
            match &result {
                // The command line first asks without a token, to learn where the owner's is.
                Err(failure) if is_cli && owner::is_advised(failure) => Logged::new(&req).needs_owner(),
                Err(failure) => Logged::new(&req).failed(&failure.text),
                Ok(_) => {}
            }
            let result = result.or_else(|failure| crate::watch::http::keep_event_source_open(&req, failure));
            log::finished(&req, started);
            conclude(&req.method, result, req.has("pretty"))
        }),
    )
}

/// The decoded path, or the response if the request is refused or redirected before it is routed.
fn canonical_path(api: &Api, head: &Head<'_>, remote: Option<SocketAddr>) -> ControlFlow<Wire, String> {
    let refused = |path: &str, error: &str| {
        Logged { method: &head.method, path, query: head.query.unwrap_or_default(), remote, token: "" }.failed(error);
    };
    if let Some(text) = malformed(head) {
        refused(head.path, text);
        return ControlFlow::Break(encode::malformed(text));
    }
    let path = if path::is_escaped(head.path) {
        percent_encoding::percent_decode_str(head.path).decode_utf8_lossy().into_owned()
    } else {
        head.path.to_owned()
    };
    let takes_any_id = || api.routes.find(&path).is_some_and(|found| found.route.facts.takes_any_id);
    if api.settings.printable_paths_only && !is_printable(&path) && !takes_any_id() {
        refused(&path, "the path has characters that cannot be printed");
        return ControlFlow::Break(encode::bare(StatusCode::BAD_REQUEST));
    }
    if head.path == "*" && head.method == Method::OPTIONS {
        return ControlFlow::Break(encode::bare(StatusCode::OK));
    }
    let clean = cleaned(head.path);
    let is_write = !matches!(head.method, Method::GET | Method::HEAD);
    if clean.is_some() && is_write && path::widens_prefix(head.path, head.query.unwrap_or_default()) {
        let text = "The prefix ends in an empty part, or has a part of dots. Nothing was changed";
        refused(&path, text);
        return ControlFlow::Break(encoded(api, Err(Failure::bad_request(text)), false, false));
    }
    let is_short = api.routes.lacks_slash(clean.as_deref().unwrap_or(head.path));
    if clean.is_some() || is_short {
        let clean = clean.as_deref().unwrap_or(head.path).to_owned() + if is_short { "/" } else { "" };
        return ControlFlow::Break(encode::redirect(StatusCode::TEMPORARY_REDIRECT, &head.method, &clean, head.query));
    }
    ControlFlow::Continue(path)
}

fn encoded(api: &Api, result: Result<Reply, Failure>, pretty: bool, is_gzip: bool) -> Wire {
    match result {
        Ok(mut reply) => {
            common_headers(api, &mut reply.headers);
            finish(api, reply, pretty, is_gzip)
        }
        Err(failure) => {
            let mut wire = encode::failure(failure);
            common_headers(api, wire.headers_mut());
            wire
        }
    }
}

/// The web UI, if the path belongs to it. `slashes` are those of the path before it was decoded, as a browser counts them.
async fn page(api: &Api, method: &Method, path: &str, slashes: usize, is_gzip: bool) -> Option<Wire> {
    let base = api.settings.ui_path.as_deref()?;
    if base.strip_suffix('/') == Some(path) {
        return Some(encode::redirect(StatusCode::MOVED_PERMANENTLY, method, base, None));
    }
    let below = path.strip_prefix(base)?;
    let place = ui::PageSettings {
        base,
        depth: slashes.saturating_sub(base.matches('/').count()),
        acls: api.settings.acls,
        migrates: api.cluster.server().is_some_and(|server| server.stage().is_some()),
        datacenter: &api.settings.datacenter,
        primary: &api.settings.primary_datacenter,
        node: &api.settings.node_name,
    };
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    let mut reply = match &api.settings.ui_dir {
        _ if !is_read => Reply::text("method not allowed").with_status(StatusCode::METHOD_NOT_ALLOWED),
        Some(dir) => crate::ui::dir::serve(dir, place, below).await,
        None => crate::ui::http::serve(place, below, is_gzip),
    };
    for (name, value) in &api.settings.response_headers {
        reply.headers.insert(name.clone(), value.clone());
    }
    // The built-in files are already compressed.
    Some(finish(api, reply, false, is_gzip && api.settings.ui_dir.is_some()))
}

/// Requests that Go's server refuses before any handler sees them.
fn malformed(head: &Head<'_>) -> Option<&'static str> {
    match head.values("host").count() {
        0 if head.version == http::Version::HTTP_11 => Some("400 Bad Request: missing required Host header"),
        hosts => (hosts > 1 || !path::is_decodable(head.path)).then_some("400 Bad Request"),
    }
}

async fn dispatch(api: &Api, route: &Route, req: &mut Request) -> Result<Reply, Failure> {
    if api.settings.block_endpoints.iter().any(|prefix| req.path.starts_with(prefix.as_str())) {
        return Err(Failure::blocked());
    }
    if !route.methods.is_empty() {
        if req.method == Method::OPTIONS {
            return Ok(allow(route.methods, Reply::empty()));
        }
        if !route.methods.contains(&req.method.as_str()) {
            return Err(method_not_allowed(&req.method, route.methods, true));
        }
    }
    if !route.facts.only_reads {
        write_access(api, req)?;
    }
    if !api.settings.acls && route.facts.needs_acls {
        return Err(crate::acl::http::disabled());
    }
    options::tenancy(req)?;
    write_params::check(req)?;
    if route.facts.body == Load::BeforeToken {
        // Boxed, so that parked queries do not keep room for it.
        Box::pin(body_limit::enforce(req)).await?;
    }

    // A managed cluster replaces a default token that was deleted. The request is then repeated once.
    let mut replaceable = (api.agent.is_managed() && api.token_of(req).is_empty()).then(|| api.secret(""));
    if replaceable.is_some() {
        req.attempt = Attempt::First;
    }

    loop {
        let (failure, token) = match (authorize_and_handle(api, route, req).await, replaceable.take()) {
            (Err(failure), Some(token)) if failure.is_unknown_token => (failure, token),
            (result, _) => return result.map_err(|failure| owner::advise(api, req, explained(api, failure))),
        };
        // Boxed, so that parked queries do not keep room for it.
        match Box::pin(api.agent.await_new_default_token(&token)).await {
            NewToken::InUse if req.is_unread() => req.attempt = Attempt::Second,
            // A program may take 403 as final.
            NewToken::Late => {
                let failure = Failure::internal("this host still waits for its new default token");
                return Err(owner::advise(api, req, explained(api, failure)));
            }
            NewToken::InUse | NewToken::Never => return Err(owner::advise(api, req, explained(api, failure))),
        }
    }
}

/// To a host that is expelled or left out, the whole cluster seems to be down, and its own tokens are unknown.
fn explained(api: &Api, failure: Failure) -> Failure {
    let may_mislead = failure.status == StatusCode::INTERNAL_SERVER_ERROR || failure.is_unknown_token;
    let Some(refusal) = may_mislead.then(|| api.agent.exclusion()).flatten() else { return failure };

    Failure::internal(refusal.to_string()).with_header(HeaderName::from_static(EXCLUDED_HEADER), "true")
}

async fn authorize_and_handle(api: &Api, route: &Route, req: &mut Request) -> Result<Reply, Failure> {
    if let Some(datacenter) = elsewhere(api, req) {
        // The other datacenter authorizes the token.
        let caller = api.resolve_for(datacenter, api.token_of(req));
        return (route.handler)(api, req, &caller).await;
    }
    if let Some(may) = owners_rights(api, req) {
        // The token ends with this process, so no registration may keep it.
        return (route.handler)(api, req, &Caller { token: String::new(), may, elsewhere: None }).await;
    }
    let caller = match api.resolve(api.token_of(req), route.decides()).await {
        // Compat: a token error on a read gets the same headers as any other failed read.
        Err(failure) if req.method == Method::GET => return Err(failed(req, failure)),
        resolved => resolved?,
    };
    route.guard.check(&*caller.may, &api.settings.node_name)?;
    (route.handler)(api, req, &caller).await
}

/// 405 with the `Allow` header; `options` says whether OPTIONS is listed (it is not below `/v1/query/`).
#[must_use]
pub fn method_not_allowed(method: &Method, allowed: &[&str], options: bool) -> Failure {
    let mut list = allowed.join(",");
    if options {
        list.insert_str(0, "OPTIONS,");
    }
    Failure::new(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed"))
        .with_header(header::ALLOW, &list)
}

/// The response to OPTIONS.
#[must_use]
pub fn allow(allowed: &[&str], reply: Reply) -> Reply {
    reply.with_header(header::ALLOW, &format!("OPTIONS,{}", allowed.join(",")))
}

/// Enforces `allow_write_http_from`: other addresses may only read.
fn write_access(api: &Api, req: &Request) -> Result<(), Failure> {
    let networks = &api.settings.allow_write_http_from;
    if networks.is_empty() || matches!(req.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return Ok(());
    }
    let allowed = match req.remote {
        // A unix socket has no address; Consul allows it.
        None => true,
        Some(remote) => networks.iter().any(|network| network.contains(remote.ip())),
    };
    if allowed { Ok(()) } else { Err(Failure::new(StatusCode::FORBIDDEN, "Access is restricted")) }
}

fn common_headers(api: &Api, headers: &mut http::HeaderMap) {
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    headers.insert(ACL_POLICY, HeaderValue::from_static(api.settings.default_policy));
    if api.settings.translate_wan_addrs {
        headers.insert(TRANSLATED, HeaderValue::from_static("true"));
    }
    for (name, value) in &api.settings.response_headers {
        headers.insert(name.clone(), value.clone());
    }
}
