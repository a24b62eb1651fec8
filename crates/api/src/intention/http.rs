//! `/v1/connect/intentions`.
//!
//! Compat: errors in parameters have status 500.

use std::collections::BTreeMap;

use http::{Method, StatusCode};
use server::ReadOptions;
use state::intention::{
    Connection, Decision, Intention, IntentionApply, IntentionCheck, IntentionGet, IntentionList, IntentionMatch,
    MatchEntry, MatchSide, NOT_FOUND, Op, ServiceName, intention_for, intention_shape, is_default_tenant,
};

use super::authorize::authorize;
use crate::Api;
use crate::http::{
    Caller, Facts, Failure, Filtering, Guard, Handler, Load, Rendered, Reply, Request, Route, answer_key, decode,
    read_options, serve_query,
};

const ALL: &str = "/v1/connect/intentions";
const BY_ID: &str = "/v1/connect/intentions/";
const EXACT: &str = "/v1/connect/intentions/exact";
const MATCH: &str = "/v1/connect/intentions/match";
const CHECK: &str = "/v1/connect/intentions/check";

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    let route = |pattern, methods: &'static [&str], facts, handler: Handler| Route {
        pattern,
        methods,
        guard: Guard::Executed,
        facts,
        handler,
    };
    vec![
        route(ALL, &["GET", "POST"], Facts::PLAIN, |api, req, caller| match req.method {
            Method::POST => Box::pin(create(api, req, caller)),
            _ => Box::pin(list(api, req, caller)),
        }),
        route(BY_ID, &["GET", "PUT", "DELETE"], Facts::PLAIN, |api, req, caller| Box::pin(by_id(api, req, caller))),
        route(EXACT, &["GET", "PUT", "DELETE"], Facts::PLAIN, |api, req, caller| Box::pin(by_names(api, req, caller))),
        route(MATCH, &["GET"], Facts::PLAIN.showing_mode().with_error_meta().cached(), |api, req, caller| {
            Box::pin(matches(api, req, caller))
        }),
        route(CHECK, &["GET"], Facts::PLAIN, |api, req, caller| Box::pin(check(api, req, caller))),
        Route {
            pattern: "/v1/agent/connect/authorize",
            methods: &["POST"],
            guard: Guard::Handler("service:write on the target"),
            facts: Facts::AGENT.with_body(Load::BeforeToken),
            handler: |api, req, caller| Box::pin(authorize(api, req, caller)),
        },
    ]
}

async fn list(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let (options, filtering) = (read_options(api, req)?, Filtering::of(req, intention_shape())?);
    serve_query(api, req, caller, &options, &IntentionList {}, answer_key(req, ALL).as_deref(), |mut intentions| {
        filtering.retain(&mut intentions);
        Ok(Rendered::json(&intentions))
    })
    .await
}

async fn create(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let intention: Intention = decode::strict(&decode::whole(req).await?)
        .map_err(|error| Failure::internal(format!("Failed to decode request body: {error}")))?;
    for (field, namespace) in [("SourceNS", &intention.source_ns), ("DestinationNS", &intention.destination_ns)] {
        if !is_default_tenant(namespace) {
            let text = format!("Invalid {field}({namespace}): Namespaces is a Consul Enterprise feature");
            return Err(Failure::bad_request(text));
        }
    }
    write(api, caller, Op::Create, intention).await
}

async fn by_id(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = req.rest(BY_ID).to_owned();
    match req.method {
        Method::PUT => write(api, caller, Op::Update, Intention { id, ..body(req).await? }).await,
        Method::DELETE => write(api, caller, Op::Delete, Intention { id, ..Intention::default() }).await,
        _ => get(api, req, caller, IntentionGet { id, exact: None }).await,
    }
}

async fn by_names(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let names = connection(req, req.method == Method::GET)?;
    if caller.cluster(api).needs_intention_ids() && names.source_peer.is_empty() {
        return by_listed_id(api, req, caller, names).await;
    }
    match req.method {
        Method::PUT => write(api, caller, Op::Upsert, intention_for(names, body(req).await?)).await,
        Method::DELETE => write(api, caller, Op::Delete, intention_for(names, Intention::default())).await,
        _ => get(api, req, caller, IntentionGet { id: String::new(), exact: Some(names) }).await,
    }
}

/// Looks up the ID first, for servers that cannot find an intention by its names.
async fn by_listed_id(api: &Api, req: &mut Request, caller: &Caller, names: Connection) -> Result<Reply, Failure> {
    let names = names.with_namespaces();
    let listed = caller.cluster(api).read(&IntentionList {}, &ReadOptions::default(), &caller.may).await?.answer;
    let found = listed.into_iter().find(|known| {
        (&known.source_ns, &known.source_name) == (&names.source_ns, &names.source_name)
            && (&known.destination_ns, &known.destination_name) == (&names.destination_ns, &names.destination_name)
    });
    let (op, intention) = match (req.method.clone(), found.map(|found| found.id)) {
        (Method::PUT, None) => (Op::Create, intention_for(names, body(req).await?)),
        (Method::PUT, Some(id)) => (Op::Update, Intention { id, ..intention_for(names, body(req).await?) }),
        (Method::DELETE, Some(id)) => (Op::Delete, Intention { id, ..Intention::default() }),
        (_, Some(id)) => return get(api, req, caller, IntentionGet { id, exact: None }).await,
        // A delete fails too: the intention may only be hidden from this token.
        (_, None) => return Err(Failure::new(StatusCode::NOT_FOUND, NOT_FOUND)),
    };
    write(api, caller, op, intention).await.map(|_| Reply::json(&true))
}

async fn body(req: &mut Request) -> Result<Intention, Failure> {
    decode::strict(&decode::whole(req).await?)
        .map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))
}

async fn write(api: &Api, caller: &Caller, op: Op, intention: Intention) -> Result<Reply, Failure> {
    let returns_id = matches!(op, Op::Create | Op::Update);
    for (side, partition) in
        [("destination", &intention.destination_partition), ("source", &intention.source_partition)]
    {
        if returns_id && !is_default_tenant(partition) {
            return Err(Failure::bad_request(format!("Cannot specify a {side} partition with this endpoint")));
        }
    }
    let id = caller.cluster(api).run(&IntentionApply { op, intention }, &caller.may).await?;
    Ok(if returns_id { Reply::json(&BTreeMap::from([("ID", id)])) } else { Reply::json(&true) })
}

async fn get(api: &Api, req: &Request, caller: &Caller, query: IntentionGet) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &query, None, |intention| Ok(Rendered::json(&intention))).await
}

async fn matches(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let side = match required(req, "by")? {
        "source" => MatchSide::Source,
        "destination" => MatchSide::Destination,
        _ => return Err(Failure::internal("'by' parameter must be one of 'source' or 'destination'")),
    };
    let mut entries = Vec::new();
    for text in req.params("name") {
        let ServiceName { partition, namespace, name, .. } = parsed("name", text, false)?;
        entries.push(MatchEntry { partition: partition.into(), namespace: namespace.into(), name: name.into() });
    }
    if entries.is_empty() {
        return Err(not_set("name"));
    }
    serve_query(api, req, caller, &options, &IntentionMatch::new(side, entries), None, |lists| {
        // Compat: `null` for a name without intentions.
        let lists = lists.iter().map(|list| Some(list).filter(|list| !list.is_empty()));
        Ok(Rendered::json(&req.params("name").zip(lists).collect::<BTreeMap<_, _>>()))
    })
    .await
}

/// With `?explain`, the response also names the intention that decided.
async fn check(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = ReadOptions { min_index: state::Index(0), ..read_options(api, req)?.read };
    let mut check = connection(req, false)?;
    if let Some(source_type) = req.param("source-type") {
        check.source_type = source_type.into();
    }
    let decision = caller.cluster(api).read(&IntentionCheck { check }, &options, &caller.may).await?.answer;
    let plain = Decision { allowed: decision.allowed, ..Decision::default() };
    Ok(Reply::json(if req.has("explain") { &decision } else { &plain }))
}

/// `?source` and `?destination`.
fn connection(req: &Request, allows_peer: bool) -> Result<Connection, Failure> {
    let (source, destination) = (required(req, "source")?, required(req, "destination")?);
    Ok(parsed("source", source, allows_peer)?.connection_to(parsed("destination", destination, false)?))
}

fn parsed<'a>(parameter: &str, text: &'a str, allows_peer: bool) -> Result<ServiceName<'a>, Failure> {
    let name = if allows_peer { ServiceName::any(text) } else { ServiceName::local(text) };
    name.map_err(|error| Failure::internal(format!("{parameter} {} is invalid: {error}", go::quote(text))))
}

/// A parameter that must be given exactly once.
fn required<'a>(req: &'a Request, name: &'a str) -> Result<&'a str, Failure> {
    req.filled(name).filter(|_| req.params(name).count() == 1).ok_or_else(|| not_set(name))
}

fn not_set(name: &str) -> Failure {
    Failure::internal(format!("required query parameter '{name}' not set"))
}
