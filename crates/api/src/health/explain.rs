//! `/v1/health/explain/<service>`: every instance, with the reasons why a query returns it or leaves it out. A Curule
//! extension. It takes the parameters of `/v1/health/service/<service>`.

use std::time::Duration;

use go::Case as _;
use http::HeaderName;
use local::mistakes::{self, Instance};
use serde::Serialize;
use server::{ReadMode, ReadOptions};
use state::catalog::{CheckServiceNode, SERF_HEALTH, ServiceQuery};
use state::health::{HealthServiceNodes, PASSING, reasons_against};
use tokio::time::timeout;

use super::http::service_query;
use crate::Api;
use crate::http::{Caller, Failure, Filtering, Rendered, Reply, Request, answer_key, read_options, serve_query};

/// Set if `?refresh` has reached all agents that it concerns.
const REFRESHED: HeaderName = HeaderName::from_static("x-curule-refreshed");
/// The agents are not asked if the servers take longer to name them.
const LISTING_WAIT: Duration = Duration::from_secs(1);
/// Silent servers may be the very cause that the caller looks for. An answer from memory comes sooner.
const SILENCE: Duration = Duration::from_secs(3);

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Explained<'a> {
    #[serde(flatten)]
    row: &'a CheckServiceNode,
    returned: bool,
    reasons: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

fn explain<'a>(query: &ServiceQuery, filter: &Filtering, row: &'a CheckServiceNode) -> Explained<'a> {
    let mut reasons = reasons_against(query, row);
    if !filter.keeps(row) {
        reasons.push("it does not match the filter".to_owned());
    }
    let returned = reasons.is_empty();
    if returned {
        let all_pass = row.checks.iter().all(|check| check.status == PASSING);
        reasons.push(if all_pass { "all its checks pass" } else { "the query does not ask for passing checks" }.into());
    }

    let warnings = mistakes::find(&Instance::listed(row)).into_iter().map(|mistake| mistake.text).collect();
    Explained { row, returned, reasons, warnings }
}

pub(super) async fn explained(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let query = service_query(api, req, "/v1/health/explain/")?;
    let filter = Filtering::of(req, state::catalog::check_service_node_shape())?;
    let key = answer_key(req, "explain");
    // Read all instances. The conditions that exclude some are checked here, to collect the reasons.
    let everything = HealthServiceNodes(ServiceQuery {
        service_name: query.service_name.clone(),
        peer_name: query.peer_name.clone(),
        source: query.source.clone(),
        ..ServiceQuery::default()
    });
    let is_refreshed = req.has("refresh") && Box::pin(refresh_outputs(api, caller, &everything)).await;

    let reply = serve_query(api, req, caller, &options, &everything, key.as_deref(), |rows| {
        Ok(Rendered::json(&rows.iter().map(|row| explain(&query, &filter, row)).collect::<Vec<_>>()))
    });
    let reply = tokio::select! {
        reply = reply => reply?,
        () = api.cluster.until_silent_for(SILENCE), if options.read.min_index.is_zero() => {
            return Err(Failure::internal("no server answers this agent; check that it reaches their RPC port"));
        }
    };
    Ok(if is_refreshed { reply.with_header(REFRESHED, "true") } else { reply })
}

/// Returns whether the catalog now has the current output of each failing check that the caller may see.
async fn refresh_outputs(api: &Api, caller: &Caller, query: &HealthServiceNodes) -> bool {
    if caller.elsewhere.is_some() || !query.0.peer_name.is_empty() || api.cluster.is_in_outage() {
        return false;
    }
    let options = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
    let rows = timeout(LISTING_WAIT, api.cluster.read(query, &options, &caller.may)).await;
    let Some(rows) = rows.ok().and_then(Result::ok).filter(|rows| rows.meta.known_leader) else { return false };

    // The servers write `serfHealth`.
    let checks = rows.answer.iter().flat_map(|row| row.checks.iter());
    let failing = checks.filter(|check| check.status != PASSING && check.check_id != SERF_HEALTH);
    api.agent.refresh_outputs(failing.map(|check| check.node.lower_case()).collect()).await
}
