//! The connections of servers that pass a mesh gateway: those of WAN federation, and the streams of peerings.

use std::collections::BTreeMap;

use state::catalog::CheckServiceNode;
use state::config_entry::service_resolver::Subset;
use state::federation_state::EXPOSES_SERVERS;
use state::health::HealthFilter;
use state::peering::server_name;

use super::mesh::{Passage, Passages};
use crate::input::Input;
use crate::plan::Builder;
use crate::plan::endpoints::{Endpoint, Endpoints};
use crate::plan::reader::Instances;

fn at(server: &CheckServiceNode, port: i64) -> Option<Endpoint<'_>> {
    Some(Endpoint::at(server.host_and_port(false).0, port.try_into().ok()?))
}

impl<'r> Builder<'_, 'r> {
    pub(super) fn exposes_servers(&self) -> bool {
        self.registration.service.meta.as_ref().and_then(|meta| meta.get(EXPOSES_SERVERS)).is_some_and(|on| on == "1")
    }

    /// The name in the certificates of a datacenter's servers.
    fn any_server(&self, datacenter: &str) -> String {
        format!("server.{datacenter}.{}", self.settings.dns_domains.first().map_or("consul", |domain| domain))
    }

    /// Leads the names of another datacenter's servers to those of its gateways that expose them.
    pub(super) fn add_servers_of(&mut self, datacenter: &str, gateways: Instances<'r>, passages: &mut Passages) {
        if !self.exposes_servers() {
            return;
        }
        let name = self.any_server(datacenter);
        let exposing = Subset { filter: format!(r#"Service.Meta["{EXPOSES_SERVERS}"] == "1""#), ..Subset::default() };
        let endpoints = self.endpoints(gateways, &exposing);
        self.add_remote_cluster(self.tcp_cluster(&name), endpoints);
        let passage =
            Passage::To { cluster: name.clone(), stat_prefix: ("mesh_gateway_remote", datacenter.to_owned()) };
        passages.add(&name, passage.clone());
        passages.add_below(&format!(".{name}"), passage);
    }

    pub(super) fn add_own_servers(&mut self, passages: &mut Passages) -> Option<()> {
        let (federates, peers) = (self.exposes_servers(), self.mesh.peers_through_gateways());
        (federates || peers).then_some(())?;
        let found = self.reader.instances(Input::Instances { service: "consul".to_owned() })?;
        // If the list cannot be read, the gateway keeps the listener that it has.
        self.reader.misses += usize::from(found.is_unknown);
        let servers = found.rows.iter().filter(|row| row.service.id == "consul");
        let healthy = servers.clone().filter(|server| server.passes(HealthFilter::NotCritical, &[]));
        let datacenter = &self.settings.datacenter;
        if federates {
            const KIND: &str = "mesh_gateway_local_server";
            let any = self.any_server(datacenter);
            let list = healthy.clone().filter_map(|server| at(server, server.service.port)).collect();
            self.add_servers(&any, (KIND, datacenter), list, passages);
            for server in servers {
                let list = Vec::from_iter(at(server, server.service.port));
                self.add_servers(&format!("{}.{any}", server.node.node), (KIND, datacenter), list, passages);
            }
        }
        if peers {
            let port = |server: &CheckServiceNode| server.service.meta.as_ref()?.get("grpc_tls_port")?.parse().ok();
            let list = healthy.filter_map(|server| at(server, port(server)?)).collect();
            let name = server_name(datacenter, self.trust_domain);
            self.add_servers(&name, ("mesh_gateway_local_peering_server", datacenter), list, passages);
            self.add_peer_servers(passages);
        }
        Some(())
    }

    fn add_peer_servers(&mut self, passages: &mut Passages) {
        if self.reader.is_denied(&Input::PeerServers) {
            self.warn("the servers cannot dial peers through this gateway: its token needs peering:read");
        }
        let mut peers: BTreeMap<&str, Vec<Endpoint<'_>>> = BTreeMap::new();
        for (name, address) in self.reader.pairs(Input::PeerServers) {
            let endpoint = address
                .rsplit_once(':')
                .and_then(|(host, port)| Some(Endpoint::at(host.trim_matches(['[', ']']), port.parse().ok()?)));
            // The name comes from a token, and must not replace another cluster.
            if matches!(name.split('.').collect::<Vec<_>>()[..], ["server", _, "peering", _, ..]) {
                peers.entry(name).or_default().extend(endpoint);
            }
        }
        for (name, list) in peers {
            self.add_servers(name, ("mesh_gateway_remote_peering_servers", name), list, passages);
        }
    }

    fn add_servers(
        &mut self,
        name: &str,
        stat: (&'static str, &str),
        list: Vec<Endpoint<'_>>,
        passages: &mut Passages,
    ) {
        if passages.add(name, Passage::To { cluster: name.to_owned(), stat_prefix: (stat.0, stat.1.to_owned()) }) {
            self.add_remote_cluster(self.tcp_cluster(name), Endpoints { list, ..Endpoints::default() });
        }
    }
}
