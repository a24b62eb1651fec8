//! Paths of the application that a sidecar serves without mutual TLS, each on a port of its own.
//!
//! Invariants: a listener forwards exactly one path. That of a check accepts only the agent and the local machine.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use serde_json::json;
use state::catalog::ExposePath;

use super::Builder;
use super::inbound::LOCAL_APP;
use super::listener::{INBOUND, filter_chain};
use super::options::Protocol;
use crate::Kind;
use crate::envoy::{routes_for_any_host, single_address, use_http2};

impl Builder<'_, '_> {
    pub(super) fn add_exposed_paths(&mut self) {
        for path in self.proxy.expose.paths.iter().chain(&self.registration.exposed_checks) {
            self.add_exposed_path(path);
        }
    }

    fn add_exposed_path(&mut self, exposed: &ExposePath) {
        let protocol = if Protocol::named(&exposed.protocol).is_http2() { Protocol::Http2 } else { Protocol::Http };
        let cluster = self.add_exposed_cluster(exposed.local_path_port, protocol);
        let word: String = exposed.path.chars().filter(char::is_ascii_alphanumeric).collect();
        let name = format!("exposed_path_filter_{word}_{}", exposed.listener_port);
        let route = json!({"match": {"path": exposed.path}, "route": {"cluster": cluster}});
        let mut chain =
            filter_chain(vec![self.http_proxy(&name, protocol, routes_for_any_host(&name, vec![route]), Vec::new())]);
        if exposed.parsed_from_check {
            let mut addresses = BTreeSet::from([self.settings.agent_address]);
            // Envoy rejects IPv6 addresses on a machine without IPv6.
            if self.public_host().contains(':') {
                addresses.insert(Ipv6Addr::LOCALHOST.into());
            }
            let loopback = json!({"address_prefix": "127.0.0.0", "prefix_len": 8});
            chain["filter_chain_match"]["source_prefix_ranges"] =
                addresses.into_iter().map(single_address).chain([loopback]).collect();
        }
        let listener =
            self.listener(&format!("exposed_path_{word}"), self.public_host(), exposed.listener_port, INBOUND);
        self.add_listener(listener, vec![chain]);
    }

    /// Returns the name of the cluster for a port of the application.
    fn add_exposed_cluster(&mut self, port: i64, protocol: Protocol) -> String {
        let app_speaks_it = !protocol.is_http2() || Protocol::named(&self.options.protocol).is_http2();
        if port == self.proxy.local_service_port && app_speaks_it {
            return LOCAL_APP.to_owned();
        }
        let name = format!("exposed_cluster_{port}");
        let mut cluster = self.local_cluster(&name, port);
        if protocol.is_http2() {
            use_http2(&mut cluster);
        }
        self.resources.add(Kind::Cluster, &cluster);
        name
    }
}
