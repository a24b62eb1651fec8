//! Mesh gateways forward connections between datacenters and peers by their server name.
//!
//! Invariants: only the names of servers, and those in a known trust domain, are forwarded. So a client cannot reach
//! Envoy's static clusters.

use std::collections::{BTreeMap, BTreeSet};

use go::Case as _;
use serde_json::{Value, json};
use state::catalog::CheckServiceNode;
use state::config_entry::service_resolver::Subset;
use state::config_entry::{Body, ServiceResolver, envoy_rules};

use super::{for_server_name, reading_server_names};
use crate::envoy::extension;
use crate::input::{Content, Input};
use crate::plan::Builder;
use crate::plan::cluster::balance;
use crate::plan::listener::filter_chain;
use crate::plan::options::Protocol;
use crate::plan::reader::Instances;

/// What a gateway does with the connections for a server name.
#[derive(Clone)]
pub(super) enum Passage {
    /// Forwards them to the cluster of that name. The text begins the prefix of the statistics.
    ByName(&'static str),
    /// The listener's name goes between the two parts of the prefix.
    To {
        cluster: String,
        stat_prefix: (&'static str, String),
    },
    Chain(Value),
}

/// By the server name in lower case. Envoy rejects a listener that has one twice, or with a wildcard inside.
#[derive(Default)]
pub(super) struct Passages(BTreeMap<String, Passage>);

impl Passages {
    /// Returns whether the name is new and usable.
    pub(super) fn add(&mut self, name: &str, passage: Passage) -> bool {
        let (name, count) = (name.lower_case(), self.0.len());
        if !name.contains('*') && envoy_rules::server_name(&name).is_ok() {
            self.0.entry(name).or_insert(passage);
        }
        self.0.len() > count
    }

    /// For all names that end with this suffix, which begins with a dot.
    pub(super) fn add_below(&mut self, suffix: &str, passage: Passage) {
        self.0.entry(format!("*{}", suffix.lower_case())).or_insert(passage);
    }
}

impl<'r> Builder<'_, 'r> {
    pub(super) fn add_mesh_gateway(&mut self) {
        if let Some(Some(Body::ServiceDefaults(own))) =
            self.reader.entry("service-defaults", self.registration.identity())
        {
            self.gateway_limits = own.upstream_config.as_ref().and_then(|all| all.defaults.as_ref()?.limits.as_ref());
        }
        for service in self.reader.names(Input::Services).unwrap_or_default() {
            self.add_local_service(service);
        }
        let (misses, own, mut passages) = (self.reader.misses, &self.settings.datacenter, Passages::default());
        passages.add_below(&format!(".{}", self.domain_of(own)), Passage::ByName("mesh_gateway_local"));
        let reported = self.reported_gateways();
        let known = self.reader.names(Input::Datacenters).unwrap_or_default().iter();
        let others = known.chain(reported.into_iter().flat_map(BTreeMap::keys)).filter(|name| *name != own);
        for datacenter in others.collect::<BTreeSet<_>>() {
            self.add_datacenter(datacenter, reported.and_then(|reported| reported.get(datacenter)), &mut passages);
        }
        self.add_own_servers(&mut passages);
        self.add_peers(&mut passages);
        if self.reader.misses > misses {
            return;
        }
        for ((host, port), name) in self.bind_addresses() {
            let chains =
                passages.0.iter().map(|(server, passage)| for_server_name(self.chain_of(passage, name), server));
            let chains = chains.collect();
            self.add_listener(reading_server_names(self.listener(name, host, port, "UNSPECIFIED")), chains);
        }
    }

    fn chain_of(&self, passage: &Passage, listener: &str) -> Value {
        match passage {
            Passage::ByName(stat_prefix) => {
                let by_name = extension("filters.network.sni_cluster.v3.SniCluster", json!({}));
                filter_chain(vec![by_name, self.tcp_proxy(&format!("{stat_prefix}.{listener}"), "")])
            }
            Passage::To { cluster, stat_prefix: (kind, target) } => {
                filter_chain(vec![self.tcp_proxy(&format!("{kind}.{listener}.{target}"), cluster)])
            }
            Passage::Chain(chain) => chain.clone(),
        }
    }

    /// A gateway that carries the traffic of servers cannot ask other datacenters before it knows their gateways.
    fn reported_gateways(&mut self) -> Option<&'r BTreeMap<String, Vec<CheckServiceNode>>> {
        self.exposes_servers().then_some(())?;
        if let Content::ByDatacenter(gateways) = self.reader.get(Input::FederatedGateways)? {
            Some(gateways)
        } else {
            None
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

    fn add_datacenter(
        &mut self,
        datacenter: &str,
        reported: Option<&'r Vec<CheckServiceNode>>,
        passages: &mut Passages,
    ) -> Option<()> {
        let gateways = match reported {
            Some(rows) => Instances { rows, is_unknown: false, is_stale: false },
            None => self.reader.instances(Input::MeshGateways { datacenter: datacenter.to_owned() })?,
        };
        let (cluster, endpoints) = (self.domain_of(datacenter), self.endpoints(gateways, &Subset::default()));
        self.add_remote_cluster(self.tcp_cluster(&cluster), endpoints);
        let stat_prefix = ("mesh_gateway_remote", datacenter.to_owned());
        passages.add_below(&format!(".{cluster}"), Passage::To { cluster, stat_prefix });
        self.add_servers_of(datacenter, gateways, passages);
        Some(())
    }

    pub(super) fn tcp_cluster(&self, name: &str) -> Value {
        self.gateway_cluster(name, Protocol::Tcp, &ServiceResolver::default())
    }

    /// The suffix of the server names of all services in a datacenter.
    fn domain_of(&self, datacenter: &str) -> String {
        format!("{datacenter}.internal.{}", self.trust_domain)
    }
}
