//! Transparent mode: one listener for all outbound traffic, which selects the upstream by the address that was dialed.
//!
//! Not here: the firewall rules that redirect the traffic to this listener.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::{Value, json};
use state::Index;
use state::discovery_chain::{Chain, Target};

use super::Builder;
use super::cluster::connect_timeout;
use super::listener::{LOOPBACK, OUTBOUND, filter_chain, original_destination};
use super::upstream::upstream_name;
use crate::Kind;
use crate::envoy::{if_set, single_address, with};
use crate::input::Input;

const PORT_DEFAULT: i64 = 15001;
/// The cluster for destinations outside the mesh.
const PASSTHROUGH: &str = "original-destination";

impl<'r> Builder<'_, 'r> {
    pub(super) fn add_transparent_listener(&mut self) {
        if self.proxy.mode != "transparent" {
            return;
        }
        let (misses, mut taken) = (self.reader.misses, BTreeSet::new());
        let services = self.reader.names(Input::AllowedUpstreams { service: self.registration.identity().to_owned() });
        let upstreams: Vec<_> =
            services.into_iter().flatten().filter_map(|name| self.add_implicit_upstream(name)).collect();
        let mut chains: Vec<Value> =
            upstreams.iter().filter_map(|chain| self.virtual_chain(chain, &mut taken)).collect();
        let imports = self.reader.pairs(Input::Imports).iter();
        chains.extend(imports.filter_map(|(peer, service)| self.peer_chain(peer, service, &mut taken)));
        chains.extend(self.direct_chains(&upstreams, &mut taken));
        let destinations = self.destinations(&taken);
        let mut filters = vec![original_destination()];
        filters.extend(destinations.inspectors());
        let is_inspected = filters.len() > 1;
        let chains = destinations.together_with(chains);
        let is_closed = self.mesh.transparent_proxy.mesh_destinations_only;
        // A listener that lacks a chain would send that traffic past the mesh.
        if self.reader.misses > misses || (is_closed && chains.is_empty()) {
            return;
        }
        let port = if_set(self.proxy.transparent_proxy.outbound_listener_port).unwrap_or(PORT_DEFAULT);
        let mut listener =
            with(self.listener("outbound_listener", LOOPBACK, port, OUTBOUND), "listener_filters", filters);
        if is_inspected {
            // In some protocols, the client waits for the server to speak first.
            (listener["continue_on_listener_filters_timeout"], listener["listener_filters_timeout"]) =
                (true.into(), "3s".into());
        }
        if !is_closed {
            self.resources.add(Kind::Cluster, &passthrough(PASSTHROUGH, 0));
            listener["default_filter_chain"] =
                filter_chain(vec![self.tcp_proxy(&format!("upstream.{PASSTHROUGH}"), PASSTHROUGH)]);
        }
        self.add_listener(listener, chains);
    }

    /// The filter chain for the virtual IPs of a service. Envoy rejects two chains with the same address.
    fn virtual_chain(&mut self, chain: &Chain, taken: &mut BTreeSet<IpAddr>) -> Option<Value> {
        let service = &chain.service_name;
        let input = Input::MeshInstances { service: service.clone(), datacenter: self.settings.datacenter.clone() };
        let instances = self.reader.instances(input)?.rows.iter().filter(|row| !row.service.is_gateway());
        let tagged = instances.filter_map(|row| Some(&row.service.tagged_addresses.as_ref()?.get("virtual")?.address));
        let all = chain.auto_virtual_ips.iter().chain(&chain.manual_virtual_ips).flatten().chain(tagged);
        let ranges: Vec<Value> =
            all.filter_map(|ip| ip.parse().ok()).filter(|ip| taken.insert(*ip)).map(single_address).collect();
        let matcher = json!({"prefix_ranges": if_set(ranges)?});
        self.upstream_of.insert(service.clone(), service.clone());
        let filter = self.chain_filter(service, chain)?;
        Some(with(self.outbound_chain(filter), "filter_chain_match", matcher))
    }

    /// The same for a peer's service. Only the address that this cluster has assigned counts.
    fn peer_chain(&mut self, peer: &str, service: &str, taken: &mut BTreeSet<IpAddr>) -> Option<Value> {
        let (upstream, mut config) = self.implicit_upstream_in(peer, service);
        let filter = self.peer_filter(&upstream_name(&upstream), &upstream, &mut config)?;
        let input = Input::PeerInstances { service: service.to_owned(), peer: peer.to_owned() };
        let mut rows = self.reader.instances(input)?.rows.iter();
        let assigned = rows.find_map(|row| row.service.tagged_addresses.as_ref()?.get(state::virtual_ip::TAG))?;
        let ip = assigned.address.parse().ok().filter(|ip| taken.insert(*ip))?;
        Some(with(self.outbound_chain(filter), "filter_chain_match", json!({"prefix_ranges": [single_address(ip)]})))
    }

    /// A filter chain for each instance that is dialed directly. Envoy drains a chain that changes, so each has its own.
    fn direct_chains(&mut self, upstreams: &[&'r Chain], taken: &mut BTreeSet<IpAddr>) -> Vec<Value> {
        let datacenter = &self.settings.datacenter;
        let mut owners: BTreeMap<IpAddr, (Index, &Target)> = BTreeMap::new();
        let targets = upstreams.iter().flat_map(|chain| chain.targets.values());
        for target in targets.filter(|target| target.datacenter == *datacenter && target.peer.is_empty()) {
            let input = Input::MeshInstances { service: target.service.clone(), datacenter: datacenter.clone() };
            for row in self.reader.instances(input).into_iter().flat_map(|instances| instances.rows) {
                let service = &row.service;
                let is_direct =
                    target.transparent_proxy.dialed_directly || service.proxy.transparent_proxy.dialed_directly;
                let address = if_set(service.address.as_str()).unwrap_or(&row.node.address).parse().ok();
                let Some(ip) = address.filter(|_| is_direct && !service.is_gateway()) else { continue };
                // Addresses are reused, so the newest registration counts.
                if owners.get(&ip).is_none_or(|(index, _)| *index < service.modify_index) {
                    owners.insert(ip, (service.modify_index, target));
                }
            }
        }
        let free = owners.into_iter().filter(|(ip, _)| taken.insert(*ip));
        free.map(|(ip, (_, target))| self.direct_chain(ip, target)).collect()
    }

    fn direct_chain(&mut self, ip: IpAddr, target: &Target) -> Value {
        let (service, datacenter) = (target.service.as_str(), target.datacenter.as_str());
        let sni = self.server_name(service);
        let name = format!("passthrough~{sni}");
        if self.upstream_of.insert(name.clone(), service.to_owned()).is_none() {
            let tls = self.outbound_tls(&sni, &[(datacenter, service)].into());
            let cluster = passthrough(&name, target.connect_timeout.0 / 1_000_000);
            self.resources.add(Kind::Cluster, &with(cluster, "transport_socket", tls));
        }
        let filter = self.tcp_proxy(&format!("upstream.{service}.default.default.{datacenter}"), &name);
        with(self.outbound_chain(filter), "filter_chain_match", json!({"prefix_ranges": [single_address(ip)]}))
    }
}

/// A cluster that connects to the address that the application has dialed.
pub(super) fn passthrough(name: &str, connect_timeout_ms: i64) -> Value {
    json!({
        "name": name, "type": "ORIGINAL_DST", "lb_policy": "CLUSTER_PROVIDED", "connect_timeout": connect_timeout(connect_timeout_ms),
    })
}
