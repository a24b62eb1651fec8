//! Transparent mode: one listener for all outbound traffic, which selects the upstream by its virtual IP.
//!
//! Not here: the firewall rules that redirect the traffic to this listener.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Value, json};
use state::catalog::Upstream;

use super::cluster::connect_timeout;
use super::listener::{LOOPBACK, OUTBOUND, filter_chain};
use super::{Builder, options};
use crate::Kind;
use crate::envoy::{extension, if_set, single_address, with};
use crate::input::Input;

const PORT_DEFAULT: i64 = 15001;
/// The cluster for destinations outside the mesh.
const PASSTHROUGH: &str = "original-destination";

impl Builder<'_, '_> {
    pub(super) fn add_transparent_listener(&mut self) {
        if self.proxy.mode != "transparent" {
            return;
        }
        let (misses, mut taken) = (self.reader.misses, BTreeSet::new());
        let services = self.reader.names(Input::AllowedUpstreams { service: self.registration.identity().to_owned() });
        let chains: Vec<Value> =
            services.into_iter().flatten().filter_map(|name| self.virtual_chain(name, &mut taken)).collect();
        let is_closed = self.mesh.transparent_proxy.mesh_destinations_only;
        // A listener that lacks a chain would send that traffic past the mesh.
        if self.reader.misses > misses || (is_closed && chains.is_empty()) {
            return;
        }
        let port = if_set(self.proxy.transparent_proxy.outbound_listener_port).unwrap_or(PORT_DEFAULT);
        let mut listener = self.listener("outbound_listener", LOOPBACK, port, OUTBOUND);
        listener["listener_filters"] = json!([extension("filters.listener.original_dst.v3.OriginalDst", json!({}))]);
        if !is_closed {
            let cluster = json!({
                "name": PASSTHROUGH, "type": "ORIGINAL_DST", "lb_policy": "CLUSTER_PROVIDED", "connect_timeout": connect_timeout(0),
            });
            self.resources.add(Kind::Cluster, &cluster);
            listener["default_filter_chain"] =
                filter_chain(vec![self.tcp_proxy(&format!("upstream.{PASSTHROUGH}"), PASSTHROUGH)]);
        }
        self.add_listener(listener, chains);
    }

    /// The filter chain for the virtual IPs of a service. Envoy rejects two chains with the same address.
    fn virtual_chain(&mut self, service: &str, taken: &mut BTreeSet<IpAddr>) -> Option<Value> {
        let configured = |name: &str| {
            let mut local =
                self.proxy.upstreams.iter().filter(|own| own.datacenter.is_empty() && own.destination_peer.is_empty());
            local.find(|own| own.destination_name == name && own.destination_type != super::upstream::QUERY).cloned()
        };
        let settings = configured(service).or_else(|| configured("*")).unwrap_or_default();
        let upstream = Upstream { destination_name: service.to_owned(), ..settings };
        let mut config = options::decode(upstream.config.as_ref(), self.warnings);
        let chain = self.add_chain(&upstream, &mut config)?;
        if chain.targets.values().any(|target| target.transparent_proxy.dialed_directly) {
            self.warn(format!("DialedDirectly is not supported yet; {service:?} is reached by its virtual IP only"));
        }
        let input = Input::MeshInstances { service: service.to_owned(), datacenter: self.settings.datacenter.clone() };
        let instances = self.reader.instances(input)?.rows.iter().filter(|row| !row.service.is_gateway());
        let tagged = instances.filter_map(|row| Some(&row.service.tagged_addresses.as_ref()?.get("virtual")?.address));
        let all = chain.auto_virtual_ips.iter().chain(&chain.manual_virtual_ips).flatten().chain(tagged);
        let ranges: Vec<Value> =
            all.filter_map(|ip| ip.parse().ok()).filter(|ip| taken.insert(*ip)).map(single_address).collect();
        let matcher = json!({"prefix_ranges": if_set(ranges)?});
        Some(with(filter_chain(vec![self.chain_filter(service, chain)?]), "filter_chain_match", matcher))
    }
}
