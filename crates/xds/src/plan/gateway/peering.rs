//! The traffic of peered services at a mesh gateway, in both directions.
//!
//! Invariants: a peer reaches only the services that are exported to it. The gateway decrypts HTTP, to apply routers and
//! splitters. It passes the client's SPIFFE ID to the sidecar in a header. It does not decrypt TCP, so the sidecar checks
//! the client's certificate itself.

use std::collections::BTreeMap;

use go::Case as _;
use serde_json::{Value, json};
use state::config_entry::service_defaults::UpstreamConfig;
use state::discovery_chain::Chain;

use super::mesh::{Passage, Passages};
use crate::envoy::with;
use crate::input::{Content, Input};
use crate::plan::Builder;
use crate::plan::listener::filter_chain;
use crate::plan::options::Protocol;
use crate::plan::peering::external_domain;
use crate::plan::tls::ROOTS;

impl Builder<'_, '_> {
    pub(super) fn add_peers(&mut self, passages: &mut Passages) {
        let mut exports: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (peer, service) in self.reader.pairs(Input::Exports) {
            exports.entry(service).or_default().push(peer);
        }
        for (service, peers) in exports {
            self.add_export(service, &peers, passages);
        }
        for (peer, service) in self.reader.pairs(Input::Imports) {
            self.add_import(service, peer, passages);
        }
    }

    fn add_export(&mut self, service: &str, peers: &[&str], passages: &mut Passages) -> Option<()> {
        let datacenter = &self.settings.datacenter;
        let input = Input::Chain {
            service: service.to_owned(),
            datacenter: datacenter.clone(),
            protocol: String::new(),
            gateway_mode: String::new(),
            connect_timeout_ms: 0,
        };
        let Content::Chain(chain) = self.reader.get(input)? else { return None };
        // This begins the names of its clusters, which differ from those for other datacenters.
        let chain = Chain { customization_hash: "exported".to_owned(), ..Chain::clone(chain) };
        let protocol = Protocol::named(&chain.protocol);
        if protocol.is_http() && !self.add_leaf_from(self.registration.identity(), Input::GatewayLeaf) {
            self.warn(format!("peers cannot reach {service:?}: for HTTP, the gateway's token needs mesh:write"));
            return None;
        }
        let (limits, rest) = (self.gateway_limits.cloned(), UpstreamConfig::default());
        self.add_chain_clusters(&chain, &UpstreamConfig { protocol: chain.protocol.clone(), limits, ..rest })?;
        let stat_prefix = format!("mesh_gateway_local_peered.{service}.default.default.{datacenter}");
        let mut filter = self.counted_chain_filter(&stat_prefix, service, &chain)?;
        if protocol.is_http() {
            self.normalize_requests(&mut filter["typed_config"]);
            filter["typed_config"]["forward_client_cert_details"] = "SANITIZE_SET".into();
            filter["typed_config"]["set_current_client_cert_details"] = json!({"uri": true});
        }
        for peer in peers {
            let chain = filter_chain(vec![filter.clone()]);
            let chain = if protocol.is_http() { self.decrypting(chain, peer, protocol) } else { Some(chain) };
            if let Some(chain) = chain {
                passages.add(&self.server_name_for(service, peer), Passage::Chain(chain));
            }
        }
        Some(())
    }

    /// Accepts only the certificates of this peer. `None` until it has sent its roots.
    fn decrypting(&mut self, chain: Value, peer: &str, protocol: Protocol) -> Option<Value> {
        let bundle = self.reader.trust_bundles(Input::TrustBundle { peer: peer.to_owned() })?.first()?;
        let roots = format!("{ROOTS}:from:{peer}");
        self.add_trust_domains(&roots, &[(bundle.trust_domain.as_str(), bundle.roots().collect())].into());
        Some(with(chain, "transport_socket", self.inbound_tls(self.registration.identity(), protocol, &roots)))
    }

    /// For the proxies of this datacenter that use the gateway mode `local`.
    fn add_import(&mut self, service: &str, peer: &str, passages: &mut Passages) -> Option<()> {
        let imported = self.imported(service, peer)??;
        let domain = external_domain(&imported.bundle.trust_domain);
        passages.add_below(&domain, Passage::ByName("mesh_gateway_remote_peered"));
        self.add_remote_cluster(self.tcp_cluster(&imported.server_name()?.lower_case()), imported.endpoints);
        Some(())
    }
}
