//! Counts the requests of the catalog's routes, and their results (`consul.client.api.*`).

use metrics::{Counter, counter};

pub(crate) struct RouteMeter {
    requests: Counter,
    successes: Counter,
    errors: Counter,
}

impl RouteMeter {
    pub(crate) fn new(name: &str, node: &str) -> Self {
        let counter = |kind: &str| counter!(format!("consul.client.{kind}.{name}"), "node" => node.to_owned());
        RouteMeter { requests: counter("api"), successes: counter("api.success"), errors: counter("rpc.error") }
    }

    pub(crate) fn count(&self, succeeded: bool) {
        self.requests.increment(1);
        if succeeded { &self.successes } else { &self.errors }.increment(1);
    }
}
