//! `/v1/health/explain/<service>`: every instance, with the reasons why a query returns it or leaves it out. A Curule
//! extension. It takes the parameters of `/v1/health/service/<service>`.

use serde::Serialize;
use state::catalog::{CheckServiceNode, ServiceQuery};
use state::health::{HealthServiceNodes, reasons_against};

use super::http::service_query;
use crate::Api;
use crate::http::{Caller, Failure, Filtering, Rendered, Reply, Request, answer_key, read_options, serve_query};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Explained<'a> {
    #[serde(flatten)]
    row: &'a CheckServiceNode,
    returned: bool,
    reasons: Vec<String>,
}

fn explain<'a>(query: &ServiceQuery, filter: &Filtering, row: &'a CheckServiceNode) -> Explained<'a> {
    let mut reasons = reasons_against(query, row);
    if !filter.keeps(row) {
        reasons.push("it does not match the filter".to_owned());
    }
    let returned = reasons.is_empty();
    if returned {
        let all_pass = row.checks.iter().all(|check| check.status == state::health::PASSING);
        reasons.push(if all_pass { "all its checks pass" } else { "the query does not ask for passing checks" }.into());
    }
    Explained { row, returned, reasons }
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
    serve_query(api, req, caller, &options, &everything, key.as_deref(), |rows| {
        Ok(Rendered::json(&rows.iter().map(|row| explain(&query, &filter, row)).collect::<Vec<_>>()))
    })
    .await
}
