//! Clusters for the targets of discovery chains and for prepared queries.

use std::collections::BTreeSet;

use go::Case as _;
use serde_json::{Value, json};
use state::config_entry::envoy_rules;
use state::config_entry::service_defaults::{PassiveHealthCheck, UpstreamConfig, UpstreamLimits};
use state::config_entry::service_resolver::{LoadBalancer, Subset};
use state::discovery_chain::{Chain, Node, Target};
use wire::duration::GoDuration;

use super::Builder;
use super::endpoints::Endpoints;
use super::options::Protocol;
use super::peering::Imported;
use crate::Kind;
use crate::envoy::{duration, extension, if_set, milliseconds, uint32, use_http2, with};
use crate::input::Input;

const CONNECT_TIMEOUT_DEFAULT_MS: i64 = 5000;
/// The interval and the timeout of Envoy's own checks of endpoints that may be outdated.
const PROBE_INTERVAL: &str = "3s";

pub(super) fn connect_timeout(configured_ms: i64) -> String {
    milliseconds(if configured_ms > 0 { configured_ms } else { CONNECT_TIMEOUT_DEFAULT_MS })
}

/// The name of the cluster for a resolver node.
pub(super) fn cluster_name(chain: &Chain, node: &Node) -> Option<String> {
    let target = chain.targets.get(&node.resolver.as_ref()?.target)?;
    let name = if_set(target.name.as_str()).unwrap_or(&target.id);
    Some(if_set(chain.customization_hash.as_str()).map_or_else(|| name.to_owned(), |hash| format!("{hash}~{name}")))
}

/// What a target of a chain leads to.
enum Backend<'r> {
    Own(Endpoints<'r>),
    Peer(Imported<'r>),
}

impl<'r> Builder<'_, 'r> {
    /// Adds the clusters of all resolvers. `None` if one of them is not ready.
    pub(super) fn add_chain_clusters(&mut self, chain: &Chain, config: &UpstreamConfig) -> Option<()> {
        let resolvers = chain.nodes.values().filter(|node| node.resolver.is_some());
        let added: Vec<_> = resolvers.map(|node| self.add_resolver(chain, node, config)).collect();
        added.into_iter().collect()
    }

    fn add_resolver(&mut self, chain: &Chain, node: &Node, config: &UpstreamConfig) -> Option<()> {
        let (resolver, name) = (node.resolver.as_ref()?, cluster_name(chain, node)?);
        let ids = [&resolver.target].into_iter().chain(resolver.failover.iter().flat_map(|failover| &failover.targets));
        let targets = ids.filter_map(|id| chain.targets.get(id));
        // All are looked up before any is required.
        let targets: Vec<_> = targets.map(|target| Some((target, self.backend(target)?))).collect();
        let targets: Vec<_> = targets.into_iter().collect::<Option<_>>()?;
        let (fails_over, timeout) = (targets.len() > 1, duration(resolver.connect_timeout));
        self.warn_of_balancer(node.load_balancer.as_ref());
        let (mut members, last) = (Vec::new(), targets.len().saturating_sub(1));
        for (rank, (target, backend)) in targets.into_iter().enumerate() {
            let member = if fails_over { format!("failover-target~{rank}~{name}") } else { name.clone() };
            let mut cluster = self.upstream_cluster(&member, &timeout, config)?;
            balance(&mut cluster, node.load_balancer.as_ref());
            // A gateway stays healthy when the service behind it, or a whole peer, has failed.
            let has_gateways = !matches!(backend, Backend::Own(Endpoints { has_terminating_gateway: false, .. }));
            if has_gateways && rank < last && cluster["outlier_detection"]["max_ejection_percent"].is_null() {
                cluster["outlier_detection"]["max_ejection_percent"] = 100.into();
            }
            match backend {
                Backend::Peer(imported) => self.add_peer_cluster(cluster, imported, &target.mesh_gateway.mode)?,
                Backend::Own(endpoints) => {
                    // A mesh gateway decrypts only HTTP.
                    if !self.is_mesh_gateway() || Protocol::named(&chain.protocol).is_http() {
                        cluster["transport_socket"] =
                            self.outbound_tls(&target.sni, &[(&*target.datacenter, &*target.service)].into());
                    }
                    let is_remote = target.datacenter != self.settings.datacenter;
                    if fails_over && endpoints.is_stale && is_remote {
                        probe(&mut cluster);
                    }
                    if is_remote && target.mesh_gateway.mode == "remote" {
                        // The gateways may be behind a load balancer with a host name.
                        self.add_remote_cluster(cluster, endpoints);
                    } else {
                        self.add_cluster(&cluster, endpoints);
                    }
                }
            }
            self.upstream_of.insert(member.clone(), chain.service_name.clone());
            members.push(member);
        }
        if fails_over {
            let aggregate = json!({
                "name": name, "connect_timeout": timeout, "lb_policy": "CLUSTER_PROVIDED",
                "cluster_type": extension("clusters.aggregate.v3.ClusterConfig", json!({"clusters": members})),
            });
            self.resources.add(Kind::Cluster, &aggregate).after = members;
            self.upstream_of.insert(name, chain.service_name.clone());
        }
        Some(())
    }

    fn backend(&mut self, target: &Target) -> Option<Backend<'r>> {
        let nowhere = || Backend::Own(Endpoints::default());
        if self.is_mesh_gateway() && target.datacenter != self.settings.datacenter {
            self.warn(format!("peers cannot reach {}: it is outside this datacenter", target.id));
            return Some(nowhere());
        }
        match target.peer.as_str() {
            "" => self.target_endpoints(target).map(Backend::Own),
            peer => Some(self.imported(&target.service, peer)?.map_or_else(nowhere, Backend::Peer)),
        }
    }

    /// The instances of a target, or the mesh gateways that lead to them.
    fn target_endpoints(&mut self, target: &Target) -> Option<Endpoints<'r>> {
        let input = Input::MeshInstances { service: target.service.clone(), datacenter: target.datacenter.clone() };
        let instances = self.reader.instances(input)?;
        let direct = self.endpoints(instances, &target.subset);
        match target.mesh_gateway.mode.as_str() {
            _ if target.datacenter == self.settings.datacenter => Some(direct),
            "local" => self.through_gateways(&self.settings.datacenter, &direct),
            "remote" => self.through_gateways(&target.datacenter, &direct),
            _ => Some(direct),
        }
    }

    /// The mesh gateways of a datacenter, in place of the endpoints behind them.
    pub(super) fn through_gateways(&mut self, datacenter: &str, direct: &Endpoints<'_>) -> Option<Endpoints<'r>> {
        let gateways = self.reader.instances(Input::MeshGateways { datacenter: datacenter.to_owned() })?;
        let mut gateways = self.endpoints(gateways, &Subset::default());
        // Failover depends on the instances behind the gateways.
        if direct.list.iter().all(|endpoint| endpoint.is_unhealthy) {
            gateways.list.iter_mut().for_each(|gateway| gateway.is_unhealthy = true);
        }
        gateways.is_unknown |= direct.is_unknown;
        gateways.is_stale |= direct.is_stale;
        Some(gateways)
    }

    /// Adds the cluster of a prepared query and returns its name.
    pub(super) fn add_query_cluster(
        &mut self,
        query: &str,
        datacenter: &str,
        config: &UpstreamConfig,
    ) -> Option<String> {
        let instances = self
            .reader
            .instances(Input::PreparedQuery { name: query.to_owned(), datacenter: datacenter.to_owned() })?;
        let name = format!("{query}.default.{datacenter}.query.{}", self.trust_domain);
        let found = instances.rows.iter().filter_map(|row| {
            Some((if_set(row.node.datacenter.as_str()).unwrap_or(datacenter), row.service.mesh_destination()?))
        });
        let mut services: BTreeSet<_> = found.collect();
        if services.is_empty() {
            services.insert((datacenter, query));
        }
        let cluster = self.upstream_cluster(&name, &connect_timeout(config.connect_timeout_ms), config)?;
        let cluster = with(cluster, "transport_socket", self.outbound_tls(&name, &services));
        // The identities come from the result too.
        self.resources.add(Kind::Cluster, &cluster).is_placeholder = instances.is_unknown;
        let endpoints = self.endpoints(instances, &Subset::default());
        self.add_cluster(&cluster, endpoints);
        Some(name)
    }

    /// A cluster with the settings of an upstream, without TLS. `None` if its override is invalid.
    pub(super) fn upstream_cluster(
        &mut self,
        name: &str,
        connect_timeout: &str,
        config: &UpstreamConfig,
    ) -> Option<Value> {
        if !config.envoy_cluster_json.is_empty() {
            return self.parse_override("envoy_cluster_json", Kind::Cluster.message(), &config.envoy_cluster_json);
        }
        let mut cluster = self.discovered_cluster(name, connect_timeout, Protocol::named(&config.protocol));
        cluster["circuit_breakers"] = config.limits.as_ref().map(circuit_breakers).into();
        let of_limits = config.limits.as_ref().and_then(|limits| limits.passive_health_check.as_ref());
        if let Some(check) = config.passive_health_check.as_ref().or(of_limits) {
            cluster["outlier_detection"] = outlier_detection(check);
        }
        Some(cluster)
    }

    pub(super) fn warn_of_balancer(&mut self, balancer: Option<&LoadBalancer>) {
        self.accepts("a resolver's policy is ignored", balancer.map_or(Ok(()), envoy_rules::load_balancer));
    }

    /// A cluster that gets its endpoints from the agent.
    pub(super) fn discovered_cluster(&self, name: &str, connect_timeout: &str, protocol: Protocol) -> Value {
        let mut cluster = json!({
            "name": name,
            "type": "EDS",
            "eds_cluster_config": {"eds_config": self.config_source()},
            "connect_timeout": connect_timeout,
            // Unhealthy endpoints get no traffic, however few healthy ones are left.
            "common_lb_config": {"healthy_panic_threshold": {}},
            "outlier_detection": {},
        });
        if protocol.is_http2() {
            use_http2(&mut cluster);
        }
        cluster
    }
}

pub(super) fn circuit_breakers(limits: &UpstreamLimits) -> Value {
    json!({"thresholds": [{
        "max_connections": limits.max_connections.map(uint32),
        "max_pending_requests": limits.max_pending_requests.map(uint32),
        "max_requests": limits.max_concurrent_requests.map(uint32),
    }]})
}

fn outlier_detection(check: &PassiveHealthCheck) -> Value {
    // Registrations are not validated, and Envoy rejects a cluster for a value outside these ranges.
    let percent = |written: Option<u32>| written.map(|written| written.min(100));
    let time = |written: GoDuration| (written.0 > 0).then(|| duration(written));
    json!({
        "interval": time(check.interval),
        "consecutive_5xx": check.consecutive_5xx.and_then(if_set).or(if_set(check.max_failures)),
        "enforcing_consecutive_5xx": percent(check.enforcing_consecutive_5xx),
        "consecutive_gateway_failure": check.consecutive_gateway_failure.and_then(if_set),
        "enforcing_consecutive_gateway_failure": percent(check.enforcing_consecutive_gateway_failure),
        "max_ejection_percent": percent(check.max_ejection_percent),
        "base_ejection_time": check.base_ejection_time.and_then(time),
        // Otherwise the default of 10 % ejects none of fewer than ten instances.
        "always_eject_one_host": (*check != PassiveHealthCheck::default()).then_some(true),
    })
}

/// Lets Envoy find out which endpoints are alive. The check includes the TLS handshake, so it also passes mesh gateways.
fn probe(cluster: &mut Value) {
    cluster["health_checks"] = json!([{
        "tcp_health_check": {},
        "timeout": PROBE_INTERVAL,
        "interval": PROBE_INTERVAL,
        "no_traffic_interval": PROBE_INTERVAL,
        "unhealthy_threshold": 2,
        "healthy_threshold": 1,
    }]);
    cluster["ignore_health_on_host_removal"] = true.into();
}

/// The policy of a resolver, unless Envoy would reject it.
pub(super) fn usable(balancer: Option<&LoadBalancer>) -> Option<&LoadBalancer> {
    balancer.filter(|balancer| envoy_rules::load_balancer(balancer).is_ok())
}

/// Applies the load balancing policy of a resolver.
pub(super) fn balance(cluster: &mut Value, balancer: Option<&LoadBalancer>) {
    let Some(balancer) = usable(balancer).filter(|balancer| !balancer.policy.is_empty()) else { return };
    cluster["lb_policy"] = balancer.policy.upper_case().into();
    if let Some(least) = &balancer.least_request_config {
        cluster["least_request_lb_config"] = json!({"choice_count": if_set(least.choice_count)});
    } else if let Some(ring) = &balancer.ring_hash_config {
        cluster["ring_hash_lb_config"] = json!({"minimum_ring_size": if_set(ring.minimum_ring_size), "maximum_ring_size": if_set(ring.maximum_ring_size)});
    }
}
