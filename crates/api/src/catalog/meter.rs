//! Counts the requests of the catalog's routes, and their results (`consul.client.api.*`).

use metrics::{Counter, counter};

/// Routes, and their names in metrics.
const NAMES: [(&str, &str); 10] = [
    ("/v1/catalog/connect/", "catalog_connect_service_nodes"),
    ("/v1/catalog/datacenters", "catalog_datacenters"),
    ("/v1/catalog/deregister", "catalog_deregister"),
    ("/v1/catalog/gateway-services/", "catalog_gateway_services"),
    ("/v1/catalog/node-services/", "catalog_node_service_list"),
    ("/v1/catalog/node/", "catalog_node_services"),
    ("/v1/catalog/nodes", "catalog_nodes"),
    ("/v1/catalog/register", "catalog_register"),
    ("/v1/catalog/service/", "catalog_service_nodes"),
    ("/v1/catalog/services", "catalog_services"),
];

pub(crate) struct RouteMeter {
    requests: Counter,
    successes: Counter,
    errors: Counter,
}

impl RouteMeter {
    /// `None` for routes that are not counted.
    pub(crate) fn of(pattern: &str, node: &str) -> Option<Self> {
        let (_, name) = NAMES.iter().find(|(known, _)| *known == pattern)?;
        let counter = |kind: &str| counter!(format!("consul.client.{kind}.{name}"), "node" => node.to_owned());
        Some(RouteMeter { requests: counter("api"), successes: counter("api.success"), errors: counter("rpc.error") })
    }

    pub(crate) fn count(&self, succeeded: bool) {
        self.requests.increment(1);
        if succeeded { &self.successes } else { &self.errors }.increment(1);
    }
}
