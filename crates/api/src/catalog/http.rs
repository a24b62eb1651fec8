//! `/v1/catalog`.

use std::sync::Arc;

use bytes::Bytes;
use cluster::features::external::Heartbeat;
use state::Command;
use state::catalog::{
    CatalogGatewayServices, CatalogListNodes, CatalogListServices, CatalogNodeServiceList, CatalogNodeServices,
    CatalogServiceNodes, DeregisterRequest, NodeQuery, NodeService, NodesQuery, RegisterRequest, ServiceQuery,
};
use state::timeline::{Author, Cause};

use crate::Api;
use crate::http::{
    Caller, Facts, Failure, Filtering, Guard, Rendered, Reply, Request, Route, answer_key, decode, node_meta, peer,
    read_options, serve_query, source, tags,
};

const HEARTBEAT: &str = "/v1/catalog/heartbeat/";

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    let guard = Guard::Executed;
    vec![
        super::timeline::route(),
        Route {
            pattern: "/v1/catalog/register",
            methods: &["PUT"],
            guard,
            facts: Facts::AGENT.for_discovery().with_error_meta().counted_as("catalog_register"),
            handler: |api, req, caller| Box::pin(register(api, req, caller)),
        },
        Route {
            pattern: "/v1/catalog/deregister",
            methods: &["PUT"],
            guard,
            facts: Facts::AGENT.for_discovery().with_error_meta().counted_as("catalog_deregister"),
            handler: |api, req, caller| Box::pin(deregister(api, req, caller)),
        },
        Route {
            pattern: HEARTBEAT,
            methods: &["PUT"],
            guard,
            facts: Facts::PLAIN.writing_only_with(&[("PUT", "node"), ("PUT", "status"), ("PUT", "note")]),
            handler: |api, req, caller| Box::pin(heartbeat(api, req, caller)),
        },
        Route {
            pattern: "/v1/catalog/datacenters",
            methods: &["GET"],
            guard: Guard::Open("the list of datacenters is public in Consul"),
            facts: Facts::AGENT.ignoring_tenancy().for_discovery().with_error_meta().counted_as("catalog_datacenters"),
            handler: |api, req, caller| Box::pin(datacenters(api, req, caller)),
        },
        Route {
            pattern: "/v1/catalog/nodes",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.ignoring_namespace().with_error_meta().counted_as("catalog_nodes"),
            handler: |api, req, caller| Box::pin(nodes(api, req, caller)),
        },
        Route {
            pattern: "/v1/catalog/services",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta().cached().counted_as("catalog_services"),
            handler: |api, req, caller| Box::pin(services(api, req, caller)),
        },
        Route {
            pattern: "/v1/catalog/service/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta().cached().counted_as("catalog_service_nodes"),
            handler: |api, req, caller| Box::pin(service(api, req, caller, "/v1/catalog/service/", false)),
        },
        Route {
            pattern: "/v1/catalog/connect/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta().cached().counted_as("catalog_connect_service_nodes"),
            handler: |api, req, caller| Box::pin(service(api, req, caller, "/v1/catalog/connect/", true)),
        },
        Route {
            pattern: "/v1/catalog/gateway-services/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta().counted_as("catalog_gateway_services"),
            handler: |api, req, caller| Box::pin(gateway_services(api, req, caller)),
        },
        Route {
            pattern: "/v1/catalog/node/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta().counted_as("catalog_node_services"),
            handler: |api, req, caller| Box::pin(node(api, req, caller)),
        },
        Route {
            pattern: "/v1/catalog/node-services/",
            methods: &["GET"],
            guard,
            facts: Facts::DISCOVERY.with_error_meta().counted_as("catalog_node_service_list"),
            handler: |api, req, caller| Box::pin(node_services(api, req, caller)),
        },
    ]
}

async fn register(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let mut request: RegisterRequest = decode::strict(&body).map_err(|error| undecoded(&error))?;
    let there = of_body(api, caller, &mut request.datacenter);
    let caller = there.as_ref().unwrap_or(caller);
    request.author = None;
    caller.cluster(api).write(Command::Register(request), &caller.may).await?;
    Ok(Reply::encoded(Bytes::from_static(b"true")))
}

async fn deregister(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let mut request: DeregisterRequest = decode::strict(&body).map_err(|error| undecoded(&error))?;
    let there = of_body(api, caller, &mut request.datacenter);
    let caller = there.as_ref().unwrap_or(caller);
    request.author = Some(Author::of_removal(Cause::Deregistration, &api.agent.settings().node_name));
    caller.cluster(api).write(Command::Deregister(request), &caller.may).await?;
    Ok(Reply::encoded(Bytes::from_static(b"true")))
}

/// A Curule extension: renews a TTL check of a node without an agent.
async fn heartbeat(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    // A status in the body would otherwise count as passing.
    if !decode::whole(req).await?.is_empty() {
        return Err(Failure::bad_request("A heartbeat has no body; use ?status and ?note"));
    }
    let request = Heartbeat {
        node: req.filled("node").ok_or_else(|| Failure::bad_request("Missing ?node"))?.to_owned(),
        check_id: req.rest(HEARTBEAT).to_owned(),
        status: req.param("status").unwrap_or(state::health::PASSING).to_owned(),
        output: req.param("note").unwrap_or_default().to_owned(),
    };
    caller.cluster(api).run(&request, &caller.may).await?;
    Ok(Reply::empty())
}

/// Compat: an unknown namespace field adds a hint about Consul Enterprise; other Enterprise fields do not.
fn undecoded(error: &str) -> Failure {
    let is_namespace = error == "json: unknown field \"Namespace\"";
    let hint = if is_namespace { " - Namespaces are a Consul Enterprise feature" } else { "" };
    Failure::bad_request(format!("Request decode failed: {error}{hint}"))
}

/// Compat: register and deregister take the datacenter from the body. Returns a new caller if it is another datacenter.
fn of_body(api: &Api, caller: &Caller, datacenter: &mut String) -> Option<Caller> {
    if datacenter.is_empty() {
        datacenter.clone_from(&api.settings.datacenter);
    }
    (*datacenter != api.settings.datacenter).then(|| api.resolve_for(datacenter, &caller.token))
}

async fn datacenters(api: &Api, req: &mut Request, _asker: &Caller) -> Result<Reply, Failure> {
    // Compat: all other read options are ignored.
    if req.has("consistent") && (req.has("stale") || req.has("cached") && api.settings.use_cache) {
        read_options(api, req)?;
    }
    let reply = Reply::json(&api.agent.datacenters().await?);
    Ok(if req.has("cached") && api.settings.use_cache {
        reply.with_header(crate::http::X_CACHE, "MISS")
    } else {
        reply
    })
}

async fn nodes(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let query = CatalogListNodes(NodesQuery {
        node_meta_filters: node_meta(req),
        source: source(api, req),
        peer_name: peer(req),
    });
    let filter = Filtering::of(req, state::catalog::node_shape())?;
    let key = answer_key(req, "nodes");
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut nodes| {
        filter.retain_arcs(&mut nodes);
        Ok(Rendered::json(&nodes))
    })
    .await
}

async fn services(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let filter = req.filled("filter").unwrap_or_default().to_owned();
    // The query applies the filter. This reports an invalid one without asking a server.
    Filtering::of(req, state::catalog::service_node_shape())?;
    let query = CatalogListServices { node_meta_filters: node_meta(req), filter, peer_name: peer(req) };
    let key = answer_key(req, "services");
    serve_query(api, req, caller, &options, &query, key.as_deref(), |services| Ok(Rendered::json(&services))).await
}

async fn service(
    api: &Api,
    req: &mut Request,
    caller: &Caller,
    prefix: &'static str,
    connect: bool,
) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let name = req.rest(prefix).to_owned();
    if name.is_empty() {
        return Err(Failure::bad_request("Missing service name"));
    }
    let tags = tags(req);
    let query = CatalogServiceNodes(ServiceQuery {
        service_name: name,
        tag_filter: !tags.is_empty(),
        service_tags: tags,
        node_meta_filters: node_meta(req),
        source: source(api, req),
        peer_name: peer(req),
        merge_central_config: req.has("merge-central-config"),
        connect,
        ..ServiceQuery::default()
    });
    let filter = Filtering::of(req, state::catalog::service_node_shape())?;
    let key = answer_key(req, "service");
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut rows| {
        filter.retain(&mut rows);
        Ok(Rendered::json(&rows))
    })
    .await
}

async fn gateway_services(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let gateway = req.rest("/v1/catalog/gateway-services/").to_owned();
    if gateway.is_empty() {
        return Err(Failure::bad_request("Missing gateway name"));
    }
    let query = CatalogGatewayServices(ServiceQuery { service_name: gateway, ..ServiceQuery::default() });
    serve_query(api, req, caller, &options, &query, None, |services| Ok(Rendered::json(&services))).await
}

async fn node(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let node = req.rest("/v1/catalog/node/").to_owned();
    if node.is_empty() {
        return Err(Failure::bad_request("Missing node name"));
    }
    let query = CatalogNodeServices(NodeQuery { node, peer_name: peer(req), ..NodeQuery::default() });
    let filter = Filtering::of(req, state::catalog::node_service_shape())?;
    let key = answer_key(req, "node");
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut found| {
        if let Some(found) = &mut found {
            found.services.retain(|_, service| filter.keeps(&**service));
            found.services.values_mut().for_each(show_default_port);
        }
        Ok(Rendered::json(&found))
    })
    .await
}

async fn node_services(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let node = req.rest("/v1/catalog/node-services/").to_owned();
    if node.is_empty() {
        return Err(Failure::bad_request("Missing node name"));
    }
    let merge_central_config = req.has("merge-central-config");
    let query = CatalogNodeServiceList(NodeQuery { node, merge_central_config, peer_name: peer(req) });
    let filter = Filtering::of(req, state::catalog::node_service_shape())?;
    let key = answer_key(req, "node-services");
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut found| {
        filter.retain_arcs(&mut found.services);
        found.services.iter_mut().for_each(show_default_port);
        Ok(Rendered::json(&found))
    })
    .await
}

/// Only HTTP responses get this. An agent compares the stored form with its own.
fn show_default_port(service: &mut Arc<NodeService>) {
    let port = service.default_port();
    if service.port != port {
        Arc::make_mut(service).port = port;
    }
}
