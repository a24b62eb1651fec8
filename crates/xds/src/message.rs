//! The messages of both discovery protocols, with the fields that are used here.
//!
//! Names and numbers are those of `envoy/service/discovery/v3/discovery.proto` and `envoy/config/core/v3/base.proto`.

use std::collections::BTreeMap;

use prost::Message;
use prost::bytes::Bytes;
pub use prost_reflect::prost_types::Any;
use prost_reflect::prost_types::Struct;
use prost_reflect::prost_types::value::Kind;

use crate::Version;

/// The gRPC method that proxies call.
pub const DELTA_PATH: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";

/// The state-of-the-world method, which gRPC's libraries call.
pub const PROXYLESS_PATH: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
/// The key in a node's metadata for the token of a gRPC client. Its libraries cannot send a header.
pub const TOKEN_KEY: &str = "consul_token";

/// Names all resources of one type that the client wants, and may acknowledge a response.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct DiscoveryRequest {
    /// That of the last response that the client has accepted, also on an earlier stream.
    #[prost(string, tag = "1")]
    pub version_info: String,
    #[prost(message, optional, tag = "2")]
    pub node: Option<Node>,
    #[prost(string, repeated, tag = "3")]
    pub resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    pub type_url: String,
    #[prost(string, tag = "5")]
    pub response_nonce: String,
    #[prost(message, optional, tag = "6")]
    pub error_detail: Option<ErrorDetail>,
}

#[derive(Clone, PartialEq, Message)]
pub struct DiscoveryResponse {
    #[prost(string, tag = "1")]
    pub version_info: String,
    #[prost(message, repeated, tag = "2")]
    pub resources: Vec<SharedAny>,
    #[prost(string, tag = "4")]
    pub type_url: String,
    #[prost(string, tag = "5")]
    pub nonce: String,
}

/// An [`Any`] whose bytes all streams share.
#[derive(Clone, PartialEq, Message)]
pub struct SharedAny {
    #[prost(string, tag = "1")]
    pub type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// Changes a subscription, or acknowledges a response.
#[derive(Clone, PartialEq, Message)]
pub struct DeltaDiscoveryRequest {
    #[prost(message, optional, tag = "1")]
    pub node: Option<Node>,
    #[prost(string, tag = "2")]
    pub type_url: String,
    #[prost(string, repeated, tag = "3")]
    pub resource_names_subscribe: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub resource_names_unsubscribe: Vec<String>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub initial_resource_versions: BTreeMap<String, String>,
    #[prost(string, tag = "6")]
    pub response_nonce: String,
    /// Set if the proxy has rejected the response.
    #[prost(message, optional, tag = "7")]
    pub error_detail: Option<ErrorDetail>,
}

/// Identifies a proxy.
#[derive(Clone, PartialEq, Message)]
pub struct Node {
    /// The ID under which the proxy is registered.
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, optional, tag = "3")]
    pub metadata: Option<Struct>,
    #[prost(string, tag = "6")]
    pub user_agent_name: String,
    #[prost(message, optional, tag = "8")]
    pub user_agent_build_version: Option<BuildVersion>,
}

impl Node {
    /// A proxy that is registered on this node of the catalog.
    #[must_use]
    pub fn in_catalog(node_name: &str, id: &str) -> Self {
        let fields = [("node_name".to_owned(), Kind::StringValue(node_name.to_owned()).into())].into();
        Node { id: id.to_owned(), metadata: Some(Struct { fields }), ..Node::default() }
    }

    /// The version, if the proxy is an Envoy that reports one.
    #[must_use]
    pub fn envoy_version(&self) -> Option<Version> {
        self.user_agent_build_version.as_ref()?.version.filter(|_| self.user_agent_name == "envoy")
    }

    /// The node of the catalog that the proxy says it is registered on.
    #[must_use]
    pub fn node_name(&self) -> Option<&str> {
        self.text("node_name")
    }

    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.text(TOKEN_KEY)
    }

    fn text(&self, key: &str) -> Option<&str> {
        match &self.metadata.as_ref()?.fields.get(key)?.kind {
            Some(Kind::StringValue(text)) if !text.is_empty() => Some(text),
            _ => None,
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct BuildVersion {
    #[prost(message, optional, tag = "1")]
    pub version: Option<Version>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ErrorDetail {
    #[prost(string, tag = "2")]
    pub message: String,
}

/// New, changed and removed resources of one type.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct DeltaDiscoveryResponse {
    #[prost(message, repeated, tag = "2")]
    pub resources: Vec<VersionedResource>,
    #[prost(string, tag = "4")]
    pub type_url: String,
    #[prost(string, tag = "5")]
    pub nonce: String,
    #[prost(string, repeated, tag = "6")]
    pub removed_resources: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct VersionedResource {
    #[prost(string, tag = "1")]
    pub version: String,
    #[prost(message, optional, tag = "2")]
    pub resource: Option<Any>,
    #[prost(string, tag = "3")]
    pub name: String,
}
