//! Service instances as Envoy's endpoints.
//!
//! Invariants: an instance that Envoy cannot use is left out, because Envoy would reject the whole list.

use std::collections::BTreeSet;
use std::net::IpAddr;

use filter::Filter;
use serde_json::{Value, json};
use state::catalog::{CheckServiceNode, check_service_node_shape};
use state::config_entry::service_resolver::Subset;
use state::health::{HealthFilter, WARNING};

use super::Builder;
use super::reader::Instances;
use crate::Kind;
use crate::envoy::{if_set, socket_address, with};

/// Compat: higher weights are cut to this.
const WEIGHT_MAX: i64 = 128;
/// With this factor, in per cent, Envoy fails over only when no endpoint is healthy. By default it starts at 72 %.
const OVERPROVISIONING: u32 = 100_000;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Endpoint<'r> {
    pub host: &'r str,
    pub port: u16,
    pub is_unhealthy: bool,
    pub weight: i64,
}

/// The endpoints of one cluster.
#[derive(Default)]
pub(super) struct Endpoints<'r> {
    pub list: Vec<Endpoint<'r>>,
    pub is_unknown: bool,
    pub is_stale: bool,
    pub has_terminating_gateway: bool,
}

impl<'r> Endpoint<'r> {
    fn of(row: &'r CheckServiceNode, datacenter: &str, only_passing: bool) -> Option<Self> {
        let (node, service) = (&row.node, &row.service);
        let is_remote = !node.peer_name.is_empty() || (!node.datacenter.is_empty() && node.datacenter != datacenter);
        let (host, port) = row.host_and_port(is_remote);
        let weights = service.weights.clone().unwrap_or_default();
        let weight =
            if row.checks.iter().any(|check| check.status == WARNING) { weights.warning } else { weights.passing };
        let health = if only_passing { HealthFilter::OnlyPassing } else { HealthFilter::NotCritical };
        Some(Endpoint {
            host,
            port: port.try_into().ok()?,
            is_unhealthy: weight < 1 || !row.passes(health, &[]),
            weight: weight.max(1),
        })
    }

    /// An address outside the catalog. It has no health checks, so it counts as healthy.
    pub(super) fn at(host: &'r str, port: u16) -> Self {
        Endpoint { host, port, is_unhealthy: false, weight: 1 }
    }

    pub(super) fn has_hostname(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "endpoint": {"address": socket_address(self.host, self.port.into())},
            "health_status": if self.is_unhealthy { "UNHEALTHY" } else { "HEALTHY" },
            "load_balancing_weight": self.weight.min(WEIGHT_MAX),
        })
    }
}

impl<'r> Endpoints<'r> {
    /// The instances in a subset, in an order that does not depend on the query's.
    pub(super) fn select(
        rows: impl Iterator<Item = &'r CheckServiceNode>,
        subset: &Subset,
        datacenter: &str,
        warnings: &mut BTreeSet<String>,
    ) -> Vec<Endpoint<'r>> {
        let filter = if_set(subset.filter.as_str()).map(|text| Filter::parse(text, check_service_node_shape()));
        let filter = match filter.transpose() {
            Ok(filter) => filter,
            Err(error) => {
                warnings.insert(format!("the subset with the filter {:?} is empty: {error}", subset.filter));
                return Vec::new();
            }
        };
        let rows = rows.filter(|row| filter.as_ref().is_none_or(|filter| filter.matches(*row)));
        let mut list: Vec<_> = rows.filter_map(|row| Endpoint::of(row, datacenter, subset.only_passing)).collect();
        list.sort();
        list
    }

    pub(super) fn assignment(&self, cluster: &Value) -> Value {
        let list = self.list.iter().map(Endpoint::to_json);
        let assignment =
            json!({"cluster_name": cluster["name"], "policy": {"overprovisioning_factor": OVERPROVISIONING}});
        with(assignment, "endpoints", vec![with(json!({}), "lb_endpoints", list.collect::<Value>())])
    }
}

impl<'r> Builder<'_, 'r> {
    pub(super) fn endpoints(&mut self, instances: Instances<'r>, subset: &Subset) -> Endpoints<'r> {
        let list = Endpoints::select(instances.rows.iter(), subset, &self.settings.datacenter, self.warnings);
        let has_terminating_gateway = instances.rows.iter().any(|row| row.service.kind == "terminating-gateway");
        Endpoints { list, is_unknown: instances.is_unknown, is_stale: instances.is_stale, has_terminating_gateway }
    }

    /// Adds a cluster, and its endpoints as a resource of their own.
    pub(super) fn add_cluster(&mut self, cluster: &Value, mut endpoints: Endpoints<'_>) {
        for endpoint in endpoints.list.extract_if(.., |endpoint| endpoint.has_hostname()) {
            self.warn(format!("the instance at {:?} is left out: proxies need IP addresses", endpoint.host));
        }
        self.resources.add(Kind::Endpoints, &endpoints.assignment(cluster)).is_placeholder = endpoints.is_unknown;
        self.resources.add(Kind::Cluster, cluster);
    }
}
