//! Mesh gateways forward connections between datacenters by their server name, without decrypting them.
//!
//! Invariants: only names in the trust domain are forwarded, so a client cannot reach Envoy's static clusters.

use serde_json::json;
use state::config_entry::ServiceResolver;
use state::config_entry::service_resolver::Subset;

use super::{for_server_name, reading_server_names};
use crate::envoy::extension;
use crate::input::Input;
use crate::plan::Builder;
use crate::plan::cluster::balance;
use crate::plan::listener::filter_chain;
use crate::plan::options::Protocol;

impl Builder<'_, '_> {
    pub(super) fn add_mesh_gateway(&mut self) {
        for service in self.reader.names(Input::Services).unwrap_or_default() {
            self.add_local_service(service);
        }
        let (misses, own) = (self.reader.misses, &self.settings.datacenter);
        let others = self.reader.names(Input::Datacenters).unwrap_or_default().iter().filter(|name| *name != own);
        let others: Vec<_> = others.filter(|datacenter| self.add_datacenter(datacenter).is_some()).collect();
        if self.reader.misses > misses {
            return;
        }
        for ((host, port), name) in self.bind_addresses() {
            let chains = others.iter().copied().chain([own]).map(|datacenter| {
                let domain = self.domain_of(datacenter);
                let filters = if datacenter == own {
                    let by_name = extension("filters.network.sni_cluster.v3.SniCluster", json!({}));
                    vec![by_name, self.tcp_proxy(&format!("mesh_gateway_local.{name}"), "")]
                } else {
                    vec![self.tcp_proxy(&format!("mesh_gateway_remote.{name}.{datacenter}"), &domain)]
                };
                for_server_name(filter_chain(filters), &format!("*.{domain}"))
            });
            let chains = chains.collect();
            self.add_listener(reading_server_names(self.listener(name, host, port, "UNSPECIFIED")), chains);
        }
    }

    fn add_local_service(&mut self, service: &str) -> Option<()> {
        let input = Input::MeshInstances { service: service.to_owned(), datacenter: self.settings.datacenter.clone() };
        let instances = self.reader.instances(input).filter(|found| found.is_unknown || !found.rows.is_empty())?;
        let resolver = self.resolver(service)?;
        // Hashes need the request, which a mesh gateway cannot read.
        let balancer =
            resolver.load_balancer.as_ref().filter(|own| !matches!(own.policy.as_str(), "ring_hash" | "maglev"));
        for (name, subset) in self.server_names(service, &resolver) {
            let mut cluster = self.gateway_cluster(&name, Protocol::Tcp, &resolver);
            balance(&mut cluster, balancer);
            let endpoints = self.endpoints(instances, &subset);
            self.add_cluster(&cluster, endpoints);
        }
        Some(())
    }

    fn add_datacenter(&mut self, datacenter: &str) -> Option<()> {
        let gateways = self.reader.instances(Input::MeshGateways { datacenter: datacenter.to_owned() })?;
        let cluster = self.gateway_cluster(&self.domain_of(datacenter), Protocol::Tcp, &ServiceResolver::default());
        let endpoints = self.endpoints(gateways, &Subset::default());
        self.add_remote_cluster(cluster, endpoints);
        Some(())
    }

    /// The suffix of the server names of all services in a datacenter.
    fn domain_of(&self, datacenter: &str) -> String {
        format!("{datacenter}.internal.{}", self.trust_domain)
    }
}
