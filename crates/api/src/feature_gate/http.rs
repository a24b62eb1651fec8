//! `/v1/operator/features` and `/v1/operator/feature/<name>`.

use cluster::Error;
use cluster::features::feature_gate::FeatureGateSet;
use http::{HeaderName, Method};
use serde::Deserialize;
use state::Index;
use state::feature_gate::FeatureGateGet;

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Rendered, Reply, Request, Route, decode, read_options, serve_query};

const ALL: &str = "/v1/operator/features";
const ONE: &str = "/v1/operator/feature/";
const UNINITIALIZED_HEADER: HeaderName = HeaderName::from_static(wire::http_api::FEATURE_GATES_UNINITIALIZED_HEADER);

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: ALL,
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, req, caller| Box::pin(list(api, req, caller)),
        },
        Route {
            pattern: ONE,
            methods: &["GET", "PUT"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, req, caller| match req.method {
                Method::PUT => Box::pin(set(api, req, caller)),
                _ => Box::pin(get(api, req, caller)),
            },
        },
    ]
}

async fn list(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    read(api, req, caller, FeatureGateGet::default()).await
}

async fn get(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    read(api, req, caller, FeatureGateGet { name: name(req)?, ..FeatureGateGet::default() }).await
}

async fn read(api: &Api, req: &Request, caller: &Caller, query: FeatureGateGet) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &query, None, |gates| {
        if !query.name.is_empty() {
            return gates.features.first().map(Rendered::json).ok_or_else(|| Error::GatesUninitialized.into());
        }
        let reply = Reply::json(&gates.features);
        Ok(Rendered::Reply(Box::new(if gates.uninitialized {
            reply.with_header(UNINITIALIZED_HEADER, "true")
        } else {
            reply
        })))
    })
    .await
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FeatureGateSetRequest {
    enabled: Option<bool>,
}

async fn set(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let name = name(req)?;
    let cas = go::parse_decimal(req.filled("cas").unwrap_or("0"))
        .map_err(|error| Failure::bad_request(format!("error parsing cas value: {error}")))?;
    let body: FeatureGateSetRequest = decode::strict(&decode::whole(req).await?)
        .map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    let enabled = body.enabled.ok_or_else(|| Failure::bad_request("Missing field Enabled"))?;
    let request = FeatureGateSet { name, enabled, expected_policy_index: Index(cas) };
    Ok(Reply::json(&caller.cluster(api).run(&request, &caller.may).await?))
}

fn name(req: &Request) -> Result<String, Failure> {
    match req.rest(ONE) {
        "" => Err(Failure::bad_request("Missing feature gate name")),
        name => Ok(name.to_owned()),
    }
}
