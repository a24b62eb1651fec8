//! `/v1/peering` and `/v1/peerings`.

use cluster::features::peering::PeeringQuery;
use cluster::rpc::peering::{Establish, GenerateToken, PeeringDelete};
use go::quote;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use server::{QueryResult, ReadMode};
use state::peering::{PeeringList, PeeringRead, ShownPeering};

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route, decode, read_options, set_meta};

const ONE: &str = "/v1/peering/";

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    let route =
        |pattern, methods, handler| Route { pattern, methods, guard: Guard::Executed, facts: Facts::PLAIN, handler };
    vec![
        route("/v1/peering/token", &["POST"], |api, req, caller| Box::pin(generate_token(api, req, caller))),
        route("/v1/peering/establish", &["POST"], |api, req, caller| Box::pin(establish(api, req, caller))),
        route(ONE, &["GET", "DELETE"], |api, req, caller| Box::pin(one(api, req, caller))),
        route("/v1/peerings", &["GET"], |api, req, caller| Box::pin(list(api, req, caller))),
    ]
}

async fn body<T: DeserializeOwned>(req: &mut Request) -> Result<T, Failure> {
    decode::lenient(&decode::whole(req).await?)
        .map_err(|error| Failure::bad_request(format!("Body decoding failed: {error}")))
}

fn require(value: &str, field: &str, action: &str) -> Result<(), Failure> {
    if value.is_empty() {
        return Err(Failure::bad_request(format!("{field} is required in the payload when {action}.")));
    }
    Ok(())
}

async fn generate_token(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let request: GenerateToken = body(req).await?;
    require(&request.peer_name, "PeerName", "generating a new peering token")?;
    Ok(Reply::json(&caller.cluster(api).run(&request, &caller.may).await?))
}

async fn establish(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let request: Establish = body(req).await?;
    require(&request.peer_name, "PeerName", "establishing a peering")?;
    require(&request.peering_token, "PeeringToken", "establishing a peering")?;
    Ok(Reply::json(&caller.cluster(api).run(&request, &caller.may).await?))
}

async fn one(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let name = req.rest(ONE).to_owned();
    if name.is_empty() {
        return Err(Failure::bad_request("Must specify a name to fetch."));
    }
    if req.method == Method::DELETE {
        caller.cluster(api).run(&PeeringDelete { name }, &caller.may).await?;
        return Ok(Reply::empty());
    }
    let query = PeeringRead { name };
    let found = read(api, req, caller, &query).await?;
    let mut reply = match found.answer.peering {
        Some(peering) => Reply::json(&ShownPeering::from(peering)),
        None => Reply::text(format!("Peering not found for {}", quote(&query.name))).with_status(StatusCode::NOT_FOUND),
    };
    set_meta(&mut reply.headers, &found.meta, false);
    Ok(reply)
}

async fn list(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let found = read(api, req, caller, &PeeringList {}).await?;
    let mut reply = Reply::json(&Vec::from_iter(found.answer.peerings.into_iter().map(ShownPeering::from)));
    set_meta(&mut reply.headers, &found.meta, false);
    Ok(reply)
}

/// Only the leader knows the streams, so `?stale` has no effect.
async fn read<Q: PeeringQuery>(
    api: &Api,
    req: &Request,
    caller: &Caller,
    query: &Q,
) -> Result<QueryResult<Q::Answer>, Failure> {
    let mut options = read_options(api, req)?.read;
    if options.mode != ReadMode::Consistent {
        options.mode = ReadMode::Default;
    }
    Ok(caller.cluster(api).peerings(query, &options, &caller.may).await?)
}
