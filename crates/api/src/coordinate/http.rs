//! `/v1/coordinate`.

use http::StatusCode;
use serde::Deserialize;
use state::catalog::{NodeQuery, NodesQuery};
use state::coordinate::{Coord, Coordinate, CoordinateListNodes, CoordinateNode};

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Rendered, Reply, Request, Route, decode, read_options, serve_query};

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: "/v1/coordinate/datacenters",
            methods: &["GET"],
            guard: Guard::Open("server coordinates are public in Consul"),
            facts: Facts::AGENT.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(datacenters(api, req, caller)),
        },
        Route {
            pattern: "/v1/coordinate/nodes",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_namespace().with_error_meta(),
            handler: |api, req, caller| Box::pin(nodes(api, req, caller)),
        },
        Route {
            pattern: "/v1/coordinate/node/",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN.ignoring_namespace().with_error_meta(),
            handler: |api, req, caller| Box::pin(node(api, req, caller)),
        },
        Route {
            pattern: "/v1/coordinate/update",
            methods: &["PUT"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, req, caller| Box::pin(update(api, req, caller)),
        },
    ]
}

fn enabled(api: &Api) -> Result<(), Failure> {
    if api.settings.disable_coordinates {
        return Err(Failure::new(StatusCode::UNAUTHORIZED, "Coordinate support disabled"));
    }
    Ok(())
}

async fn datacenters(api: &Api, _req: &mut Request, _asker: &Caller) -> Result<Reply, Failure> {
    enabled(api)?;
    Ok(Reply::json(&api.agent.datacenter_maps().await?))
}

async fn nodes(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    enabled(api)?;
    let options = read_options(api, req)?;
    let segment = req.param("segment").map(str::to_owned);
    serve_query(api, req, caller, &options, &CoordinateListNodes(NodesQuery::default()), None, |mut coordinates| {
        coordinates.retain(|coordinate| segment.as_ref().is_none_or(|segment| coordinate.segment == *segment));
        Ok(Rendered::json(&coordinates))
    })
    .await
}

async fn node(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    enabled(api)?;
    let options = read_options(api, req)?;
    let node = req.rest("/v1/coordinate/node/").to_owned();
    let segment = req.param("segment").map(str::to_owned);
    serve_query(
        api,
        req,
        caller,
        &options,
        &CoordinateNode(NodeQuery { node, ..NodeQuery::default() }),
        None,
        |mut coordinates| {
            coordinates.retain(|coordinate| segment.as_ref().is_none_or(|segment| coordinate.segment == *segment));
            Ok(if coordinates.is_empty() { Rendered::Unknown } else { Rendered::json(&coordinates) })
        },
    )
    .await
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename = "CoordinateUpdateRequest", rename_all = "PascalCase")]
#[allow(dead_code, reason = "accepted in the body, but the query parameters are used instead")]
struct Update {
    datacenter: String,
    node: String,
    segment: String,
    coord: Option<Coord>,
}

async fn update(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    enabled(api)?;
    let body = decode::whole(req).await?;
    let sent: Update =
        decode::strict(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    let coordinate = Coordinate { node: sent.node, segment: sent.segment, coord: sent.coord };
    caller.cluster(api).run(&coordinate, &caller.may).await?;
    Ok(Reply::empty())
}
