//! `/v1/connect/ca` and `/v1/agent/connect/ca`.

use std::sync::Arc;
use std::time::Duration;

use acl::{Need, Resource};
use agent::LeafRequest;
use cluster::features::ca::{ConfigurationGet, ConfigurationSet};
use http::header::HeaderName;
use state::ca::{CaRoots, Config};

use crate::Api;
use crate::http::{
    Caller, Facts, Failure, Guard, Rendered, Reply, Request, Route, decode, read_options, serve_query, set_cache,
};

const LEAF: &str = "/v1/agent/connect/ca/leaf/";
const PUBLIC: Guard = Guard::Open("root certificates are public");

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: "/v1/connect/ca/roots",
            methods: &["GET"],
            guard: PUBLIC,
            facts: Facts::AGENT,
            handler: |api, req, _| Box::pin(roots(api, req)),
        },
        Route {
            pattern: "/v1/connect/ca/configuration",
            methods: &["GET", "PUT"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, req, caller| Box::pin(configuration(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/connect/ca/roots",
            methods: &["GET"],
            guard: PUBLIC,
            facts: Facts::AGENT.ignoring_tenancy().cached(),
            handler: |api, req, _| Box::pin(cached_roots(api, req)),
        },
        Route {
            pattern: LEAF,
            methods: &["GET"],
            guard: Guard::Handler("service:write"),
            facts: Facts::AGENT,
            handler: |api, req, caller| Box::pin(leaf(api, req, caller)),
        },
    ]
}

/// The same request without its token, which a blocking query would look up again when it wakes.
fn without_token(api: &Api, req: &Request) -> Caller {
    let elsewhere = req.filled("dc").filter(|name| *name != api.agent.settings().datacenter);
    let elsewhere = elsewhere.map(|datacenter| Box::new(api.cluster.of_datacenter(datacenter)));
    Caller { token: String::new(), may: Arc::new(acl::AllowAll), elsewhere }
}

async fn roots(api: &Api, req: &mut Request) -> Result<Reply, Failure> {
    let (options, caller) = (read_options(api, req)?, without_token(api, req));
    let as_pem = req.filled("pem").map_or(Ok(false), go::parse_bool);
    let as_pem = as_pem.map_err(|_| Failure::bad_request("The 'pem' query parameter must be a boolean value"))?;
    caller.cluster(api).await_ca().await?;
    serve_query(api, req, &caller, &options, &CaRoots {}, None, |roots| {
        if !as_pem {
            return Ok(Rendered::json(&roots));
        }
        let pem: String =
            roots.roots.into_iter().flat_map(|root| [root.root_cert, root.intermediate_certs.concat()]).collect();
        Ok(Rendered::Reply(Box::new(Reply::bytes("application/pem-certificate-chain", pem.into()))))
    })
    .await
}

async fn cached_roots(api: &Api, req: &mut Request) -> Result<Reply, Failure> {
    let (mut options, caller) = (read_options(api, req)?, without_token(api, req));
    options.cached.get_or_insert_default();
    caller.cluster(api).await_ca().await?;
    serve_query(api, req, &caller, &options, &CaRoots {}, Some(&req.path), |roots| Ok(Rendered::json(&roots))).await
}

async fn configuration(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    if req.method == http::Method::GET {
        read_options(api, req)?;
        let config = caller.cluster(api).run(&ConfigurationGet {}, &caller.may).await?;
        return Ok(Reply::json(&Config { cluster_id: String::new(), ..config }));
    }
    let config = decode::strict(&decode::whole(req).await?);
    let config = config.map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    caller.cluster(api).run(&ConfigurationSet { config }, &caller.may).await?;
    Ok(Reply::empty())
}

async fn leaf(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let (options, service, token) = (read_options(api, req)?, req.rest(LEAF), api.secret(&caller.token));
    if service.is_empty() {
        return Err(Failure::internal("URI must be either service, agent, server, or kind"));
    }
    // The servers check the token only when they sign. A cached key must not outlive the permission.
    let need = Need::write(Resource::Service(service));
    caller.may.require(need)?;
    let datacenter = req.filled("dc").unwrap_or(&api.agent.settings().datacenter);
    let (leaf, is_cached) =
        api.agent.leaf(datacenter, LeafRequest::service(service, token.clone()), &options.read).await?;
    api.agent.authorizer(&token).await?.require(need)?;

    let index = leaf.modify_index.0.max(1).to_string();
    let mut reply = Reply::json(&*leaf).with_header(HeaderName::from_static("x-consul-index"), &index);
    set_cache(&mut reply.headers, is_cached.then_some(Duration::ZERO));
    Ok(reply)
}
