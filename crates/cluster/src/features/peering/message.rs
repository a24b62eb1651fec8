//! The protobuf messages of a peering's stream.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use prost::{Message, Oneof};
use state::catalog::{self, CheckServiceNode, NodeService};
use state::health::HealthCheck;
use state::peering::Remote;

use crate::features::streaming::message as wire;

pub(super) const STREAM: &str = "/hashicorp.consul.internal.peerstream.PeerStreamService/StreamResources";
/// The only operation.
pub(super) const UPSERT: i32 = 1;

/// The types of resources that a side can subscribe to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Service,
    List,
    Roots,
    /// Only the dialer needs them.
    Addresses,
}

impl Kind {
    pub(super) const ALL: [Kind; 4] = [Kind::Service, Kind::List, Kind::Roots, Kind::Addresses];

    pub(super) fn url(self) -> &'static str {
        match self {
            Kind::Service => "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedService",
            Kind::List => "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedServiceList",
            Kind::Roots => "type.googleapis.com/hashicorp.consul.internal.peering.PeeringTrustBundle",
            Kind::Addresses => "type.googleapis.com/hashicorp.consul.internal.peering.PeeringServerAddresses",
        }
    }

    pub(super) fn of(url: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.url() == url)
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Frame {
    #[prost(oneof = "Payload", tags = "1, 2, 3, 4, 5")]
    pub payload: Option<Payload>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Payload {
    /// The dialer's first message.
    #[prost(message, tag = "1")]
    Open(Open),
    #[prost(message, tag = "2")]
    Request(Request),
    #[prost(message, tag = "3")]
    Update(Update),
    /// The sender has deleted the peering.
    #[prost(message, tag = "4")]
    Terminated(()),
    #[prost(message, tag = "5")]
    Heartbeat(()),
}

impl From<Payload> for Frame {
    fn from(payload: Payload) -> Self {
        Frame { payload: Some(payload) }
    }
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct Open {
    #[prost(string, tag = "1")]
    pub peering_id: String,
    #[prost(string, tag = "2")]
    pub secret: String,
    #[prost(message, optional, tag = "3")]
    pub remote: Option<Remote>,
}

impl fmt::Debug for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Open").field("peering_id", &self.peering_id).finish_non_exhaustive()
    }
}

/// Without a nonce, a subscription. With one, the answer to an update.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Request {
    #[prost(string, tag = "1")]
    pub peering_id: String,
    #[prost(string, tag = "2")]
    pub nonce: String,
    #[prost(string, tag = "3")]
    pub url: String,
    #[prost(message, optional, tag = "5")]
    pub error: Option<Refusal>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Refusal {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

/// The whole content of one resource.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Update {
    #[prost(string, tag = "1")]
    pub nonce: String,
    #[prost(string, tag = "2")]
    pub url: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(message, optional, tag = "4")]
    pub content: Option<Any>,
    #[prost(int32, tag = "5")]
    pub operation: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Any {
    #[prost(string, tag = "1")]
    pub url: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// Each instance is decoded alone, so that its size can be checked first.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Instances {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub encoded: Vec<Bytes>,
}

/// Names of services, or addresses.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Texts {
    #[prost(string, repeated, tag = "1")]
    pub texts: Vec<String>,
}

pub(super) fn encode_instance(row: &CheckServiceNode) -> Bytes {
    wire::CheckServiceNode::from(row).encode_to_vec().into()
}

/// Keeps only the fields that exports have.
pub(super) fn decode_instance(encoded: Bytes) -> Result<CheckServiceNode, prost::DecodeError> {
    let wire::CheckServiceNode { node, service, checks } = Message::decode(encoded)?;
    let (node, service) = (node.unwrap_or_default(), service.unwrap_or_default());
    let locality = |sent: wire::Locality| catalog::Locality { region: sent.region, zone: sent.zone };
    let node = catalog::Node {
        id: node.id,
        node: node.node,
        address: node.address,
        datacenter: node.datacenter,
        tagged_addresses: Some(node.tagged_addresses).filter(|addresses| !addresses.is_empty()),
        meta: Some(node.meta).filter(|meta| !meta.is_empty()),
        locality: node.locality.map(locality),
        ..catalog::Node::default()
    };
    let tagged = service.tagged_addresses.into_iter();
    let tagged =
        tagged.map(|(tag, sent)| (tag, catalog::ServiceAddress { address: sent.address, port: sent.port.into() }));
    let wire::Proxy { destination_service_name, destination_service_id, .. } = service.proxy.unwrap_or_default();
    let port = |sent: wire::ServicePort| catalog::ServicePort {
        name: sent.name,
        port: sent.port.into(),
        default: sent.is_default,
    };
    let service = NodeService {
        kind: service.kind,
        id: service.id,
        service: service.service,
        tags: service.tags,
        address: service.address,
        tagged_addresses: Some(tagged.collect()),
        meta: Some(service.meta).filter(|meta| !meta.is_empty()),
        port: service.port.into(),
        ports: service.ports.into_iter().map(port).collect(),
        socket_path: service.socket_path,
        weights: service
            .weights
            .map(|sent| catalog::Weights { passing: sent.passing.into(), warning: sent.warning.into() }),
        enable_tag_override: service.enable_tag_override,
        locality: service.locality.map(locality),
        proxy: catalog::Proxy { destination_service_name, destination_service_id, ..catalog::Proxy::default() },
        connect: catalog::ServiceConnect {
            peer_meta: service.connect.and_then(|sent| sent.peer_meta).map(Box::new),
            ..Default::default()
        },
        ..NodeService::default()
    };
    let check = |sent: wire::HealthCheck| {
        Arc::new(HealthCheck {
            check_id: sent.check_id,
            name: sent.name,
            status: sent.status,
            ..HealthCheck::default()
        })
    };
    Ok(CheckServiceNode {
        node: Arc::new(node),
        service: Arc::new(service),
        checks: checks.into_iter().map(check).collect(),
    })
}
