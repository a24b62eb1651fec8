//! The protobuf messages of subscriptions: the parts of Consul's `subscribe`, `service` and `common` packages
//! that describe the catalog.
//!
//! Invariants: an instance is encoded once for all subscribers. An embedded message has the same bytes as a `bytes`
//! field, so encoded instances are embedded as such.
//!
//! Not here: namespaces and partitions, which are not supported. Clients assume the defaults.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{Message, Oneof};
use state::Index;
use state::catalog;
use state::health;
use wire::duration::GoDuration;

/// The supported values of `subscribe.Topic`.
pub(super) const SERVICE_HEALTH: i32 = 1;
pub(super) const SERVICE_HEALTH_CONNECT: i32 = 2;
/// `subscribe.CatalogOp`.
pub(super) const REGISTER: i32 = 0;
pub(super) const DEREGISTER: i32 = 1;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SubscribeRequest {
    #[prost(int32, tag = "1")]
    pub topic: i32,
    /// The subject, as sent by agents before 1.14.
    #[prost(string, tag = "2")]
    pub key: String,
    #[prost(string, tag = "3")]
    pub token: String,
    /// The last index that the subscriber has seen; zero for none.
    #[prost(uint64, tag = "4")]
    pub index: u64,
    #[prost(string, tag = "5")]
    pub datacenter: String,
    #[prost(string, tag = "8")]
    pub peer_name: String,
    #[prost(oneof = "Subject", tags = "9, 10")]
    pub subject: Option<Subject>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Subject {
    #[prost(bool, tag = "9")]
    Wildcard(bool),
    #[prost(message, tag = "10")]
    Named(NamedSubject),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NamedSubject {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "4")]
    pub peer_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Event {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(oneof = "Payload", tags = "2, 3, 4, 10")]
    pub payload: Option<Payload>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Payload {
    #[prost(bool, tag = "2")]
    EndOfSnapshot(bool),
    #[prost(bool, tag = "3")]
    NewSnapshotToFollow(bool),
    #[prost(message, tag = "4")]
    Batch(EventBatch),
    #[prost(message, tag = "10")]
    ServiceHealth(ServiceHealthUpdate),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct EventBatch {
    #[prost(message, repeated, tag = "1")]
    pub events: Vec<Event>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ServiceHealthUpdate {
    #[prost(int32, tag = "1")]
    pub op: i32,
    /// An encoded [`CheckServiceNode`].
    #[prost(bytes = "bytes", tag = "2")]
    pub instance: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CheckServiceNode {
    #[prost(message, optional, tag = "1")]
    pub node: Option<Node>,
    #[prost(message, optional, tag = "2")]
    pub service: Option<NodeService>,
    #[prost(message, repeated, tag = "3")]
    pub checks: Vec<HealthCheck>,
}

impl From<&catalog::CheckServiceNode> for CheckServiceNode {
    fn from(row: &catalog::CheckServiceNode) -> Self {
        CheckServiceNode {
            node: Some(Node::from(&*row.node)),
            service: Some(NodeService::from(&*row.service)),
            checks: row.checks.iter().map(|check| HealthCheck::from(&**check)).collect(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct RaftIndex {
    #[prost(uint64, tag = "1")]
    pub create_index: u64,
    #[prost(uint64, tag = "2")]
    pub modify_index: u64,
}

fn indexes(created: Index, modified: Index) -> Option<RaftIndex> {
    Some(RaftIndex { create_index: created.0, modify_index: modified.0 })
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Locality {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(string, tag = "2")]
    pub zone: String,
}

impl From<&catalog::Locality> for Locality {
    fn from(locality: &catalog::Locality) -> Self {
        Locality { region: locality.region.clone(), zone: locality.zone.clone() }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Node {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub node: String,
    #[prost(string, tag = "3")]
    pub address: String,
    #[prost(string, tag = "4")]
    pub datacenter: String,
    #[prost(btree_map = "string, string", tag = "5")]
    pub tagged_addresses: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub meta: BTreeMap<String, String>,
    #[prost(message, optional, tag = "7")]
    pub raft_index: Option<RaftIndex>,
    #[prost(string, tag = "9")]
    pub peer_name: String,
    #[prost(message, optional, tag = "10")]
    pub locality: Option<Locality>,
}

impl From<&catalog::Node> for Node {
    fn from(node: &catalog::Node) -> Self {
        Node {
            id: node.id.clone(),
            node: node.node.clone(),
            address: node.address.clone(),
            datacenter: node.datacenter.clone(),
            tagged_addresses: node.tagged_addresses.clone().unwrap_or_default(),
            meta: node.meta.clone().unwrap_or_default(),
            raft_index: indexes(node.create_index, node.modify_index),
            peer_name: node.peer_name.clone(),
            locality: node.locality.as_ref().map(Locality::from),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NodeService {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "2")]
    pub id: String,
    #[prost(string, tag = "3")]
    pub service: String,
    #[prost(string, repeated, tag = "4")]
    pub tags: Vec<String>,
    #[prost(string, tag = "5")]
    pub address: String,
    #[prost(btree_map = "string, string", tag = "6")]
    pub meta: BTreeMap<String, String>,
    #[prost(int32, tag = "7")]
    pub port: i32,
    #[prost(message, optional, tag = "8")]
    pub weights: Option<Weights>,
    #[prost(bool, tag = "9")]
    pub enable_tag_override: bool,
    #[prost(message, optional, tag = "11")]
    pub proxy: Option<Proxy>,
    #[prost(message, optional, tag = "12")]
    pub connect: Option<ServiceConnect>,
    #[prost(message, optional, tag = "14")]
    pub raft_index: Option<RaftIndex>,
    #[prost(btree_map = "string, message", tag = "15")]
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    #[prost(string, tag = "17")]
    pub socket_path: String,
    #[prost(string, tag = "18")]
    pub peer_name: String,
    #[prost(message, optional, tag = "19")]
    pub locality: Option<Locality>,
    #[prost(message, repeated, tag = "20")]
    pub ports: Vec<ServicePort>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ServicePort {
    #[prost(int32, tag = "1")]
    pub port: i32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(bool, tag = "3")]
    pub is_default: bool,
}

/// Ports and weights are 32-bit on the wire, which is enough for real values.
fn narrow(number: i64) -> i32 {
    i32::try_from(number).unwrap_or(if number < 0 { i32::MIN } else { i32::MAX })
}

impl From<&catalog::NodeService> for NodeService {
    fn from(service: &catalog::NodeService) -> Self {
        let addresses = service.tagged_addresses.iter().flatten().map(|(name, address)| {
            (name.clone(), ServiceAddress { address: address.address.clone(), port: narrow(address.port) })
        });
        NodeService {
            kind: service.kind.clone(),
            id: service.id.clone(),
            service: service.service.clone(),
            tags: service.tags.clone(),
            address: service.address.clone(),
            meta: service.meta.clone().unwrap_or_default(),
            port: narrow(service.default_port()),
            ports: service
                .ports
                .iter()
                .map(|named| ServicePort {
                    port: narrow(named.port),
                    name: named.name.clone(),
                    is_default: named.default,
                })
                .collect(),
            weights: service
                .weights
                .as_ref()
                .map(|weights| Weights { passing: narrow(weights.passing), warning: narrow(weights.warning) }),
            enable_tag_override: service.enable_tag_override,
            proxy: Some(Proxy::from(&service.proxy)),
            connect: Some(ServiceConnect {
                native: service.connect.native,
                peer_meta: service.connect.peer_meta.as_deref().cloned(),
            }),
            raft_index: indexes(service.create_index, service.modify_index),
            tagged_addresses: addresses.collect(),
            socket_path: service.socket_path.clone(),
            peer_name: service.peer_name.clone(),
            locality: service.locality.as_ref().map(Locality::from),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ServiceAddress {
    #[prost(string, tag = "1")]
    pub address: String,
    #[prost(int32, tag = "2")]
    pub port: i32,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Weights {
    #[prost(int32, tag = "1")]
    pub passing: i32,
    #[prost(int32, tag = "2")]
    pub warning: i32,
}

/// Without the sidecar's definition, which agents remove when they register it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ServiceConnect {
    #[prost(bool, tag = "1")]
    pub native: bool,
    #[prost(message, optional, tag = "4")]
    pub peer_meta: Option<catalog::PeerMeta>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Proxy {
    #[prost(string, tag = "1")]
    pub destination_service_name: String,
    #[prost(string, tag = "2")]
    pub destination_service_id: String,
    #[prost(string, tag = "3")]
    pub local_service_address: String,
    #[prost(int32, tag = "4")]
    pub local_service_port: i32,
    #[prost(message, optional, tag = "5")]
    pub config: Option<Struct>,
    #[prost(message, repeated, tag = "6")]
    pub upstreams: Vec<Upstream>,
    #[prost(message, optional, tag = "7")]
    pub mesh_gateway: Option<MeshGateway>,
    #[prost(message, optional, tag = "8")]
    pub expose: Option<Expose>,
    #[prost(string, tag = "9")]
    pub mode: String,
    #[prost(message, optional, tag = "10")]
    pub transparent_proxy: Option<TransparentProxy>,
    #[prost(string, tag = "11")]
    pub local_service_socket_path: String,
    #[prost(message, repeated, tag = "12")]
    pub envoy_extensions: Vec<EnvoyExtension>,
    #[prost(message, optional, tag = "13")]
    pub access_logs: Option<AccessLogs>,
}

impl From<&catalog::Proxy> for Proxy {
    fn from(proxy: &catalog::Proxy) -> Self {
        let logs = &proxy.access_logs;
        Proxy {
            destination_service_name: proxy.destination_service_name.clone(),
            destination_service_id: proxy.destination_service_id.clone(),
            local_service_address: proxy.local_service_address.clone(),
            local_service_port: narrow(proxy.local_service_port),
            config: proxy.config.as_ref().and_then(Struct::of),
            upstreams: proxy.upstreams.iter().map(Upstream::from).collect(),
            mesh_gateway: Some(MeshGateway { mode: proxy.mesh_gateway.mode.clone() }),
            expose: Some(Expose::from(&proxy.expose)),
            mode: proxy.mode.clone(),
            transparent_proxy: Some(TransparentProxy {
                outbound_listener_port: narrow(proxy.transparent_proxy.outbound_listener_port),
                dialed_directly: proxy.transparent_proxy.dialed_directly,
            }),
            local_service_socket_path: proxy.local_service_socket_path.clone(),
            envoy_extensions: proxy.envoy_extensions.iter().map(EnvoyExtension::from).collect(),
            access_logs: Some(AccessLogs {
                enabled: logs.enabled,
                disable_listener_logs: logs.disable_listener_logs,
                r#type: logs.r#type.clone(),
                path: logs.path.clone(),
                json_format: logs.json_format.clone(),
                text_format: logs.text_format.clone(),
            }),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Upstream {
    #[prost(string, tag = "1")]
    pub destination_type: String,
    #[prost(string, tag = "2")]
    pub destination_namespace: String,
    #[prost(string, tag = "3")]
    pub destination_name: String,
    #[prost(string, tag = "4")]
    pub datacenter: String,
    #[prost(string, tag = "5")]
    pub local_bind_address: String,
    #[prost(int32, tag = "6")]
    pub local_bind_port: i32,
    #[prost(message, optional, tag = "7")]
    pub config: Option<Struct>,
    #[prost(message, optional, tag = "8")]
    pub mesh_gateway: Option<MeshGateway>,
    #[prost(bool, tag = "9")]
    pub centrally_configured: bool,
    #[prost(string, tag = "10")]
    pub local_bind_socket_path: String,
    #[prost(string, tag = "11")]
    pub local_bind_socket_mode: String,
    #[prost(string, tag = "12")]
    pub destination_partition: String,
    #[prost(string, tag = "13")]
    pub destination_peer: String,
}

impl From<&catalog::Upstream> for Upstream {
    fn from(upstream: &catalog::Upstream) -> Self {
        Upstream {
            destination_type: upstream.destination_type.clone(),
            destination_namespace: upstream.destination_namespace.clone(),
            destination_name: upstream.destination_name.clone(),
            datacenter: upstream.datacenter.clone(),
            local_bind_address: upstream.local_bind_address.clone(),
            local_bind_port: narrow(upstream.local_bind_port),
            config: upstream.config.as_ref().and_then(Struct::of),
            mesh_gateway: Some(MeshGateway { mode: upstream.mesh_gateway.mode.clone() }),
            centrally_configured: upstream.centrally_configured,
            local_bind_socket_path: upstream.local_bind_socket_path.clone(),
            local_bind_socket_mode: upstream.local_bind_socket_mode.clone(),
            destination_partition: upstream.destination_partition.clone(),
            destination_peer: upstream.destination_peer.clone(),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MeshGateway {
    #[prost(string, tag = "1")]
    pub mode: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Expose {
    #[prost(bool, tag = "1")]
    pub checks: bool,
    #[prost(message, repeated, tag = "2")]
    pub paths: Vec<ExposePath>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ExposePath {
    #[prost(int32, tag = "1")]
    pub listener_port: i32,
    #[prost(string, tag = "2")]
    pub path: String,
    #[prost(int32, tag = "3")]
    pub local_path_port: i32,
    #[prost(string, tag = "4")]
    pub protocol: String,
    #[prost(bool, tag = "5")]
    pub parsed_from_check: bool,
}

impl From<&catalog::Expose> for Expose {
    fn from(expose: &catalog::Expose) -> Self {
        let paths = expose.paths.iter().map(|path| ExposePath {
            listener_port: narrow(path.listener_port),
            path: path.path.clone(),
            local_path_port: narrow(path.local_path_port),
            protocol: path.protocol.clone(),
            parsed_from_check: path.parsed_from_check,
        });
        Expose { checks: expose.checks, paths: paths.collect() }
    }
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct TransparentProxy {
    #[prost(int32, tag = "1")]
    pub outbound_listener_port: i32,
    #[prost(bool, tag = "2")]
    pub dialed_directly: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AccessLogs {
    #[prost(bool, tag = "1")]
    pub enabled: bool,
    #[prost(bool, tag = "2")]
    pub disable_listener_logs: bool,
    #[prost(string, tag = "3")]
    pub r#type: String,
    #[prost(string, tag = "4")]
    pub path: String,
    #[prost(string, tag = "5")]
    pub json_format: String,
    #[prost(string, tag = "6")]
    pub text_format: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct EnvoyExtension {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bool, tag = "2")]
    pub required: bool,
    #[prost(message, optional, tag = "3")]
    pub arguments: Option<Struct>,
    #[prost(string, tag = "4")]
    pub consul_version: String,
    #[prost(string, tag = "5")]
    pub envoy_version: String,
}

impl From<&serde_json::Value> for EnvoyExtension {
    fn from(extension: &serde_json::Value) -> Self {
        let text = |name: &str| extension[name].as_str().unwrap_or_default().to_owned();
        EnvoyExtension {
            name: text("Name"),
            required: extension["Required"].as_bool().unwrap_or_default(),
            arguments: extension["Arguments"].as_object().and_then(Struct::of),
            consul_version: text("ConsulVersion"),
            envoy_version: text("EnvoyVersion"),
        }
    }
}

/// `google.protobuf.Struct`: the opaque parts of a definition.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Struct {
    #[prost(btree_map = "string, message", tag = "1")]
    pub fields: BTreeMap<String, Value>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Value {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6")]
    pub kind: Option<Kind>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Kind {
    #[prost(int32, tag = "1")]
    Null(i32),
    #[prost(double, tag = "2")]
    Number(f64),
    #[prost(string, tag = "3")]
    Text(String),
    #[prost(bool, tag = "4")]
    Bool(bool),
    #[prost(message, tag = "5")]
    Struct(Struct),
    #[prost(message, tag = "6")]
    List(List),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct List {
    #[prost(message, repeated, tag = "1")]
    pub values: Vec<Value>,
}

type Object = serde_json::Map<String, serde_json::Value>;

impl Struct {
    /// Compat: an empty object is left out.
    fn of(object: &Object) -> Option<Struct> {
        (!object.is_empty()).then(|| Struct::from(object))
    }
}

impl From<&Object> for Struct {
    fn from(object: &Object) -> Self {
        Struct { fields: object.iter().map(|(name, value)| (name.clone(), Value::from(value))).collect() }
    }
}

impl From<&serde_json::Value> for Value {
    fn from(value: &serde_json::Value) -> Self {
        let kind = match value {
            serde_json::Value::Null => Kind::Null(0),
            serde_json::Value::Bool(bool) => Kind::Bool(*bool),
            serde_json::Value::Number(number) => Kind::Number(number.as_f64().unwrap_or_default()),
            serde_json::Value::String(text) => Kind::Text(text.clone()),
            serde_json::Value::Array(values) => Kind::List(List { values: values.iter().map(Value::from).collect() }),
            serde_json::Value::Object(object) => Kind::Struct(Struct::from(object)),
        };
        Value { kind: Some(kind) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HealthCheck {
    #[prost(string, tag = "1")]
    pub node: String,
    #[prost(string, tag = "2")]
    pub check_id: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(string, tag = "4")]
    pub status: String,
    #[prost(string, tag = "5")]
    pub notes: String,
    #[prost(string, tag = "6")]
    pub output: String,
    #[prost(string, tag = "7")]
    pub service_id: String,
    #[prost(string, tag = "8")]
    pub service_name: String,
    #[prost(string, repeated, tag = "9")]
    pub service_tags: Vec<String>,
    #[prost(message, optional, tag = "10")]
    pub definition: Option<Definition>,
    #[prost(message, optional, tag = "11")]
    pub raft_index: Option<RaftIndex>,
    #[prost(string, tag = "12")]
    pub r#type: String,
    #[prost(int32, tag = "14")]
    pub exposed_port: i32,
    #[prost(string, tag = "15")]
    pub interval: String,
    #[prost(string, tag = "16")]
    pub timeout: String,
    #[prost(string, tag = "17")]
    pub peer_name: String,
}

impl From<&health::HealthCheck> for HealthCheck {
    fn from(check: &health::HealthCheck) -> Self {
        HealthCheck {
            node: check.node.clone(),
            check_id: check.check_id.clone(),
            name: check.name.clone(),
            status: check.status.clone(),
            notes: check.notes.clone(),
            output: check.output.clone(),
            service_id: check.service_id.clone(),
            service_name: check.service_name.clone(),
            service_tags: check.service_tags.clone(),
            definition: Some(Definition::from(&check.definition)),
            raft_index: indexes(check.create_index, check.modify_index),
            r#type: check.r#type.clone(),
            exposed_port: narrow(check.exposed_port),
            interval: check.interval.clone(),
            timeout: check.timeout.clone(),
            peer_name: check.peer_name.clone(),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Definition {
    #[prost(string, tag = "1")]
    pub http: String,
    #[prost(bool, tag = "2")]
    pub tls_skip_verify: bool,
    #[prost(btree_map = "string, message", tag = "3")]
    pub header: BTreeMap<String, HeaderValue>,
    #[prost(string, tag = "4")]
    pub method: String,
    #[prost(string, tag = "5")]
    pub tcp: String,
    #[prost(message, optional, tag = "6")]
    pub interval: Option<Span>,
    #[prost(message, optional, tag = "7")]
    pub timeout: Option<Span>,
    #[prost(message, optional, tag = "8")]
    pub deregister_critical_service_after: Option<Span>,
    #[prost(uint32, tag = "9")]
    pub output_max_size: u32,
    #[prost(string, repeated, tag = "10")]
    pub script_args: Vec<String>,
    #[prost(string, tag = "11")]
    pub docker_container_id: String,
    #[prost(string, tag = "12")]
    pub shell: String,
    #[prost(string, tag = "13")]
    pub grpc: String,
    #[prost(bool, tag = "14")]
    pub grpc_use_tls: bool,
    #[prost(string, tag = "15")]
    pub alias_node: String,
    #[prost(string, tag = "16")]
    pub alias_service: String,
    #[prost(message, optional, tag = "17")]
    pub ttl: Option<Span>,
    #[prost(string, tag = "18")]
    pub body: String,
    #[prost(string, tag = "19")]
    pub tls_server_name: String,
    #[prost(string, tag = "20")]
    pub h2ping: String,
    #[prost(bool, tag = "21")]
    pub h2ping_use_tls: bool,
    #[prost(bool, tag = "22")]
    pub disable_redirects: bool,
    #[prost(string, tag = "23")]
    pub udp: String,
    #[prost(string, tag = "24")]
    pub os_service: String,
    #[prost(bool, tag = "25")]
    pub tcp_use_tls: bool,
    #[prost(string, tag = "26")]
    pub session_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HeaderValue {
    #[prost(string, repeated, tag = "1")]
    pub value: Vec<String>,
}

/// `google.protobuf.Duration`.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Span {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

impl From<GoDuration> for Span {
    fn from(span: GoDuration) -> Self {
        const SECOND: i64 = 1_000_000_000;
        Span { seconds: span.0 / SECOND, nanos: narrow(span.0 % SECOND) }
    }
}

impl From<&health::Definition> for Definition {
    fn from(definition: &health::Definition) -> Self {
        let header = definition.header.iter();
        Definition {
            http: definition.http.clone(),
            tls_skip_verify: definition.tls_skip_verify,
            header: header.map(|(name, value)| (name.clone(), HeaderValue { value: value.clone() })).collect(),
            method: definition.method.clone(),
            tcp: definition.tcp.clone(),
            interval: Some(definition.interval.into()),
            timeout: Some(definition.timeout.into()),
            deregister_critical_service_after: Some(definition.deregister_critical_service_after.into()),
            output_max_size: u32::try_from(definition.output_max_size).unwrap_or(u32::MAX),
            script_args: definition.script_args.clone(),
            docker_container_id: definition.docker_container_id.clone(),
            shell: definition.shell.clone(),
            grpc: definition.grpc.clone(),
            grpc_use_tls: definition.grpc_use_tls,
            alias_node: definition.alias_node.clone(),
            alias_service: definition.alias_service.clone(),
            ttl: Some(definition.ttl.into()),
            body: definition.body.clone(),
            tls_server_name: definition.tls_server_name.clone(),
            h2ping: definition.h2ping.clone(),
            h2ping_use_tls: definition.h2ping_use_tls,
            disable_redirects: definition.disable_redirects,
            udp: definition.udp.clone(),
            os_service: definition.os_service.clone(),
            tcp_use_tls: definition.tcp_use_tls,
            session_name: definition.session_name.clone(),
        }
    }
}
