//! The settings in the free-form `Config` of a proxy.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use state::catalog::ServiceAddress;

/// Keys match in snake case too.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Options {
    pub protocol: String,
    pub bind_address: String,
    pub bind_port: i64,
    pub local_connect_timeout_ms: i64,
    pub local_request_timeout_ms: Option<i64>,
    pub local_idle_timeout_ms: Option<i64>,
    pub max_inbound_connections: u32,
    pub max_request_headers_kb: Option<u32>,
    pub balance_inbound_connections: String,
    pub xds_fetch_timeout_ms: Option<u32>,
    pub envoy_public_listener_json: String,
    pub envoy_listener_tracing_json: String,
    pub envoy_local_cluster_json: String,
    // The rest is for gateways.
    pub connect_timeout_ms: i64,
    pub envoy_dns_discovery_type: String,
    pub envoy_gateway_no_default_bind: bool,
    pub envoy_gateway_bind_tagged_addresses: bool,
    pub envoy_gateway_bind_addresses: BTreeMap<String, ServiceAddress>,
    pub envoy_gateway_remote_tcp_enable_keepalive: bool,
    pub envoy_gateway_remote_tcp_keepalive_time: u32,
    pub envoy_gateway_remote_tcp_keepalive_interval: u32,
    pub envoy_gateway_remote_tcp_keepalive_probes: u32,
}

/// Decodes a `Config`. A key with a value of the wrong type is left out, with a warning.
pub(super) fn decode<T: DeserializeOwned + Default>(
    config: Option<&Map<String, Value>>,
    warnings: &mut BTreeSet<String>,
) -> T {
    let mut valid = Map::new();
    for (key, value) in config.into_iter().flatten() {
        // Compat: the older names of the gateway settings.
        let key = key.replace("envoy_mesh_gateway_", "envoy_gateway_");
        match wire::weak::decode::<T>(&json!({&key: value})) {
            Ok(_) => drop(valid.insert(key, value.clone())),
            Err(_) => drop(warnings.insert(format!("{key} is ignored: its value has the wrong type"))),
        }
    }
    wire::weak::decode(&valid.into()).map(|(options, _)| options).unwrap_or_default()
}

/// The protocol that a service speaks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Tcp,
    Http,
    Http2,
    Grpc,
}

impl Protocol {
    pub(super) fn named(name: &str) -> Self {
        match name.to_ascii_lowercase().as_str() {
            "http" => Protocol::Http,
            "http2" => Protocol::Http2,
            "grpc" => Protocol::Grpc,
            _ => Protocol::Tcp,
        }
    }

    pub(super) fn is_http(self) -> bool {
        self != Protocol::Tcp
    }

    pub(super) fn is_http2(self) -> bool {
        matches!(self, Protocol::Http2 | Protocol::Grpc)
    }

    pub(super) fn alpn(self) -> &'static [&'static str] {
        match self {
            Protocol::Tcp => &[],
            Protocol::Http => &["http/1.1"],
            Protocol::Http2 | Protocol::Grpc => &["h2", "http/1.1"],
        }
    }
}
