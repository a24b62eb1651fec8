//! Terminating gateways accept mesh traffic for services outside the mesh, and enforce their intentions.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use state::catalog::{GatewayService, Proxy};
use state::config_entry::{Body, ServiceConfig, envoy_rules};

use super::{for_server_name, reading_server_names};
use crate::envoy::{client_tls, if_set, with};
use crate::input::Input;
use crate::plan::Builder;
use crate::plan::cluster::balance;
use crate::plan::endpoints::{Endpoint, Endpoints};
use crate::plan::inbound::Destination;
use crate::plan::listener::{INBOUND, filter_chain, http_proxy_of, list};
use crate::plan::options::{self, Options, Protocol};
use crate::plan::route::to_cluster;
use crate::plan::tls;

impl<'r> Builder<'_, 'r> {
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
        let central = self.reader.complete(service, &mut defaults)?;
        let (instances, resolver) = instances.zip(resolver).filter(|_| may_act)?;
        let options: Options = options::decode(defaults.config.as_ref(), self.warnings);
        let (protocol, headers_kb) = (Protocol::named(&options.protocol), self.request_headers_kb(&options));
        let is_blocked = self.extensions_of(&defaults).is_blocked;
        let stat_prefix = &format!("upstream.{service}.default.default.{}", self.settings.datacenter);
        let is_destination = linked.service_kind == "destination";
        let rewrites_host = !is_destination && (linked.auto_host_rewrite || !self.disables_host_rewrite(linked)?);
        let clusters: Vec<_> = if is_destination {
            self.destination_clusters(service, central)
        } else {
            let subsets = self.server_names(service, &resolver).into_iter();
            subsets.map(|(name, subset)| (name, self.endpoints(instances, &subset))).collect()
        };
        let mut chains = Vec::new();
        for (name, endpoints) in clusters {
            // Envoy would reject the listener of all services.
            if name.contains('*') || !taken.insert(name.to_ascii_lowercase()) {
                self.warn(format!("{name:?} is left out: this server name has a wildcard, or another service has it"));
                continue;
            }
            let mut cluster =
                with(self.gateway_cluster(&name, protocol, &resolver), "transport_socket", origination(linked));
            balance(&mut cluster, resolver.load_balancer.as_ref());
            self.add_remote_cluster(cluster, endpoints);
            let action = to_cluster(&name, resolver.request_timeout, resolver.load_balancer.as_ref());
            let action = with(action, "auto_host_rewrite", if_set(rewrites_host));
            let destination = Destination { service, protocol, is_blocked, stat_prefix, route_name: &name, action };
            let mut chain = self.inbound_chain(destination)?;
            if let Some((http, size)) = http_proxy_of(&mut chain).zip(headers_kb) {
                // The service's own limit may be higher than the gateway's.
                http["max_request_headers_kb"] = http["max_request_headers_kb"].as_u64().max(Some(size.into())).into();
            }
            let is_whole = name == self.server_name(service);
            let mut chain = for_server_name(chain, &name);
            if is_whole {
                // A mesh gateway forwards the TCP connections of peers with the name that they have asked for.
                let names =
                    self.peers_of(service)?.into_iter().map(|peer| self.server_name_for(service, &peer.peer_name));
                list(&mut chain["filter_chain_match"], "server_names").extend(names.map(Value::from));
            }
            chains.push(chain);
        }
        Some(chains)
    }

    /// The name and the endpoint of the cluster for each address of a destination.
    fn destination_clusters(&mut self, service: &str, central: &'r ServiceConfig) -> Vec<(String, Endpoints<'r>)> {
        let port = central.destination().port.try_into().unwrap_or_default();
        let endpoints = |address| Endpoints { list: vec![Endpoint::at(address, port)], ..Endpoints::default() };
        let addresses = self.addresses(service, central).into_iter();
        addresses.map(|address| (self.destination_name(service, address), endpoints(address))).collect()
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
