//! `/v1/discovery-chain`.

use http::Method;
use serde::Serialize;
use state::discovery_chain::{Chain, DiscoveryChainGet, Overrides};

use crate::Api;
use crate::http::{
    Caller, Facts, Failure, Guard, Rendered, Reply, Request, Route, decode, elsewhere, read_options, serve_query,
};

const PATH: &str = "/v1/discovery-chain/";

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![Route {
        pattern: PATH,
        methods: &["GET", "POST"],
        guard: Guard::Executed,
        facts: Facts::PLAIN.showing_mode().with_error_meta().cached(),
        handler: |api, req, caller| Box::pin(read(api, req, caller)),
    }]
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    chain: Chain,
}

/// A POST is a read, too. Its body has the overrides.
async fn read(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    if req.rest(PATH).is_empty() {
        return Err(Failure::bad_request("Missing chain name"));
    }
    let overrides =
        if req.method == Method::POST { overrides(&decode::whole(req).await?)? } else { Overrides::default() };
    // The server names in a chain contain the trust domain, which comes from the CA.
    caller.cluster(api).await_ca().await?;
    let datacenter = req.filled("compile-dc").or_else(|| elsewhere(api, req)).unwrap_or(&api.settings.datacenter);
    let query = DiscoveryChainGet::new(req.rest(PATH), datacenter, overrides);
    serve_query(api, req, caller, &options, &query, None, |chain| Ok(Rendered::json(&Response { chain }))).await
}

fn overrides(body: &[u8]) -> Result<Overrides, Failure> {
    let refused = |reason: String| Failure::bad_request(format!("Request decoding failed: {reason}"));
    let (overrides, _unknown_keys) = decode::weakly(body, wire::weak::decode::<Overrides>).map_err(refused)?;
    if !matches!(&*overrides.mesh_gateway.mode, "" | "none" | "local" | "remote") {
        return Err(Failure::bad_request("Invalid OverrideMeshGateway.Mode parameter"));
    }
    Ok(overrides)
}
