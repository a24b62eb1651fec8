//! `/v1/health`.

use state::catalog::{NodeQuery, ServiceQuery};
use state::health::{
    ChecksInState, HealthFilter, HealthNodeChecks, HealthServiceChecks, HealthServiceNodes, StateQuery,
};

use super::{explain, summary};
use crate::Api;
use crate::http::{
    Caller, Facts, Failure, Filtering, Guard, Rendered, Reply, Request, Route, answer_key, node_meta, peer,
    read_options, serve_query, source, tags,
};

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    let guard = Guard::Executed;
    vec![
        Route {
            pattern: "/v1/health/summary/services",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY,
            handler: |api, req, caller| Box::pin(summary::services(api, req, caller)),
        },
        Route {
            pattern: "/v1/health/summary/nodes",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY,
            handler: |api, req, caller| Box::pin(summary::nodes(api, req, caller)),
        },
        Route {
            pattern: "/v1/health/explain/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY,
            handler: |api, req, caller| Box::pin(explain::explained(api, req, caller)),
        },
        Route {
            pattern: "/v1/health/node/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta(),
            handler: |api, req, caller| Box::pin(node(api, req, caller)),
        },
        Route {
            pattern: "/v1/health/checks/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta(),
            handler: |api, req, caller| Box::pin(checks(api, req, caller)),
        },
        Route {
            pattern: "/v1/health/state/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta(),
            handler: |api, req, caller| Box::pin(in_state(api, req, caller)),
        },
        Route {
            pattern: "/v1/health/service/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.cached(),
            handler: |api, req, caller| Box::pin(service(api, req, caller, Kind::Service)),
        },
        Route {
            pattern: "/v1/health/connect/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.cached(),
            handler: |api, req, caller| Box::pin(service(api, req, caller, Kind::Connect)),
        },
        Route {
            pattern: "/v1/health/ingress/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.cached(),
            handler: |api, req, caller| Box::pin(service(api, req, caller, Kind::Ingress)),
        },
    ]
}

async fn node(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let node = req.rest("/v1/health/node/").to_owned();
    if node.is_empty() {
        return Err(Failure::bad_request("Missing node name"));
    }
    let query = HealthNodeChecks(NodeQuery { node, peer_name: peer(req), ..NodeQuery::default() });
    let filter = Filtering::of(req, state::health::check_shape())?;
    let key = answer_key(req, "node-checks");
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut checks| {
        filter.retain_arcs(&mut checks);
        Ok(Rendered::json(&checks))
    })
    .await
}

async fn checks(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let name = req.rest("/v1/health/checks/").to_owned();
    if name.is_empty() {
        return Err(Failure::bad_request("Missing service name"));
    }
    let query = HealthServiceChecks(ServiceQuery {
        service_name: name,
        node_meta_filters: node_meta(req),
        source: source(api, req),
        peer_name: peer(req),
        ..ServiceQuery::default()
    });
    let filter = Filtering::of(req, state::health::check_shape())?;
    let key = answer_key(req, "service-checks");
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut checks| {
        filter.retain_arcs(&mut checks);
        Ok(Rendered::json(&checks))
    })
    .await
}

async fn in_state(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let state = req.rest("/v1/health/state/").to_owned();
    if state.is_empty() {
        return Err(Failure::bad_request("Missing check state"));
    }
    let query = ChecksInState(StateQuery {
        state,
        node_meta_filters: node_meta(req),
        source: source(api, req),
        peer_name: peer(req),
    });
    let filter = Filtering::of(req, state::health::check_shape())?;
    let key = answer_key(req, "checks-in-state");
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut checks| {
        filter.retain_arcs(&mut checks);
        Ok(Rendered::json(&checks))
    })
    .await
}

/// Which instances a query for a service returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Instances of that name.
    Service,
    /// Its endpoints in the mesh, such as sidecar proxies.
    Connect,
    /// The ingress gateways that expose it.
    Ingress,
}

impl Kind {
    const fn prefix(self) -> &'static str {
        match self {
            Kind::Service => "/v1/health/service/",
            Kind::Connect => "/v1/health/connect/",
            Kind::Ingress => "/v1/health/ingress/",
        }
    }
}

/// The query that the path after `prefix` and the parameters describe.
pub(super) fn service_query(api: &Api, req: &Request, prefix: &str) -> Result<ServiceQuery, Failure> {
    let name = req.rest(prefix).to_owned();
    if name.is_empty() {
        return Err(Failure::bad_request("Missing service name"));
    }
    if req.filled("sg").or_else(|| req.filled("sameness-group")).is_some() {
        return Err(match req.filled("peer") {
            Some(_) => Failure::bad_request("peer-name and sameness-group are mutually exclusive"),
            None => Failure::internal("sameness groups are not supported in consul CE"),
        });
    }
    let tags = tags(req);
    let only_passing = passing(req)?;
    Ok(ServiceQuery {
        service_name: name,
        tag_filter: !tags.is_empty(),
        service_tags: tags,
        node_meta_filters: node_meta(req),
        source: source(api, req),
        peer_name: peer(req),
        merge_central_config: req.has("merge-central-config"),
        health_filter_type: if only_passing { HealthFilter::OnlyPassing } else { HealthFilter::All },
        ..ServiceQuery::default()
    })
}

async fn service(api: &Api, req: &mut Request, caller: &Caller, kind: Kind) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let query = HealthServiceNodes(ServiceQuery {
        connect: kind == Kind::Connect,
        ingress: kind == Kind::Ingress,
        ..service_query(api, req, kind.prefix())?
    });
    let filter = Filtering::of(req, state::catalog::check_service_node_shape())?;
    let key = answer_key(req, kind.prefix());
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut rows| {
        filter.retain(&mut rows);
        Ok(Rendered::json(&rows))
    })
    .await
}

/// `?passing` is a flag or a boolean.
fn passing(req: &Request) -> Result<bool, Failure> {
    match req.param("passing") {
        None => Ok(false),
        Some("") => Ok(true),
        Some(text) => go::parse_bool(text).map_err(|_| Failure::bad_request("Invalid value for ?passing")),
    }
}
