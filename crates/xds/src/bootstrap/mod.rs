//! The file that Envoy starts with: its identity, how it reaches the agent, and where its metrics go.
//!
//! Invariants: the result is built as JSON values, so no name or token can change its structure.

mod metrics;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use acl::Secret;
use serde::Deserialize;
use serde_json::{Value, json};
use state::catalog::Proxy;
use state::config_entry::envoy_rules;

pub use self::metrics::Prometheus;
use crate::access_log::{self, access_log};
use crate::envoy::{client_tls, extension, if_set, socket_address, static_cluster, use_http2};

const AGENT_CLUSTER: &str = "local_agent";

/// Where the agent serves gRPC.
pub enum AgentAddress {
    Tcp(SocketAddr),
    Unix(String),
}

/// Everything that the file is made from.
pub struct Bootstrap<'a> {
    pub proxy_id: &'a str,
    /// The node of the catalog, for a proxy that is not registered with an agent.
    pub node_name: Option<&'a str>,
    /// The service that the proxy acts for.
    pub service: &'a str,
    pub datacenter: &'a str,
    pub proxy: &'a Proxy,
    pub token: Secret,
    pub agent: AgentAddress,
    /// The authorities of the agent's certificate, in PEM. `None` for plain text.
    pub agent_ca: Option<String>,
    pub admin: SocketAddr,
    pub admin_access_log_path: &'a str,
    /// Where `/ready` is served.
    pub ready: Option<SocketAddr>,
    pub prometheus: Prometheus<'a>,
    pub omits_deprecated_tags: bool,
    /// For variables in the addresses of statsd.
    pub environment: &'a BTreeMap<String, String>,
}

/// The keys of a proxy's `Config` that affect the file.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Options {
    envoy_bootstrap_json_tpl: String,
    envoy_dogstatsd_url: String,
    envoy_extra_static_clusters_json: String,
    envoy_extra_static_listeners_json: String,
    envoy_extra_stats_sinks_json: String,
    envoy_prometheus_bind_addr: String,
    envoy_stats_bind_addr: String,
    envoy_stats_config_json: String,
    envoy_stats_flush_interval: String,
    envoy_stats_tags: Vec<String>,
    envoy_statsd_url: String,
    envoy_telemetry_collector_bind_socket_dir: String,
    envoy_tracing_json: String,
}

impl Bootstrap<'_> {
    /// The content of the file. It contains the token.
    pub fn to_json(&self) -> Result<Value, String> {
        let options = self.options()?;
        let mut clusters = vec![self.agent_cluster()];
        clusters.extend(messages("envoy_extra_static_clusters_json", &options.envoy_extra_static_clusters_json)?);
        let mut listeners = messages("envoy_extra_static_listeners_json", &options.envoy_extra_static_listeners_json)?;
        listeners.extend(self.admin_listeners(&options, &mut clusters)?);
        // With a format that it rejects, Envoy would not start. The agent warns of it.
        let is_usable = envoy_rules::access_logs(&self.proxy.access_logs).is_ok();
        let log = if is_usable { access_log(&self.proxy.access_logs)? } else { None };
        let log = log.unwrap_or_else(|| extension(access_log::FILE, json!({"path": self.admin_access_log_path})));
        let mut file = json!({
            "admin": {"address": address(self.admin), "access_log": [log]},
            "node": {"id": self.proxy_id, "cluster": self.service, "metadata": {"namespace": "default", "partition": "default"}},
            // The patterns for SPIFFE IDs exceed Envoy's default limit.
            "layered_runtime": {"layers": [{"name": "base", "static_layer": {"re2.max_program_size.error_level": 1 << 20}}]},
            "static_resources": {"clusters": clusters, "listeners": listeners},
            "dynamic_resources": self.dynamic_resources(),
            "stats_config": self.stats_config(&options)?,
        });
        if let Some(name) = self.node_name {
            file["node"]["metadata"]["node_name"] = name.into();
        }
        for (field, value) in [
            ("stats_sinks", if_set(self.stats_sinks(&options)?).map(Value::from)),
            ("stats_flush_interval", if_set(options.envoy_stats_flush_interval).map(Value::from)),
            ("tracing", messages("envoy_tracing_json", &options.envoy_tracing_json)?.pop()),
        ] {
            if let Some(value) = value {
                file[field] = value;
            }
        }
        Ok(file)
    }

    fn options(&self) -> Result<Options, String> {
        let decoded = wire::weak::decode(&self.proxy.config.clone().unwrap_or_default().into());
        let (options, _): (Options, _) = decoded.map_err(|error| format!("failed parsing Proxy.Config: {error}"))?;
        for (key, value) in [
            ("envoy_bootstrap_json_tpl", &options.envoy_bootstrap_json_tpl),
            ("envoy_telemetry_collector_bind_socket_dir", &options.envoy_telemetry_collector_bind_socket_dir),
        ] {
            if !value.is_empty() {
                return Err(format!("Proxy.Config: {key} is not supported yet"));
            }
        }
        Ok(options)
    }

    fn agent_cluster(&self) -> Value {
        let address = match &self.agent {
            AgentAddress::Tcp(socket) => address(*socket),
            AgentAddress::Unix(path) => json!({"pipe": {"path": path}}),
        };
        let mut cluster = static_cluster(AGENT_CLUSTER, "1s", &address);
        use_http2(&mut cluster);
        if let Some(pem) = &self.agent_ca {
            cluster["transport_socket"] = client_tls(json!({"common_tls_context": {
                "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
                "validation_context": {"trusted_ca": {"inline_string": pem}},
            }}));
        }
        cluster
    }

    fn dynamic_resources(&self) -> Value {
        // Envoy is not ready before the agent has answered, however long that takes.
        let source = json!({"ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3"});
        // By default, Envoy would take up to 30 s to notice that its agent is back.
        let retry = json!({"retry_back_off": {"base_interval": "0.5s", "max_interval": "5s"}});
        json!({"lds_config": source, "cds_config": source, "ads_config": {
            "api_type": "DELTA_GRPC",
            "transport_api_version": "V3",
            // The description of the node lists all extensions, and would be part of every acknowledgement.
            "set_node_on_first_message_only": true,
            // Compat: one object instead of a list, where scripts look for the token.
            "grpc_services": {
                "initial_metadata": [{"key": "x-consul-token", "value": self.token.expose()}],
                "envoy_grpc": {"cluster_name": AGENT_CLUSTER, "retry_policy": retry},
            },
        }})
    }
}

fn address(socket: SocketAddr) -> Value {
    socket_address(&socket.ip().to_string(), socket.port().into())
}

/// Parses a setting that holds JSON objects, separated by commas.
fn messages(key: &str, text: &str) -> Result<Vec<Value>, String> {
    serde_json::from_str(&format!("[{text}]")).map_err(|error| format!("Proxy.Config: {key} is invalid: {error}"))
}
