//! `/v1/health/summary/services` and `/nodes`: health counts per service and node. A Curule extension.
//!
//! Meant for lists of thousands of services, such as the web UI's: one request instead of one per service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;
use state::catalog::{
    CONNECT_PROXY, CheckServiceNode, DumpQuery, InternalNodeDump, InternalServiceDump, NodeInfo, NodesQuery, StringMap,
};
use state::health::{CRITICAL, HealthCheck, PASSING, WARNING, is_maintenance};

use crate::Api;
use crate::http::{Caller, Failure, Filtering, Rendered, Reply, Request, answer_key, read_options, serve_query};

/// The most values that are listed for one metadata key; more do not help to find a service.
const VALUES_MAX: usize = 16;

/// The number of instances or nodes in each state. The worst check decides.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Counts {
    passing: usize,
    warning: usize,
    critical: usize,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceSummary {
    name: String,
    kind: String,
    tags: BTreeSet<String>,
    /// The metadata values of all instances, by key.
    meta: BTreeMap<String, BTreeSet<String>>,
    instances: usize,
    #[serde(flatten)]
    health: Counts,
    /// Instances that are in maintenance mode, by themselves or with their node. They are excluded from the other
    /// counts.
    maintenance: usize,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeSummary<'a> {
    node: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    address: &'a str,
    meta: &'a Option<StringMap>,
    services: usize,
    /// Counts all checks of the node, including those of its services.
    #[serde(flatten)]
    health: Counts,
    maintenance: bool,
    /// The worst status among the node's own checks.
    status: &'static str,
}

impl Counts {
    fn count(&mut self, status: &str) {
        *match status {
            CRITICAL => &mut self.critical,
            WARNING => &mut self.warning,
            _ => &mut self.passing,
        } += 1;
    }
}

fn has_maintenance(checks: &[Arc<HealthCheck>]) -> bool {
    checks.iter().any(|check| is_maintenance(&check.check_id))
}

/// One row for each service, by name. An instance is no healthier than its sidecar.
fn summarize(rows: &[CheckServiceNode]) -> Vec<ServiceSummary> {
    let mut all: BTreeMap<&str, ServiceSummary> = BTreeMap::new();
    let mut of_sidecars = BTreeMap::<(&str, &str), Vec<Arc<HealthCheck>>>::new();
    for CheckServiceNode { node, service, checks } in rows.iter().filter(|row| row.service.kind == CONNECT_PROXY) {
        of_sidecars.entry((&node.node, &service.proxy.destination_service_id)).or_default().extend_from_slice(checks);
    }
    for CheckServiceNode { node, service, checks } in rows {
        let sidecar = of_sidecars.get(&(&*node.node, &*service.id));
        let with_sidecar = sidecar.map(|more| [&checks[..], more].concat());
        let checks = with_sidecar.as_ref().unwrap_or(checks);
        let name = service.service.as_str();
        let summary = all.entry(name).or_insert_with(|| ServiceSummary {
            name: name.to_owned(),
            kind: service.kind.clone(),
            ..ServiceSummary::default()
        });
        summary.instances += 1;
        summary.tags.extend(service.tags.iter().cloned());
        for (key, value) in service.meta.iter().flatten() {
            let values = summary.meta.entry(key.clone()).or_default();
            if values.len() < VALUES_MAX {
                values.insert(value.clone());
            }
        }
        if has_maintenance(checks) {
            summary.maintenance += 1;
        } else {
            let worst =
                [CRITICAL, WARNING].into_iter().find(|status| checks.iter().any(|check| check.status == *status));
            summary.health.count(worst.unwrap_or_default());
        }
    }
    all.into_values().collect()
}

fn summarize_node(info: &NodeInfo) -> NodeSummary<'_> {
    let mut health = Counts::default();
    for check in &info.checks {
        health.count(&check.status);
    }
    let has_own =
        |status: &&str| info.checks.iter().any(|check| check.service_id.is_empty() && check.status == *status);
    NodeSummary {
        node: &info.node,
        id: &info.id,
        address: &info.address,
        meta: &info.meta,
        services: info.services.len(),
        status: [CRITICAL, WARNING].into_iter().find(has_own).unwrap_or(PASSING),
        health,
        maintenance: info.checks.iter().any(|check| check.service_id.is_empty() && is_maintenance(&check.check_id)),
    }
}

pub(super) async fn services(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let filter = Filtering::of(req, state::catalog::check_service_node_shape())?;
    let key = answer_key(req, "service summary");
    let peer_name = req.param("peer").unwrap_or_default().to_owned();
    let query = InternalServiceDump(DumpQuery { nodes_only: true, peer_name, ..DumpQuery::default() });
    serve_query(api, req, caller, &options, &query, key.as_deref(), |mut rows| {
        filter.retain(&mut rows);
        Ok(Rendered::json(&summarize(&rows)))
    })
    .await
}

pub(super) async fn nodes(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let key = answer_key(req, "node summary");
    let query = InternalNodeDump(NodesQuery::default());
    serve_query(api, req, caller, &options, &query, key.as_deref(), |nodes| {
        Ok(Rendered::json(&nodes.iter().map(summarize_node).collect::<Vec<_>>()))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use state::catalog::{CheckServiceNode, NodeService};
    use state::health::HealthCheck;

    use super::summarize;

    fn row(service: &str, tag: &str, checks: &[(&str, &str)]) -> CheckServiceNode {
        let service = NodeService { service: service.into(), tags: vec![tag.into()], ..NodeService::default() };
        let check = |(id, status): &(&str, &str)| {
            Arc::new(HealthCheck { check_id: (*id).into(), status: (*status).into(), ..HealthCheck::default() })
        };
        CheckServiceNode {
            service: Arc::new(service),
            checks: checks.iter().map(check).collect(),
            ..CheckServiceNode::default()
        }
    }

    #[test]
    fn an_instance_is_as_healthy_as_its_worst_check() {
        let rows = [
            row("web", "a", &[("one", "passing"), ("two", "critical"), ("three", "warning")]),
            row("db", "x", &[]),
            row("web", "b", &[("one", "warning")]),
            row("web", "b", &[("_service_maintenance:web", "critical")]),
        ];
        let all = summarize(&rows);
        let told: Vec<_> = all
            .iter()
            .map(|one| {
                (
                    one.name.as_str(),
                    one.instances,
                    one.health.passing,
                    one.health.warning,
                    one.health.critical,
                    one.maintenance,
                )
            })
            .collect();
        assert_eq!(told, [("db", 1, 1, 0, 0, 0), ("web", 3, 0, 1, 1, 1)]);
        assert_eq!(all[1].tags.iter().collect::<Vec<_>>(), ["a", "b"]);
    }
}
