//! `/v1/internal/federation-state` and `/v1/internal/federation-states`.

use serde_json::json;
use state::federation_state::{FederatedGateways, FederationStateList};

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Rendered, Reply, Request, Route, read_options, serve_query};

const ONE: &str = "/v1/internal/federation-state/";

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    let route =
        |pattern, handler| Route { pattern, methods: &["GET"], guard: Guard::Executed, facts: Facts::PLAIN, handler };
    vec![
        route(ONE, |api, req, caller| Box::pin(one(api, req, caller))),
        route("/v1/internal/federation-states", |api, req, caller| Box::pin(list(api, req, caller))),
        route("/v1/internal/federation-states/mesh-gateways", |api, req, caller| Box::pin(gateways(api, req, caller))),
    ]
}

async fn one(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let (options, datacenter) = (read_options(api, req)?, req.rest(ONE));
    if datacenter.is_empty() {
        return Err(Failure::bad_request("Missing datacenter name"));
    }
    serve_query(api, req, caller, &options, &FederationStateList {}, None, |all| {
        Ok(match all.iter().find(|state| state.datacenter.eq_ignore_ascii_case(datacenter)) {
            Some(state) => Rendered::json(&json!({ "State": state })),
            None => Rendered::Missing,
        })
    })
    .await
}

async fn list(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &FederationStateList {}, None, |all| Ok(Rendered::json(&all))).await
}

async fn gateways(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &FederatedGateways {}, None, |all| Ok(Rendered::json(&all))).await
}
