//! A service instance on a node, as it is stored, sent and shown.
//!
//! One type serves log records, RPC and JSON: field names are Go's, fields that JSON leaves out when empty are left out
//! everywhere (Consul's decoder takes a missing field as its zero value).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};
use wire::ignored::Ignored;

use super::node::{Locality, StringMap};
use super::port::ServicePort;
use super::proxy::{Proxy, ServiceConnect};
use crate::Index;
use crate::consul::EmptyFields;

/// Kind of a sidecar or other mesh proxy.
pub const CONNECT_PROXY: &str = "connect-proxy";

/// An address with its port (`structs.ServiceAddress`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceAddress {
    pub address: String,
    pub port: i64,
}

/// An instance's DNS weights by health status (`structs.Weights`). A missing field is zero, but an instance with no
/// weights at all gets 1 for both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Weights {
    #[serde(default)]
    pub passing: i64,
    #[serde(default)]
    pub warning: i64,
}

impl Default for Weights {
    fn default() -> Self {
        Weights { passing: 1, warning: 1 }
    }
}

/// A service instance on a node (`structs.NodeService`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeService {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub service: String,
    /// Never `null` where clients see it.
    #[serde(serialize_with = "wire::nil_in_bytes::serialize")]
    pub tags: Vec<String>,
    pub address: String,
    /// Never empty: JSON leaves them out then.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "none_when_empty")]
    pub tagged_addresses: Option<BTreeMap<String, ServiceAddress>>,
    pub meta: Option<StringMap>,
    #[serde(skip_serializing_if = "is_zero")]
    pub port: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<ServicePort>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub socket_path: String,
    pub weights: Option<Weights>,
    pub enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Locality>,
    pub proxy: Proxy,
    pub connect: ServiceConnect,
    pub peer_name: String,
    pub create_index: Index,
    pub modify_index: Index,
    /// A feature of Consul Enterprise.
    #[serde(rename = "AI", skip_serializing)]
    pub ai: Ignored,
    /// A client may send back what it has read from an agent, which has these two.
    #[serde(skip_serializing)]
    pub content_hash: Ignored,
    #[serde(skip_serializing)]
    pub datacenter: Ignored,
    #[serde(skip)]
    pub empty_fields: EmptyFields,
}

fn none_when_empty<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<BTreeMap<String, ServiceAddress>>, D::Error> {
    let addresses: Option<BTreeMap<_, _>> = Option::deserialize(deserializer)?;
    Ok(addresses.filter(|addresses| !addresses.is_empty()))
}

impl NodeService {
    /// The service with an empty map instead of `None`, matching what Consul's agents hold, so that they see no
    /// difference.
    #[must_use]
    pub fn as_agents_have_it(self: &Arc<Self>) -> Arc<Self> {
        if self.tagged_addresses.is_some() {
            return Arc::clone(self);
        }
        Arc::new(NodeService { tagged_addresses: Some(BTreeMap::new()), ..NodeService::clone(self) })
    }

    /// Whether two addresses of services on one node may be the same. An empty one is the node's, which the other may
    /// spell out.
    #[must_use]
    pub fn may_be_same_address(one: &str, other: &str) -> bool {
        one == other || one.is_empty() || other.is_empty()
    }

    /// Adds the tagged addresses that an IP address implies, as agents do before they register a service.
    pub fn imply_addresses(&mut self) {
        let Ok(ip) = self.address.parse::<std::net::IpAddr>() else { return };
        let family = if ip.to_canonical().is_ipv4() { "ipv4" } else { "ipv6" };
        let port = self.default_port();
        let addresses = self.tagged_addresses.get_or_insert_default();
        for network in ["lan", "wan"] {
            let implied = ServiceAddress { address: self.address.clone(), port };
            addresses.entry(format!("{network}_{family}")).or_insert(implied);
        }
    }
}

impl NodeService {
    /// The service that this instance exposes to the mesh: a proxy's destination, or a Connect-native service itself.
    #[must_use]
    pub fn mesh_destination(&self) -> Option<&str> {
        if self.kind == CONNECT_PROXY {
            Some(&self.proxy.destination_service_name)
        } else {
            self.connect.native.then_some(&*self.service)
        }
    }

    /// Whether this is one of the gateway kinds.
    #[must_use]
    pub fn is_gateway(&self) -> bool {
        matches!(&*self.kind, "mesh-gateway" | "terminating-gateway" | "ingress-gateway" | "api-gateway")
    }

    /// Whether registering `other` over this would change nothing but indexes.
    #[must_use]
    pub fn same_content(&self, other: &NodeService) -> bool {
        self.same_for_consul(other) && self.socket_path == other.socket_path && self.locality == other.locality
    }

    /// Consul ignores the socket path and the locality here. If only they change, the write is lost, and its agents try to
    /// sync forever.
    pub(super) fn same_for_consul(&self, other: &NodeService) -> bool {
        self.kind == other.kind
            && self.id == other.id
            && self.service == other.service
            && self.tags == other.tags
            && self.address == other.address
            && self.tagged_addresses == other.tagged_addresses
            && self.meta == other.meta
            && self.port == other.port
            && self.ports == other.ports
            && self.weights == other.weights
            && self.enable_tag_override == other.enable_tag_override
            && self.proxy == other.proxy
            && self.connect == other.connect
            && self.empty_fields == other.empty_fields
    }
}

impl Weights {
    /// Whether Consul accepts these weights; others are replaced by the default.
    #[must_use]
    pub fn valid(&self) -> bool {
        const MAX: i64 = 65535;
        (1..=MAX).contains(&self.passing) && (0..=MAX).contains(&self.warning)
    }
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
fn is_zero(number: &i64) -> bool {
    *number == 0
}
