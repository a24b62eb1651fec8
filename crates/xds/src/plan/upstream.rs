//! Traffic from the application to its upstreams: one local listener for each.

use go::Case as _;
use serde_json::{Value, json};
use state::catalog::Upstream;
use state::config_entry::service_defaults::UpstreamConfig;
use state::discovery_chain::Chain;

use super::cluster::cluster_name;
use super::extension::Side;
use super::listener::{LOOPBACK, OUTBOUND, balanced, chains_of, filter_chain};
use super::options::{self, Protocol};
use super::{Builder, route};
use crate::Kind;
use crate::envoy::{if_set, routes_for_any_host};
use crate::input::{Content, Input};

/// The `DestinationType` of a prepared query.
pub(super) const QUERY: &str = "prepared_query";

impl<'r> Builder<'_, 'r> {
    pub(super) fn add_upstreams(&mut self) {
        for upstream in self.proxy.upstreams.iter().filter(|upstream| !upstream.centrally_configured) {
            self.add_upstream(upstream);
        }
    }

    fn add_upstream(&mut self, upstream: &Upstream) -> Option<()> {
        let mut config: UpstreamConfig = options::decode(upstream.config.as_ref(), self.warnings);
        let name = upstream_name(upstream);
        let filter = if upstream.destination_type == QUERY {
            self.query_filter(&name, upstream, &config)?
        } else if !upstream.destination_peer.is_empty() {
            self.peer_filter(&name, upstream, &mut config)?
        } else {
            let chain = self.add_chain(upstream, &mut config)?;
            self.chain_filter(&name, chain)?
        };
        if config.envoy_listener_json.is_empty() {
            let listener = balanced(self.upstream_listener(&name, upstream)?, &config.balance_outbound_connections);
            for resource in [listener["name"].as_str()?, &name] {
                self.upstream_of.insert(resource.to_owned(), upstream.destination_name.clone());
            }
            let chain = self.outbound_chain(filter);
            self.add_listener(listener, vec![chain]);
        } else {
            let mut listener =
                self.parse_override("envoy_listener_json", Kind::Listener.message(), &config.envoy_listener_json)?;
            chains_of(&mut listener).for_each(|chain| self.extend(Side::Outbound, chain));
            self.resources.add(Kind::Listener, &listener);
        }
        Some(())
    }

    /// A filter chain with the outbound extensions, which ends with this filter.
    pub(super) fn outbound_chain(&mut self, filter: Value) -> Value {
        let mut chain = filter_chain(vec![filter]);
        self.extend(Side::Outbound, &mut chain);
        chain
    }

    /// The settings for a service that need not be among the upstreams.
    pub(super) fn implicit_upstream(&mut self, service: &str) -> (Upstream, UpstreamConfig) {
        self.implicit_upstream_in("", service)
    }

    /// The same for a service of a peer.
    pub(super) fn implicit_upstream_in(&mut self, peer: &str, service: &str) -> (Upstream, UpstreamConfig) {
        let configured = |peer: &str, name: &str| {
            let mut local =
                self.proxy.upstreams.iter().filter(|own| own.datacenter.is_empty() && own.destination_peer == peer);
            local.find(|own| own.destination_name == name && own.destination_type != QUERY).cloned()
        };
        let settings = configured(peer, service).or_else(|| configured("", "*")).unwrap_or_default();
        let mut config: UpstreamConfig = options::decode(settings.config.as_ref(), self.warnings);
        if !peer.is_empty() && (settings.destination_peer != peer || settings.centrally_configured) {
            // The peer says which protocol its service uses.
            config.protocol.clear();
        }
        (Upstream { destination_name: service.to_owned(), destination_peer: peer.to_owned(), ..settings }, config)
    }

    /// Adds the clusters of such a service.
    pub(super) fn add_implicit_upstream(&mut self, service: &str) -> Option<&'r Chain> {
        let (upstream, mut config) = self.implicit_upstream(service);
        self.add_chain(&upstream, &mut config)
    }

    fn upstream_listener(&mut self, name: &str, upstream: &Upstream) -> Option<Value> {
        let host = if_set(upstream.local_bind_address.as_str()).unwrap_or(LOOPBACK);
        let mut listener = self.listener(name, host, upstream.local_bind_port, OUTBOUND);
        if let Some(path) = if_set(upstream.local_bind_socket_path.as_str()) {
            let written = if_set(upstream.local_bind_socket_mode.as_str()).unwrap_or("0");
            let Some(mode) = go::parse_int(written).ok().filter(|mode| (0..=0o777).contains(mode)) else {
                self.warn(format!("upstream {name:?} is left out: {written:?} is not a socket mode such as \"0660\""));
                return None;
            };
            listener["name"] = format!("{name}:{path}").into();
            listener["address"] = json!({"pipe": {"path": path, "mode": mode}});
        }
        Some(listener)
    }

    /// Looks the discovery chain of an upstream up and adds its clusters. Adjusts `config` to the chain.
    pub(super) fn add_chain(&mut self, upstream: &Upstream, config: &mut UpstreamConfig) -> Option<&'r Chain> {
        let input = Input::Chain {
            service: upstream.destination_name.clone(),
            datacenter: self.datacenter_of(upstream),
            protocol: config.protocol.lower_case(),
            gateway_mode: upstream.mesh_gateway.mode.clone(),
            connect_timeout_ms: config.connect_timeout_ms.max(0),
        };
        let Content::Chain(chain) = self.reader.get(input)? else { return None };
        config.protocol.clone_from(&chain.protocol);
        for text in [&mut config.envoy_listener_json, &mut config.envoy_cluster_json] {
            if !chain.default && !std::mem::take(text).is_empty() {
                let service = &chain.service_name;
                self.warn(format!(
                    "overrides of upstream {service:?} are ignored: it has a router, splitter or resolver"
                ));
            }
        }
        self.add_chain_clusters(chain, config)?;
        Some(chain)
    }

    /// The network filter that sends traffic through a chain.
    pub(super) fn chain_filter(&mut self, name: &str, chain: &Chain) -> Option<Value> {
        let stat_prefix = format!("upstream.{}.default.default.{}", chain.service_name, chain.datacenter);
        self.counted_chain_filter(&stat_prefix, name, chain)
    }

    pub(super) fn counted_chain_filter(&mut self, stat_prefix: &str, name: &str, chain: &Chain) -> Option<Value> {
        Some(match Protocol::named(&chain.protocol) {
            Protocol::Tcp => self.tcp_proxy(stat_prefix, &cluster_name(chain, chain.start()?)?),
            protocol => {
                let routes = self.routes(chain)?;
                self.outbound_http(stat_prefix, protocol, name, routes)
            }
        })
    }

    fn query_filter(&mut self, name: &str, upstream: &Upstream, config: &UpstreamConfig) -> Option<Value> {
        let cluster = self.add_query_cluster(&upstream.destination_name, &self.datacenter_of(upstream), config)?;
        Some(self.cluster_filter(&format!("upstream.{name}"), name, &cluster, config))
    }

    /// The network filter that sends all traffic to one cluster.
    pub(super) fn cluster_filter(
        &mut self,
        stat_prefix: &str,
        name: &str,
        cluster: &str,
        config: &UpstreamConfig,
    ) -> Value {
        match Protocol::named(&config.protocol) {
            Protocol::Tcp => self.tcp_proxy(stat_prefix, cluster),
            protocol => {
                let routes = vec![route::for_all_requests(json!({"cluster": cluster}))];
                self.outbound_http(stat_prefix, protocol, name, routes)
            }
        }
    }

    fn outbound_http(&mut self, stat_prefix: &str, protocol: Protocol, name: &str, routes: Vec<Value>) -> Value {
        self.http_proxy(stat_prefix, protocol, routes_for_any_host(name, routes), Vec::new())
    }

    fn datacenter_of(&self, upstream: &Upstream) -> String {
        if_set(upstream.datacenter.as_str()).unwrap_or(&self.settings.datacenter).to_owned()
    }
}

pub(super) fn upstream_name(upstream: &Upstream) -> String {
    if !upstream.destination_peer.is_empty() {
        return format!("{}?peer={}", upstream.destination_name, upstream.destination_peer);
    }
    let kind = if upstream.destination_type == QUERY { "prepared_query:" } else { "" };
    let separator = if upstream.datacenter.is_empty() { "" } else { "?dc=" };
    format!("{kind}{}{separator}{}", upstream.destination_name, upstream.datacenter)
}
