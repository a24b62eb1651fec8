//! Envoy's metrics: tags, statsd sinks, and listeners that publish single paths of the admin interface.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use go::Case as _;
use serde_json::{Value, json};

use super::{Bootstrap, Options, address, messages};
use crate::envoy::{HTTP_PROXY, extension, if_set, router, routes_for_any_host, server_tls, static_cluster};
use crate::proto::TYPE_PREFIX;

/// The names of clusters in statistics. `<tag:` and `>` enclose the value of a tag, and `_` stands for one label.
const CLUSTER_NAME: &str = r"^cluster\.(<full_target:<target:(?:<custom_hash:_>~)?(?:<service_subset:_>\.)?<service:_>\.<namespace:_>\.<datacenter:_>>\.<routing_type:_>\.<trust_domain:_>>\.consul\.)";
/// The same for the listeners of upstreams.
const UPSTREAM_NAME: &str = r"^(?:tcp|http)\.upstream\.(<service:_>\.<namespace:_>\.<partition:_>\.<datacenter:_>\.)";

/// The flags for the listener at `envoy_prometheus_bind_addr`.
pub struct Prometheus<'a> {
    pub scrape_path: &'a str,
    /// Another program serves the metrics on this port.
    pub backend_port: Option<u16>,
    /// The authorities in PEM, the certificate file and the key file.
    pub tls: Option<(String, &'a str, &'a str)>,
}

impl Bootstrap<'_> {
    pub(super) fn stats_config(&self, options: &Options) -> Result<Value, String> {
        if let Some(custom) = messages("envoy_stats_config_json", &options.envoy_stats_config_json)?.pop() {
            return Ok(custom);
        }
        let defaults = [
            ("local_cluster", self.service),
            ("consul.source.service", self.service),
            ("consul.source.namespace", "default"),
            ("consul.source.partition", "default"),
            ("consul.source.datacenter", self.datacenter),
        ];
        let given = options.envoy_stats_tags.iter().map(|tag| tag.split_once('=').unwrap_or((tag, "1")));
        let fixed: BTreeMap<_, _> =
            defaults.into_iter().chain(given).map(|(name, value)| (name.lower_case(), value)).collect();
        let mut tags: Vec<Value> =
            fixed.iter().map(|(name, value)| json!({"tag_name": name, "fixed_value": value})).collect();
        tags.extend(extracted_tags("consul.destination", CLUSTER_NAME));
        tags.extend(extracted_tags("consul.upstream", UPSTREAM_NAME));
        if !self.omits_deprecated_tags {
            tags.extend(extracted_tags("consul", CLUSTER_NAME));
        }
        Ok(json!({"stats_tags": tags, "use_all_default_tags": true}))
    }

    pub(super) fn stats_sinks(&self, options: &Options) -> Result<Vec<Value>, String> {
        let mut sinks = messages("envoy_extra_stats_sinks_json", &options.envoy_extra_stats_sinks_json)?;
        let urls = [
            ("statsd", "StatsdSink", &options.envoy_statsd_url),
            ("dog_statsd", "DogStatsdSink", &options.envoy_dogstatsd_url),
        ];
        for (name, message, url) in urls.into_iter().filter(|(.., url)| !url.is_empty()) {
            let target = self.sink_address(url);
            let target =
                target.ok_or_else(|| format!("Proxy.Config: {url:?} is neither udp://ip:port nor unix://path"))?;
            let config = json!({"@type": format!("{TYPE_PREFIX}envoy.config.metrics.v3.{message}"), "address": target});
            sinks.push(json!({"name": format!("envoy.stat_sinks.{name}"), "typed_config": config}));
        }
        Ok(sinks)
    }

    /// The whole URL may be the name of any variable. Inside a URL, only `HOST_IP` is expanded.
    fn sink_address(&self, url: &str) -> Option<Value> {
        let variable = |name: &str| self.environment.get(name).map_or("", String::as_str);
        let url = match url.strip_prefix('$') {
            Some(name) => variable(name).to_owned(),
            None => url.replace("${HOST_IP}", "$HOST_IP").replace("$HOST_IP", variable("HOST_IP")),
        };
        match url.split_once("://")? {
            ("udp", socket) => socket.parse().ok().map(address),
            ("unix", path) => Some(json!({"pipe": {"path": path}})),
            _ => None,
        }
    }

    /// Returns the listeners, and adds the clusters that they need.
    pub(super) fn admin_listeners(&self, options: &Options, clusters: &mut Vec<Value>) -> Result<Vec<Value>, String> {
        let mut backend = |port: Option<u16>| {
            let name = if port.is_some() { "prometheus_backend" } else { "self_admin" };
            if clusters.iter().all(|cluster| cluster["name"] != name) {
                let socket = SocketAddr::new(self.admin.ip(), port.unwrap_or(self.admin.port()));
                clusters.push(static_cluster(name, "5s", &address(socket)));
            }
            name
        };
        let mut listeners = Vec::new();
        if let Some(socket) = bind_address("envoy_prometheus_bind_addr", &options.envoy_prometheus_bind_addr)? {
            let action =
                json!({"cluster": backend(self.prometheus.backend_port), "prefix_rewrite": "/stats/prometheus"});
            let route = json!({"match": {"path": self.prometheus.scrape_path}, "route": action});
            listeners.push(self.admin_listener("envoy_prometheus_metrics", socket, route));
        }
        if let Some(socket) = bind_address("envoy_stats_bind_addr", &options.envoy_stats_bind_addr)? {
            let route = json!({"match": {"prefix": "/stats"}, "route": {"cluster": backend(None)}});
            listeners.push(self.admin_listener("envoy_metrics", socket, route));
        }
        if let Some(socket) = self.ready {
            let route = json!({"match": {"path": "/ready"}, "route": {"cluster": backend(None)}});
            listeners.push(self.admin_listener("envoy_ready", socket, route));
        }
        Ok(listeners)
    }

    fn admin_listener(&self, name: &str, socket: SocketAddr, route: Value) -> Value {
        let routes = routes_for_any_host("self_admin", vec![route]);
        let http =
            json!({"stat_prefix": name, "normalize_path": true, "route_config": routes, "http_filters": [router()]});
        let mut chain = json!({"filters": [extension(HTTP_PROXY, http)]});
        if let Some((authorities, certificate, key)) = &self.prometheus.tls {
            chain["transport_socket"] = server_tls(json!({"common_tls_context": {
                "tls_certificates": [{"certificate_chain": {"filename": certificate}, "private_key": {"filename": key}}],
                "validation_context": {"trusted_ca": {"inline_string": authorities}},
            }}));
        }
        json!({"name": format!("{name}_listener"), "address": address(socket), "filter_chains": [chain]})
    }
}

fn bind_address(key: &str, text: &str) -> Result<Option<SocketAddr>, String> {
    if_set(text).map(str::parse).transpose().map_err(|_| format!("Proxy.Config: {key} must be ip:port, not {text:?}"))
}

/// One regular expression for each tag of a template. Envoy removes the first group from the name, and takes the second
/// as the value.
fn extracted_tags(prefix: &str, template: &str) -> impl Iterator<Item = Value> {
    let tags = template.split('<').skip(1).filter_map(|rest| rest.split(':').next());
    tags.clone().map(move |wanted| {
        let open = |pattern: String, tag| pattern.replace(&format!("<{tag}:"), if tag == wanted { "(" } else { "(?:" });
        let pattern = tags.clone().fold(template.to_owned(), open).replace('>', ")").replace('_', "[^.]+");
        json!({"tag_name": format!("{prefix}.{wanted}"), "regex": pattern})
    })
}
