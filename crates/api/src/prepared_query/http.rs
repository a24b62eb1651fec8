//! `/v1/query`.

use bytes::Bytes;
use cluster::Cached;
use cluster::rpc::RpcQuery;
use http::{Method, StatusCode};
use rand::seq::SliceRandom;
use serde::Serialize;
use state::catalog::{CheckServiceNode, WanAddress};
use state::coordinate::Source;
use state::prepared_query::{
    CREATE, DELETE, DnsOptions, PreparedQuery, PreparedQueryExecute, PreparedQueryExplain, PreparedQueryGet,
    PreparedQueryList, PreparedQueryRequest, UPDATE,
};
use state::{Command, Outcome};

use crate::Api;
use crate::http::{
    BodyMeta, Caller, Facts, Failure, Guard, Rendered, Reply, Request, Route, allow, decode, failed,
    method_not_allowed, read_options, serve_query, set_cache, set_meta,
};

const SPECIFIC: &[&str] = &["GET", "PUT", "DELETE"];
const READ: &[&str] = &["GET"];

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: "/v1/query",
            methods: &["GET", "POST"],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_tenancy().showing_mode().with_error_meta(),
            handler: |api, req, caller| Box::pin(general(api, req, caller)),
        },
        Route {
            pattern: "/v1/query/",
            // The allowed methods depend on the rest of the path.
            methods: &[],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_tenancy().showing_mode().with_error_meta(),
            handler: |api, req, caller| Box::pin(specific(api, req, caller)),
        },
    ]
}

async fn general(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    if req.method == Method::POST {
        return create(api, req, caller).await;
    }
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &PreparedQueryList {}, None, |queries| Ok(Rendered::json(&queries))).await
}

#[derive(Serialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

async fn create(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let mut query = body(req).await?;
    if !query.id.is_empty() {
        return Err(Failure::internal("ID must be empty when creating a new prepared query"));
    }
    query.id = uuid::Uuid::new_v4().to_string();
    let id = query.id.clone();
    // If the request was forwarded, the other server assigns its own id.
    let id = if let Outcome::Created(id) = write(api, caller, CREATE, query).await? { id } else { id };
    Ok(Reply::json(&Created { id }))
}

async fn body(req: &mut Request) -> Result<PreparedQuery, Failure> {
    let body = decode::whole(req).await?;
    // Compat: the body may be empty, except when creating a query.
    if body.is_empty() && req.method == Method::PUT {
        return Ok(PreparedQuery::default());
    }
    decode::strict(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))
}

async fn write(api: &Api, caller: &Caller, op: &str, query: PreparedQuery) -> Result<Outcome, Failure> {
    let request = PreparedQueryRequest { datacenter: api.settings.datacenter.clone(), op: op.to_owned(), query };
    Ok(caller.cluster(api).write(Command::PreparedQuery(request), &caller.may).await?)
}

async fn specific(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let path = req.rest("/v1/query/").to_owned();
    // Compat: the slash before the suffix may be the last character of the route prefix.
    let execute = req.path.ends_with("/execute").then(|| path.strip_suffix("/execute").unwrap_or(&path));
    let explain = req.path.ends_with("/explain").then(|| path.strip_suffix("/explain").unwrap_or(&path));
    let methods = if execute.is_some() || explain.is_some() { READ } else { SPECIFIC };
    if req.method == Method::OPTIONS {
        // Compat: this OPTIONS response has a body.
        return Ok(allow(methods, Reply::encoded(Bytes::from_static(b"{}"))));
    }
    if !methods.contains(&req.method.as_str()) {
        // Compat: here the list of methods does not name OPTIONS.
        return Err(method_not_allowed(&req.method, methods, false));
    }
    if let Some(name) = execute {
        return self::execute(api, req, caller, name).await;
    }
    if let Some(name) = explain {
        return self::explain(api, req, caller, name).await;
    }
    match req.method {
        Method::PUT => {
            let query = PreparedQuery { id: path, ..body(req).await? };
            write(api, caller, UPDATE, query).await?;
            Ok(Reply::empty())
        }
        Method::DELETE => {
            write(api, caller, DELETE, PreparedQuery { id: path, ..PreparedQuery::default() }).await?;
            Ok(Reply::empty())
        }
        _ => {
            let options = read_options(api, req)?;
            let query = PreparedQueryGet { query_id: path };
            serve_query(api, req, caller, &options, &query, None, |queries| Ok(Rendered::json(&queries))).await
        }
    }
}

/// `structs.PreparedQueryExecuteResponse`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ExecuteResponse {
    service: String,
    nodes: Vec<CheckServiceNode>,
    #[serde(rename = "DNS")]
    dns: DnsOptions,
    datacenter: String,
    peer_name: String,
    failovers: i64,
    #[serde(flatten)]
    meta: BodyMeta,
}

async fn execute(api: &Api, req: &Request, caller: &Caller, name: &str) -> Result<Reply, Failure> {
    let mut options = read_options(api, req)?;
    // Executions do not block.
    options.read.min_index = state::Index(0);
    let limit = match req.filled("limit") {
        None => 0,
        Some(text) => {
            go::parse_signed_decimal(text).map_err(|error| Failure::internal(format!("Bad limit: {error}")))?
        }
    };
    let connect = match req.filled("connect") {
        None => false,
        Some(text) => go::parse_bool(text)
            .map_err(|error| Failure::internal(format!("Error parsing 'connect' value: {error}")))?,
    };
    let own = Source { node: api.settings.node_name.clone(), ..Source::default() };
    let ip = source_ip(req).map(|ip| ip.to_string()).unwrap_or_default();
    let near = req.param("near").unwrap_or("").to_owned();
    let query = PreparedQueryExecute {
        query_id_or_name: name.to_owned(),
        limit,
        connect,
        source: Source { node: near, ip, ..Source::default() },
        agent: own,
    };
    let cluster = caller.cluster(api);
    let found = cluster.execute(&query, &options.read, &caller.may, options.leeway(req)).await;
    let Cached { answer: mut found, age } = found.map_err(|error| {
        let failure = failed(req, error.into());
        // Compat: with `?cached`, a missing query is reported as a cache error. A refused token still gets 403.
        if options.cached.is_some() && failure.status != StatusCode::FORBIDDEN {
            Failure { status: StatusCode::INTERNAL_SERVER_ERROR, ..failure }
        } else {
            failure
        }
    })?;
    let own = ["", &api.settings.datacenter];
    let is_far = caller.elsewhere.is_some() || !own.contains(&&*found.answer.datacenter);
    if is_far && api.settings.translate_wan_addrs {
        query.translate(&mut found.answer, WanAddress::Shown);
    }
    let (executed, meta) = (found.answer, server::QueryMeta { mode: options.read.mode, ..found.meta });
    let mut nodes = executed.nodes;
    if !executed.is_sorted {
        nodes.shuffle(&mut rand::rng());
    }
    if limit > 0 {
        nodes.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
    }
    let meta_inside = BodyMeta { index: 1, ..BodyMeta::new(&meta) };
    let response = ExecuteResponse {
        service: executed.query.service.service,
        nodes,
        dns: executed.query.dns,
        datacenter: if executed.datacenter.is_empty() { api.settings.datacenter.clone() } else { executed.datacenter },
        peer_name: executed.query.service.peer,
        failovers: executed.failovers,
        meta: meta_inside,
    };
    let mut reply = Reply::json(&response);
    set_meta(&mut reply.headers, &server::QueryMeta { index: state::Index(1), ..meta }, true);
    if options.cached.is_some() {
        set_cache(&mut reply.headers, age);
    }
    Ok(reply)
}

/// The address for `near=_ip`: the first address of `X-Forwarded-For`, else the sender's.
fn source_ip(req: &Request) -> Option<std::net::IpAddr> {
    let forwarded = req.header("x-forwarded-for").and_then(|list| list.split(',').next());
    match forwarded.map(str::trim).filter(|first| !first.is_empty()) {
        Some(first) => first.parse().ok(),
        None => req.remote.map(|remote| remote.ip()),
    }
}

/// `structs.PreparedQueryExplainResponse`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ExplainResponse {
    query: PreparedQuery,
    #[serde(flatten)]
    meta: BodyMeta,
}

async fn explain(api: &Api, req: &Request, caller: &Caller, name: &str) -> Result<Reply, Failure> {
    let mut options = read_options(api, req)?;
    options.read.min_index = state::Index(0);
    let query = PreparedQueryExplain { query_id_or_name: name.to_owned() };
    let found = caller.cluster(api).read(&query, &options.read, &caller.may).await;
    let found = found.map_err(|error| failed(req, error.into()))?;
    let meta = BodyMeta { index: 1, ..BodyMeta::new(&found.meta) };
    let mut reply = Reply::json(&ExplainResponse { query: found.answer, meta });
    set_meta(&mut reply.headers, &server::QueryMeta { index: state::Index(1), ..found.meta }, true);
    Ok(reply)
}
