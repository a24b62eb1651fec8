//! The messages of `DataplaneService`. Consul Dataplane writes Envoy's bootstrap file from them.

use prost::Message;
use prost_reflect::prost_types::value::Kind;
use prost_reflect::prost_types::{ListValue, Struct, Value};
use state::catalog::{CONNECT_PROXY, Node, NodeService};

use crate::access_log::access_log;

/// Watching the servers, certificates over xDS, and bootstrap parameters. The fourth feature is FIPS mode.
const FEATURES: [(i32, bool); 4] = [(1, true), (2, true), (3, true), (4, false)];
/// The number of a kind is its position plus one.
const KINDS: [&str; 6] = ["", CONNECT_PROXY, "mesh-gateway", "terminating-gateway", "ingress-gateway", "api-gateway"];

#[derive(Clone, PartialEq, Message)]
pub struct Features {
    #[prost(message, repeated, tag = "1")]
    features: Vec<Feature>,
}

#[derive(Clone, PartialEq, Message)]
struct Feature {
    #[prost(int32, tag = "1")]
    number: i32,
    #[prost(bool, tag = "2")]
    is_supported: bool,
}

impl Features {
    #[must_use]
    pub fn supported() -> Self {
        Features { features: FEATURES.map(|(number, is_supported)| Feature { number, is_supported }).into() }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct BootstrapRequest {
    #[prost(string, tag = "1")]
    pub node_id: String,
    #[prost(string, tag = "2")]
    pub node_name: String,
    #[prost(string, tag = "3")]
    pub service_id: String,
    #[prost(string, tag = "4")]
    pub partition: String,
    #[prost(string, tag = "5")]
    pub namespace: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct BootstrapParams {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// For a sidecar, the service that it belongs to.
    #[prost(string, tag = "2")]
    pub service: String,
    #[prost(string, tag = "3")]
    pub namespace: String,
    #[prost(string, tag = "4")]
    pub partition: String,
    #[prost(string, tag = "5")]
    pub datacenter: String,
    #[prost(message, optional, tag = "6")]
    pub config: Option<Struct>,
    #[prost(string, tag = "7")]
    pub node_id: String,
    #[prost(string, tag = "8")]
    pub node_name: String,
    /// As JSON, for Envoy's admin interface.
    #[prost(string, repeated, tag = "9")]
    pub access_logs: Vec<String>,
}

impl BootstrapParams {
    /// `service` must have its central defaults. An access log that Envoy would reject is left out.
    #[must_use]
    pub fn new(datacenter: &str, node: &Node, service: &NodeService) -> Self {
        let sidecar_of = (service.kind == CONNECT_PROXY).then_some(&service.proxy.destination_service_name);
        BootstrapParams {
            kind: (1..).zip(KINDS).find(|(_, kind)| *kind == service.kind).map_or(0, |(number, _)| number),
            service: sidecar_of.unwrap_or(&service.service).clone(),
            namespace: "default".to_owned(),
            partition: "default".to_owned(),
            datacenter: datacenter.to_owned(),
            config: Some(service.proxy.config.as_ref().map(fields).unwrap_or_default()),
            node_id: node.id.clone(),
            node_name: node.node.clone(),
            access_logs: access_log(&service.proxy.access_logs)
                .ok()
                .flatten()
                .iter()
                .map(ToString::to_string)
                .collect(),
        }
    }
}

fn fields(map: &serde_json::Map<String, serde_json::Value>) -> Struct {
    Struct { fields: map.iter().map(|(name, field)| (name.clone(), value(field))).collect() }
}

/// The decoders of registrations have limited the depth.
fn value(json: &serde_json::Value) -> Value {
    let kind = match json {
        serde_json::Value::Null => Kind::NullValue(0),
        serde_json::Value::Bool(is_set) => Kind::BoolValue(*is_set),
        serde_json::Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap_or_default()),
        serde_json::Value::String(text) => Kind::StringValue(text.clone()),
        serde_json::Value::Array(items) => Kind::ListValue(ListValue { values: items.iter().map(value).collect() }),
        serde_json::Value::Object(map) => Kind::StructValue(fields(map)),
    };
    Value { kind: Some(kind) }
}
