//! Terminating gateways accept mesh traffic for services outside the mesh, and enforce their intentions.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use state::catalog::{GatewayService, Proxy};
use state::config_entry::{Body, envoy_rules};

use super::{for_server_name, reading_server_names};
use crate::envoy::{client_tls, if_set, with};
use crate::input::Input;
use crate::plan::Builder;
use crate::plan::cluster::balance;
use crate::plan::inbound::Destination;
use crate::plan::listener::{INBOUND, filter_chain, http_proxy_of};
use crate::plan::options::{self, Options, Protocol};
use crate::plan::route::to_cluster;
use crate::plan::tls;

impl Builder<'_, '_> {
    pub(super) fn add_terminating_gateway(&mut self) {
        let Some(linked) = self.reader.gateway_services(self.registration.identity()) else { return };
        let mut taken = BTreeSet::new();
        let mut chains: Vec<Value> =
            linked.iter().filter_map(|linked| self.linked_chains(linked, &mut taken)).flatten().collect();
        if self.reader.misses > 0 {
            return;
        }
        // Closes all other connections, and lets a gateway without services pass its TCP check.
        chains.push(filter_chain(Vec::new()));
        for ((host, port), name) in self.bind_addresses() {
            self.add_listener(reading_server_names(self.listener(name, host, port, INBOUND)), chains.clone());
        }
    }

    /// Adds the clusters of a service and its subsets, and returns a filter chain for each.
    /// `taken` has the server names so far, in lower case.
    fn linked_chains(&mut self, linked: &GatewayService, taken: &mut BTreeSet<String>) -> Option<Vec<Value>> {
        let service = &linked.service.name;
        if linked.service_kind == "destination" {
            self.warn(format!("{service:?} is left out: Destination in service-defaults is not supported yet"));
            return None;
        }
        // The listener of all services would wait for its certificate forever.
        if service.contains('/') {
            self.warn(format!("{service:?} is left out: a name with a slash gets no certificate"));
            return None;
        }
        self.accepts(&format!("{service:?} is left out for its SNI"), envoy_rules::server_name(&linked.sni))
            .then_some(())?;
        let may_act = self.add_leaf(service, Vec::new());
        let (instances, resolver) =
            (self.reader.instances(Input::Instances { service: service.clone() }), self.resolver(service));
        let mut defaults = Proxy::default();
        self.reader.complete(service, &mut defaults)?;
        let (instances, resolver) = instances.zip(resolver).filter(|_| may_act)?;
        let options: Options = options::decode(defaults.config.as_ref(), self.warnings);
        let (protocol, headers_kb) = (Protocol::named(&options.protocol), self.request_headers_kb(&options));
        let extensions = &self.extensions_of(&defaults);
        let stat_prefix = &format!("upstream.{service}.default.default.{}", self.settings.datacenter);
        let rewrites_host = linked.auto_host_rewrite || !self.disables_host_rewrite(linked)?;
        let mut chains = Vec::new();
        for (name, subset) in self.server_names(service, &resolver) {
            // Envoy would reject the listener of all services.
            if name.contains('*') || !taken.insert(name.to_ascii_lowercase()) {
                self.warn(format!("{name:?} is left out: this server name has a wildcard, or another service has it"));
                continue;
            }
            let mut cluster =
                with(self.gateway_cluster(&name, protocol, &resolver), "transport_socket", origination(linked));
            balance(&mut cluster, resolver.load_balancer.as_ref());
            let endpoints = self.endpoints(instances, &subset);
            self.add_remote_cluster(cluster, endpoints);
            let action = to_cluster(&name, resolver.request_timeout, resolver.load_balancer.as_ref());
            let action = with(action, "auto_host_rewrite", if_set(rewrites_host));
            let destination = Destination { service, protocol, extensions, stat_prefix, route_name: &name, action };
            let mut chain = self.inbound_chain(destination)?;
            if let Some((http, size)) = http_proxy_of(&mut chain).zip(headers_kb) {
                // The service's own limit may be higher than the gateway's.
                http["max_request_headers_kb"] = http["max_request_headers_kb"].as_u64().max(Some(size.into())).into();
            }
            chains.push(for_server_name(chain, &name));
        }
        Some(chains)
    }

    /// Older servers never set `AutoHostRewrite`, so only the config entry tells whether it is turned off.
    fn disables_host_rewrite(&mut self, linked: &GatewayService) -> Option<bool> {
        let Some(Body::TerminatingGateway(gateway)) = self.reader.entry("terminating-gateway", &linked.gateway.name)?
        else {
            return Some(false);
        };
        let name = if linked.from_wildcard { "*" } else { &linked.service.name };
        Some(gateway.services.iter().flatten().any(|service| service.name == name && service.disable_auto_host_rewrite))
    }
}

/// TLS from the gateway to the service, if a CA file is configured.
fn origination(linked: &GatewayService) -> Option<Value> {
    let mut common = json!({"validation_context": {"trusted_ca": {"filename": if_set(linked.ca_file.as_str())?}}});
    common["tls_params"]["tls_maximum_protocol_version"] = tls::NEWEST.into();
    if !linked.sni.is_empty() {
        let names = ["DNS", "IP_ADDRESS", "URI", "EMAIL"]
            .map(|kind| json!({"san_type": kind, "matcher": {"exact": linked.sni}}));
        common["validation_context"]["match_typed_subject_alt_names"] = json!(names);
    }
    if !linked.cert_file.is_empty() {
        common["tls_certificates"] = json!([{"certificate_chain": {"filename": linked.cert_file}, "private_key": {"filename": linked.key_file}}]);
    }
    Some(client_tls(json!({"common_tls_context": common, "sni": linked.sni})))
}
