//! Ingress gateways accept traffic from outside the mesh, and send it to services under their own identity.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use state::catalog::{GatewayService, Upstream};
use state::config_entry::gateway::{GatewayTls, IngressService, Sds};
use state::config_entry::mesh::DirectionalTls;
use state::config_entry::service_defaults::{PassiveHealthCheck, UpstreamConfig, UpstreamLimits};
use state::config_entry::{Body, IngressGateway, Listener, envoy_rules};
use state::discovery_chain::Chain;

use super::reading_server_names;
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
            self.add_ingress_listener(entry, listener, linked);
        }
    }

    /// The DNS names in the gateway's certificate.
    fn ingress_names(&self, entry: &IngressGateway) -> Vec<String> {
        let mut names = BTreeSet::new();
        for listener in entry.listeners.iter().flatten().filter(|listener| uses_leaf(entry, listener)) {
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
        let (service, first) = services.first().filter(|_| self.reader.misses == misses)?;
        let (name, chains) = if protocol.is_http() {
            (&listener.protocol, self.http_chains(entry, listener, &services))
        } else {
            let filter = self.chain_filter(&first.service_name, first)?;
            (&first.service_name, self.ingress_chain(entry, listener, Some(service), filter).into_iter().collect())
        };
        let is_by_name = chains.iter().any(|chain| chain["filter_chain_match"].is_object());
        for (host, _) in self.bind_addresses().into_keys().filter(|_| !chains.is_empty()) {
            let bound = self.listener(name, host, port, OUTBOUND);
            self.add_listener(if is_by_name { reading_server_names(bound) } else { bound }, chains.clone());
        }
        Some(())
    }

    /// A filter chain for each service with a certificate of its own, and one for all others.
    fn http_chains(
        &mut self,
        entry: &IngressGateway,
        listener: &Listener,
        services: &[(&IngressService, &Chain)],
    ) -> Vec<Value> {
        let (mut chains, mut others, mut taken) = (Vec::new(), None::<Vec<Value>>, BTreeSet::new());
        for ((service, chain), domains) in services.iter().zip(self.domains(services, listener.port)) {
            let host = self.virtual_host(service, chain, &domains);
            if own_sds(service).is_none_or(|sds| sds.cert_resource.is_empty()) {
                others.get_or_insert_default().extend(host);
                continue;
            }
            // Envoy rejects the listener if a server name occurs twice, or has another kind of wildcard.
            let names = domains.iter().filter_map(|domain| domain.split(':').next()).map(str::to_ascii_lowercase);
            let names = names.filter(|name| !name.strip_prefix("*.").unwrap_or(name).contains('*'));
            let Some(names) = if_set(names.filter(|name| taken.insert(name.clone())).collect::<Vec<_>>()) else {
                self.warn(format!(
                    "{:?} is left out: its certificate needs a host name of its own",
                    chain.service_name
                ));
                continue;
            };
            let filter = self.ingress_proxy(
                &format!("{}_{}", listener.port, chain.service_name),
                listener,
                host.into_iter().collect(),
            );
            let chain = self.ingress_chain(entry, listener, Some(service), filter);
            chains.extend(chain.map(|chain| with(chain, "filter_chain_match", json!({"server_names": names}))));
        }
        if let Some(hosts) = others {
            let filter = self.ingress_proxy(&listener.port.to_string(), listener, hosts);
            chains.extend(self.ingress_chain(entry, listener, None, filter));
        }
        chains
    }

    fn ingress_proxy(&mut self, name: &str, listener: &Listener, hosts: Vec<Value>) -> Value {
        let routes = with(json!({"name": name}), "virtual_hosts", hosts);
        self.http_proxy(&format!("ingress_upstream_{name}"), Protocol::named(&listener.protocol), routes, Vec::new())
    }

    /// A filter chain with the TLS settings of the service, or else of the listener, or else of the gateway.
    fn ingress_chain(
        &mut self,
        entry: &IngressGateway,
        listener: &Listener,
        service: Option<&IngressService>,
        filter: Value,
    ) -> Option<Value> {
        let sources = || {
            service
                .and_then(own_sds)
                .into_iter()
                .chain(tls_settings(entry, listener).filter_map(|tls| tls.sds.as_ref()))
        };
        let cluster = sources().find_map(|sds| if_set(sds.cluster_name.as_str()));
        let certificate = sources().find_map(|sds| if_set(sds.cert_resource.as_str()));
        let (chain, limits) = (filter_chain(vec![filter]), tls_limits(entry, listener));
        let common = match (cluster, certificate) {
            (Some(cluster), Some(certificate)) => {
                tls::presenting_any(vec![tls::external_secret(cluster, certificate)], &limits)
            }
            (None, None) if uses_leaf(entry, listener) => tls::presenting(self.registration.identity(), Some(&limits)),
            (None, None) => return Some(chain),
            _ => {
                self.warn(format!(
                    "services on port {} are left out: TLS.SDS needs ClusterName and CertResource",
                    listener.port
                ));
                return None;
            }
        };
        let common = with(common, "alpn_protocols", Protocol::named(&listener.protocol).alpn());
        Some(with(chain, "transport_socket", server_tls(json!({"common_tls_context": common}))))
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

fn own_sds(service: &IngressService) -> Option<&Sds> {
    service.tls.as_ref()?.sds.as_ref()
}

/// Whether the listener serves TLS with the gateway's leaf certificate, unless it has another one.
fn uses_leaf(entry: &IngressGateway, listener: &Listener) -> bool {
    tls_settings(entry, listener).any(|tls| tls.enabled)
}

fn tls_limits(entry: &IngressGateway, listener: &Listener) -> DirectionalTls {
    let settings = || tls_settings(entry, listener);
    DirectionalTls {
        tls_min_version: settings().find_map(|tls| if_set(tls.tls_min_version.clone())).unwrap_or_default(),
        tls_max_version: settings().find_map(|tls| if_set(tls.tls_max_version.clone())).unwrap_or_default(),
        cipher_suites: settings().find_map(|tls| if_set(tls.cipher_suites.clone())).unwrap_or_default(),
        ecdh_curves: Vec::new(),
    }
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
