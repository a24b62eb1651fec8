//! Ingress gateways accept traffic from outside the mesh, and send it to services under their own identity.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use state::catalog::{GatewayService, Upstream};
use state::config_entry::gateway::{GatewayTls, IngressService};
use state::config_entry::mesh::DirectionalTls;
use state::config_entry::service_defaults::{PassiveHealthCheck, UpstreamConfig, UpstreamLimits};
use state::config_entry::{Body, IngressGateway, Listener, envoy_rules};
use state::discovery_chain::Chain;

use crate::envoy::{if_set, server_tls, with};
use crate::plan::listener::{OUTBOUND, filter_chain};
use crate::plan::options::Protocol;
use crate::plan::{Builder, route, tls};

impl Builder<'_, '_> {
    pub(super) fn add_ingress_gateway(&mut self) {
        let name = self.registration.identity();
        let (entry, linked) = (self.reader.entry("ingress-gateway", name), self.reader.gateway_services(name));
        let Some(entry) = entry else { return };
        let entry = if let Some(Body::IngressGateway(entry)) = entry { entry } else { &IngressGateway::default() };
        // Also without services: a cluster that was just sent would wait for it forever, and hold back all updates.
        self.add_leaf(name, self.ingress_names(entry));
        let Some(linked) = linked.filter(|_| !self.extensions.is_blocked) else { return };
        for listener in entry.listeners.iter().flatten() {
            let mut of_services = listener.services.iter().flatten().filter_map(|service| service.tls.as_ref());
            if tls_settings(entry, listener).any(|tls| tls.sds.is_some()) || of_services.any(|tls| tls.sds.is_some()) {
                self.warn(format!("port {} stays closed: TLS.SDS is not supported yet", listener.port));
            } else {
                self.add_ingress_listener(entry, listener, linked);
            }
        }
    }

    /// The DNS names in the gateway's certificate.
    fn ingress_names(&self, entry: &IngressGateway) -> Vec<String> {
        let mut names = BTreeSet::new();
        for listener in entry.listeners.iter().flatten().filter(|listener| tls_limits(entry, listener).is_some()) {
            for domain in &self.settings.dns_domains {
                names.extend([
                    format!("*.ingress.{domain}"),
                    format!("*.ingress.{}.{domain}", self.settings.datacenter),
                ]);
            }
            let hosts = listener.services.iter().flatten().flat_map(|service| service.hosts.iter().flatten());
            let hosts = hosts.filter(|host| envoy_rules::host(host).is_ok());
            names.extend(hosts.filter_map(|host| host.split(':').next()).map(str::to_owned));
        }
        names.into_iter().collect()
    }

    fn add_ingress_listener(
        &mut self,
        entry: &IngressGateway,
        listener: &Listener,
        linked: &[GatewayService],
    ) -> Option<()> {
        let (misses, port, protocol) = (self.reader.misses, listener.port, Protocol::named(&listener.protocol));
        let services = linked.iter().filter(|linked| linked.port == port).filter_map(|linked| {
            let named = |name: &str| listener.services.iter().flatten().find(|service| service.name == name);
            let service = named(&linked.service.name).or_else(|| named("*"))?;
            let upstream = Upstream { destination_name: linked.service.name.clone(), ..Upstream::default() };
            Some((service, self.add_chain(&upstream, &mut upstream_config(entry, service))?))
        });
        let services: Vec<_> = services.collect();
        let (_, first) = services.first().filter(|_| self.reader.misses == misses)?;
        let (name, filter) = if protocol.is_http() {
            let hosts = services.iter().zip(self.domains(&services, port));
            let hosts: Value =
                hosts.filter_map(|((service, chain), domains)| self.virtual_host(service, chain, &domains)).collect();
            let routes = with(json!({"name": port.to_string()}), "virtual_hosts", hosts);
            (&listener.protocol, self.http_proxy(&format!("ingress_upstream_{port}"), protocol, routes, Vec::new()))
        } else {
            (&first.service_name, self.chain_filter(&first.service_name, first)?)
        };
        let mut chain = filter_chain(vec![filter]);
        if let Some(limits) = tls_limits(entry, listener) {
            let common =
                with(tls::presenting(self.registration.identity(), Some(&limits)), "alpn_protocols", protocol.alpn());
            chain["transport_socket"] = server_tls(json!({"common_tls_context": common}));
        }
        for (host, _) in self.bind_addresses().into_keys() {
            self.add_listener(self.listener(name, host, port, OUTBOUND), vec![chain.clone()]);
        }
        Some(())
    }

    /// The domains of each service. Envoy rejects all routes of the port if a domain occurs twice, in any case.
    fn domains(&mut self, services: &[(&IngressService, &Chain)], port: i64) -> Vec<BTreeSet<String>> {
        let mut written = Vec::new();
        for (at, (service, chain)) in services.iter().enumerate() {
            match service.hosts.as_deref().unwrap_or_default() {
                [] if chain.service_name.contains(['\0', '\r', '\n']) => {}
                [] => written.push((at, format!("{}.ingress.*", chain.service_name), false)),
                hosts => {
                    let hosts = hosts.iter().filter(|host| self.accepts("a host is left out", envoy_rules::host(host)));
                    written.extend(hosts.map(|host| (at, host.clone(), !host.contains(':'))));
                }
            }
        }
        // A host that is written with its port wins over one that gets it here.
        let with_port =
            written.iter().filter(|(.., adds_port)| *adds_port).map(|(at, host, _)| (*at, format!("{host}:{port}")));
        let (mut taken, mut domains) = (BTreeSet::new(), vec![BTreeSet::new(); services.len()]);
        for (at, domain) in written.iter().map(|(at, host, _)| (*at, host.clone())).chain(with_port) {
            if taken.insert(domain.to_ascii_lowercase()) {
                domains[at].insert(domain);
            }
        }
        domains
    }

    fn virtual_host(&mut self, service: &IngressService, chain: &Chain, domains: &BTreeSet<String>) -> Option<Value> {
        if domains.is_empty() {
            self.warn(format!("{:?} is left out: it has no host of its own", chain.service_name));
            return None;
        }
        let host = json!({"name": chain.service_name, "domains": domains});
        let (request, response) = (service.request_headers.as_ref(), service.response_headers.as_ref());
        if !self.can_route(chain, envoy_rules::header_changes(request, response)) {
            return Some(with(host, "routes", vec![route::unavailable(&route::any_request())]));
        }
        let mut host = with(host, "routes", self.routes(chain)?);
        route::change_headers(&mut host, request, response);
        Some(host)
    }
}

/// The TLS settings that apply to a listener, its own first.
fn tls_settings<'e>(entry: &'e IngressGateway, listener: &'e Listener) -> impl Iterator<Item = &'e GatewayTls> {
    listener.tls.iter().chain([&entry.tls])
}

/// `None` if the listener serves plain text.
fn tls_limits(entry: &IngressGateway, listener: &Listener) -> Option<DirectionalTls> {
    let settings = || tls_settings(entry, listener);
    settings().any(|tls| tls.enabled).then(|| DirectionalTls {
        tls_min_version: settings().find_map(|tls| if_set(tls.tls_min_version.clone())).unwrap_or_default(),
        tls_max_version: settings().find_map(|tls| if_set(tls.tls_max_version.clone())).unwrap_or_default(),
        cipher_suites: settings().find_map(|tls| if_set(tls.cipher_suites.clone())).unwrap_or_default(),
        ecdh_curves: Vec::new(),
    })
}

/// The limits of a service, completed with the gateway's defaults.
fn upstream_config(entry: &IngressGateway, service: &IngressService) -> UpstreamConfig {
    let defaults = entry.defaults.clone().unwrap_or_default();
    let limit = |own: u32, default: u32| if_set(own).or(if_set(default)).map(i64::from);
    let limits = UpstreamLimits {
        max_connections: limit(service.max_connections, defaults.max_connections),
        max_pending_requests: limit(service.max_pending_requests, defaults.max_pending_requests),
        max_concurrent_requests: limit(service.max_concurrent_requests, defaults.max_concurrent_requests),
        passive_health_check: None,
    };
    let own = service.passive_health_check.clone().unwrap_or_default();
    let default = defaults.passive_health_check.unwrap_or_default();
    let check = PassiveHealthCheck {
        interval: if_set(own.interval).unwrap_or(default.interval),
        max_failures: if_set(own.max_failures).unwrap_or(default.max_failures),
        enforcing_consecutive_5xx: own.enforcing_consecutive_5xx.or(default.enforcing_consecutive_5xx),
        enforcing_consecutive_gateway_failure: own
            .enforcing_consecutive_gateway_failure
            .or(default.enforcing_consecutive_gateway_failure),
        // The service's own `MaxFailures` counts for more than a default.
        consecutive_5xx: own.consecutive_5xx.or(default.consecutive_5xx.filter(|_| own.max_failures == 0)),
        consecutive_gateway_failure: own.consecutive_gateway_failure.or(default.consecutive_gateway_failure),
        max_ejection_percent: own.max_ejection_percent.or(default.max_ejection_percent),
        base_ejection_time: own.base_ejection_time.or(default.base_ejection_time),
    };
    UpstreamConfig { limits: if_set(limits), passive_health_check: Some(check), ..UpstreamConfig::default() }
}
