//! The services of peers as upstreams, and the peers that a service accepts.
//!
//! Invariants: a peer's roots vouch only for that peer. What it says about its services cannot name a cluster or a
//! server outside its trust domain.

use std::collections::BTreeMap;

use ca::SpiffeId;
use serde_json::Value;
use state::catalog::{CheckServiceNode, PeerMeta, Upstream};
use state::config_entry::envoy_rules;
use state::config_entry::service_defaults::UpstreamConfig;
use state::config_entry::service_resolver::Subset;
use state::peering::TrustBundle;

use super::Builder;
use super::cluster::connect_timeout;
use super::endpoints::Endpoints;
use super::tls::ROOTS;
use crate::envoy::with;
use crate::input::Input;

/// A service of a peer.
pub(super) struct Imported<'r> {
    pub bundle: &'r TrustBundle,
    /// `None` if the peer reports no usable instance.
    meta: Option<&'r PeerMeta>,
    /// The peer's mesh gateways.
    pub endpoints: Endpoints<'r>,
}

impl<'r> Imported<'r> {
    /// The name by which the peer's gateways know the service.
    pub(super) fn server_name(&self) -> Option<&'r str> {
        Some(self.meta?.sni.first()?)
    }
}

/// The suffix of the server names of a cluster's exported services.
pub(super) fn external_domain(trust_domain: &str) -> String {
    format!(".external.{trust_domain}")
}

fn meta_of<'r>(row: &'r CheckServiceNode, bundle: &TrustBundle) -> Option<&'r PeerMeta> {
    let meta = row.service.connect.peer_meta.as_deref()?;
    let name = meta.sni.first()?;
    let is_own = name.ends_with(&external_domain(&bundle.trust_domain)) && envoy_rules::server_name(name).is_ok();
    (is_own && !meta.spiffe_ids.is_empty()).then_some(meta)
}

impl<'r> Builder<'_, 'r> {
    /// `Some(None)` if there is no such peer.
    pub(super) fn imported(&mut self, service: &str, peer: &str) -> Option<Option<Imported<'r>>> {
        let instances =
            self.reader.instances(Input::PeerInstances { service: service.to_owned(), peer: peer.to_owned() });
        let (bundles, instances) =
            (self.reader.trust_bundles(Input::TrustBundle { peer: peer.to_owned() })?, instances?);
        let Some(bundle) = bundles.first() else {
            self.warn(format!("{service:?} of peer {peer:?} cannot be reached: the peer's roots are not known"));
            return Some(None);
        };
        let meta = instances.rows.iter().find_map(|row| meta_of(row, bundle));
        let mut endpoints = self.endpoints(instances, &Subset::default());
        endpoints.list.retain(|_| meta.is_some());
        Some(Some(Imported { bundle, meta, endpoints }))
    }

    /// Adds a cluster for a peer's service. In the mode `local`, it leads to this datacenter's gateways.
    pub(super) fn add_peer_cluster(&mut self, cluster: Value, imported: Imported<'r>, mode: &str) -> Option<()> {
        let bundle = imported.bundle;
        let roots = format!("{ROOTS}:peer:{}", bundle.peer_name);
        self.add_roots(&roots, &bundle.roots().collect::<String>());
        // Envoy may get new endpoints before the updated cluster. Until then, it expects an ID that no service has.
        let nobody = || vec![SpiffeId::service(&bundle.trust_domain, "unknown", "unknown").to_string()];
        let identities = imported.meta.map_or_else(nobody, |meta| meta.spiffe_ids.clone());
        let tls = self.connecting_to(imported.server_name().unwrap_or_default(), identities.into_iter(), &roots);
        let endpoints = match mode {
            "local" => self.through_gateways(&self.settings.datacenter, &imported.endpoints)?,
            _ => imported.endpoints,
        };
        self.add_remote_cluster(with(cluster, "transport_socket", tls), endpoints);
        Some(())
    }

    /// Adds the cluster of an upstream in a peer, and returns the network filter that leads to it.
    pub(super) fn peer_filter(
        &mut self,
        name: &str,
        upstream: &Upstream,
        config: &mut UpstreamConfig,
    ) -> Option<Value> {
        let (service, peer) = (&upstream.destination_name, &upstream.destination_peer);
        let imported = self.imported(service, peer)??;
        if let Some(meta) = imported.meta.filter(|_| config.protocol.is_empty()) {
            config.protocol.clone_from(&meta.protocol);
        }
        let cluster_name = format!("{service}.default.{peer}{}", external_domain(&imported.bundle.trust_domain));
        let cluster = self.upstream_cluster(&cluster_name, &connect_timeout(config.connect_timeout_ms), config)?;
        self.add_peer_cluster(cluster, imported, &upstream.mesh_gateway.mode)?;
        Some(self.cluster_filter(&format!("upstream_peered.{service}.default.{peer}"), name, &cluster_name, config))
    }

    /// The peers that may connect to a service. Those of this trust domain count as local.
    pub(super) fn peers_of(&mut self, service: &str) -> Option<Vec<&'r TrustBundle>> {
        let bundles = self.reader.trust_bundles(Input::TrustBundles { service: service.to_owned() })?;
        Some(bundles.iter().filter(|bundle| bundle.trust_domain != self.trust_domain).collect())
    }

    /// The name of the secret with the roots of this cluster and of these peers.
    pub(super) fn add_roots_for(&mut self, service: &str, peers: &[&TrustBundle]) -> String {
        if peers.is_empty() {
            return ROOTS.to_owned();
        }
        let mut roots = BTreeMap::from([(self.trust_domain, self.roots.to_owned())]);
        roots.extend(peers.iter().map(|peer| (peer.trust_domain.as_str(), peer.roots().collect())));
        let name = format!("{ROOTS}:clients:{service}");
        self.add_trust_domains(&name, &roots);
        name
    }

    /// The name by which a peer asks for a service of this cluster.
    pub(super) fn server_name_for(&self, service: &str, peer: &str) -> String {
        format!("{service}.default.default.{peer}{}", external_domain(self.trust_domain))
    }
}
