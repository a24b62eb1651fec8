//! What a peer gets from this cluster.
//!
//! Invariants: an exported instance has no settings of its proxy, and no output of its checks. The `consul` service is
//! never exported. Peers reach the mesh only through mesh gateways, so those stand in for all proxies.

use std::collections::BTreeSet;
use std::sync::Arc;

use ca::{SpiffeId, Subject};

use super::TrustBundle;
use crate::catalog::{
    CONNECT_PROXY, CheckServiceNode, Node, NodeService, PeerMeta, Proxy, SERF_HEALTH, ServiceConnect, fold, gateway,
};
use crate::config_entry::{self, Body, Entry};
use crate::discovery_chain::{Chain, DiscoveryChainGet, Overrides};
use crate::health::{CRITICAL, HealthCheck, HealthFilter, PASSING, WARNING, is_maintenance, with_checks};
use crate::{Index, ReadSet, State, Topic, virtual_ip};

/// A peer knows the proxies of a service under its name with this suffix.
pub const PROXY_SUFFIX: &str = "-sidecar-proxy";
const SERVERS: &str = "consul";
const CHAIN_KINDS: [&str; 3] = ["service-router", "service-splitter", "service-resolver"];

/// The name in the certificate that servers show to peers.
#[must_use]
pub fn server_name(datacenter: &str, trust_domain: &str) -> String {
    format!("server.{datacenter}.peering.{trust_domain}")
}

fn entry<'a>(state: &'a State, seen: &mut ReadSet) -> Option<&'a Entry> {
    config_entry::look_up(state, seen, "exported-services", "default")
}

/// The names that the config entry lists for a peer. One may be `*`.
pub(super) fn listed<'a>(state: &'a State, seen: &mut ReadSet, peer: &str) -> BTreeSet<&'a str> {
    let Some(Body::ExportedServices(entry)) = entry(state, seen).map(|entry| &entry.body) else {
        return BTreeSet::new();
    };
    let own = entry.services.iter().filter(|service| service.consumers.iter().any(|consumer| consumer.peer == peer));
    own.map(|service| service.name.as_str()).collect()
}

/// The services with a router, a splitter or a resolver.
pub(super) fn with_chains<'a>(state: &'a State, seen: &mut ReadSet) -> BTreeSet<&'a str> {
    CHAIN_KINDS.into_iter().for_each(|kind| seen.note(Topic::ConfigKind(kind)));
    CHAIN_KINDS.into_iter().flat_map(|kind| state.config_entry.of_kind(kind)).map(|entry| entry.name()).collect()
}

pub(super) fn is_exportable(service: &str) -> bool {
    !service.is_empty() && !service.eq_ignore_ascii_case(SERVERS) && !service.ends_with(PROXY_SUFFIX)
}

pub(super) fn chain(state: &State, seen: &mut ReadSet, service: &str, datacenter: &str) -> Option<Chain> {
    let chain = DiscoveryChainGet::new(service, datacenter, Overrides::default()).compile(state, seen, "").ok()?;
    chain.targets.values().all(|target| !target.service.eq_ignore_ascii_case(SERVERS)).then_some(chain)
}

impl State {
    /// Changes whenever the list of what is exported to whom does.
    #[must_use]
    pub fn exports_version(&self) -> Index {
        entry(self, &mut ReadSet::default()).map_or(Index(0), |entry| entry.modify_index)
    }

    /// The services that are exported to a peer.
    pub fn exported_to(&self, peer: &str, seen: &mut ReadSet) -> BTreeSet<&str> {
        let mut names = listed(self, seen, peer);
        if names.remove("*") {
            names.extend(config_entry::typical_services(self, seen));
            names.extend(with_chains(self, seen));
        }
        names.retain(|name| is_exportable(name));
        names
    }

    /// The instances of an exported service.
    pub fn exported_instances(&self, service: &str, seen: &mut ReadSet) -> Vec<CheckServiceNode> {
        let name = fold(service);
        let instances = self.catalog.instances_of(&name).filter(|instance| instance.service.kind.is_empty());
        let rows = with_checks(self, instances);
        seen.note(Topic::Service(name));
        rows.iter().map(|row| exported(row, virtual_ip::untagged(&row.service))).collect()
    }

    /// The mesh gateways, each in the role of a proxy of an exported service. Empty if it is not in the mesh.
    pub fn exported_proxies(
        &self,
        service: &str,
        peer: &str,
        datacenter: &str,
        seen: &mut ReadSet,
    ) -> Vec<CheckServiceNode> {
        let Some(peer_meta) = self.peer_meta(service, peer, datacenter, seen) else { return Vec::new() };
        let name = format!("{service}{PROXY_SUFFIX}");
        let proxy = |(number, gateway): (usize, &CheckServiceNode)| {
            let own = virtual_ip::untagged(&gateway.service);
            let proxy = Proxy {
                destination_service_name: service.to_owned(),
                destination_service_id: format!("{service}-instance-{number}"),
                ..Proxy::default()
            };
            let service = NodeService {
                kind: CONNECT_PROXY.to_owned(),
                id: format!("{name}-instance-{number}"),
                service: name.clone(),
                address: own.address,
                tagged_addresses: own.tagged_addresses,
                port: own.port,
                weights: own.weights,
                proxy,
                connect: ServiceConnect { peer_meta: Some(Box::new(peer_meta.clone())), ..ServiceConnect::default() },
                ..NodeService::default()
            };
            exported(gateway, service)
        };
        self.mesh_gateways(seen).iter().enumerate().map(proxy).collect()
    }

    fn peer_meta(&self, service: &str, peer: &str, datacenter: &str, seen: &mut ReadSet) -> Option<PeerMeta> {
        let (domain, chain) = (self.trust_domain(seen)?, chain(self, seen, service, datacenter)?);
        let name = fold(service);
        let has_proxies = self.catalog.mesh_instances_of(&name).next().is_some();
        seen.note(Topic::Connect(name));
        if !has_proxies && chain.default && gateway::before(self, seen, service, gateway::TERMINATING).1.is_empty() {
            return None;
        }
        let gateway = SpiffeId::new(&domain, Subject::MeshGateway { datacenter: datacenter.to_owned() });
        let mut ids = vec![SpiffeId::service(&domain, datacenter, service).to_string(), gateway.to_string()];
        if !config_entry::is_http(&chain.protocol) {
            // The gateway does not decrypt these connections, so the peer sees the certificates of the targets.
            let others = chain.targets.values().filter(|target| target.peer.is_empty() && target.service != service);
            ids.extend(others.map(|target| SpiffeId::service(&domain, datacenter, &target.service).to_string()));
        }
        let sni = vec![format!("{service}.default.default.{peer}.external.{domain}")];
        Some(PeerMeta { sni, spiffe_ids: ids, protocol: chain.protocol })
    }

    /// The roots of this cluster, for a peer.
    pub fn own_trust_bundle(&self, seen: &mut ReadSet) -> Option<TrustBundle> {
        let bundle = TrustBundle {
            trust_domain: self.trust_domain(seen)?,
            root_pems: self.ca().roots.values().map(|root| root.root_cert.clone()).collect(),
            exported_partition: "default".to_owned(),
            ..TrustBundle::default()
        };
        Some(TrustBundle { root_pems: bundle.roots().collect(), ..bundle })
    }

    /// Whether the streams of peerings pass the mesh gateways.
    pub fn peers_through_gateways(&self, seen: &mut ReadSet) -> bool {
        let entry = config_entry::look_up(self, seen, "mesh", "mesh").map(|entry| &entry.body);
        matches!(entry, Some(Body::Mesh(mesh)) if mesh.peers_through_gateways())
    }

    /// Where peers dial this cluster.
    pub fn addresses_for_peers(&self, seen: &mut ReadSet) -> Vec<String> {
        if self.peers_through_gateways(seen) {
            return self.mesh_gateways(seen).iter().map(|gateway| gateway.socket_address(true)).collect();
        }
        let name = fold(SERVERS);
        let servers = with_checks(self, self.catalog.instances_of(&name).filter(|server| server.service.id == SERVERS));
        seen.note(Topic::Service(name));
        let is_up = |check: &Arc<HealthCheck>| check.check_id != SERF_HEALTH || check.status == PASSING;
        let address = |server: &CheckServiceNode| {
            let port = server.service.meta.as_ref()?.get("grpc_tls_port")?.parse().ok()?;
            Some(crate::catalog::join_host_port(server.host_and_port(true).0, port))
        };
        servers.iter().filter(|server| server.checks.iter().all(is_up)).filter_map(address).collect()
    }
}

/// An instance without indexes, with one check that sums up all of them.
fn exported(row: &CheckServiceNode, mut service: NodeService) -> CheckServiceNode {
    if service.kind.is_empty() {
        (service.proxy, service.connect) = Default::default();
    }
    (service.create_index, service.modify_index) = Default::default();
    let status = match () {
        () if !row.passes(HealthFilter::NotCritical, &[]) => CRITICAL,
        () if row.checks.iter().any(|check| is_maintenance(&check.check_id)) => CRITICAL,
        () if row.passes(HealthFilter::OnlyPassing, &[]) => PASSING,
        () => WARNING,
    };
    let check = (!row.checks.is_empty()).then(|| HealthCheck {
        node: row.node.node.clone(),
        check_id: format!("{}:overall-check", service.id),
        name: "overall-check".to_owned(),
        status: status.to_owned(),
        service_id: service.id.clone(),
        service_name: service.service.clone(),
        ..HealthCheck::default()
    });
    let node = Node { create_index: Index(0), modify_index: Index(0), ..Node::clone(&row.node) };
    CheckServiceNode {
        node: Arc::new(node),
        service: Arc::new(service),
        checks: check.into_iter().map(Arc::new).collect(),
    }
}
