//! The catalog: nodes and the services on them (`/v1/catalog`).
//!
//! Invariants:
//! - Names and ids of nodes, services and checks are case-insensitive but case-preserving.
//! - Deleting a node or service also deletes everything attached to it. A node name belongs to one node id.
//! - Registering unchanged data advances no index and wakes no watcher.
//! - A write touches only the services whose query results it affects.
//!
//! Not here: virtual IPs (`virtual_ip`); where the catalogs of peers are kept (`peering`); lists of datacenters; the `consul` service, which the
//! leader registers like any other.

use std::sync::Arc;

use crate::health::HealthCheck;
use crate::{Folded, ReadSet, State, Topic};

mod dump;
mod filter;
pub(crate) mod gateway;
mod gateway_dump;
pub(crate) mod index;
mod instance;
mod listing;
mod node;
mod overview;
mod owners;
mod permit;
mod port;
mod proxy;
mod query;
mod register;
mod row;
mod service;
mod service_list;
mod snapshot;
mod table;
#[cfg(test)]
mod tests;
mod wan_address;
mod write;

pub use self::dump::{DumpQuery, InternalNodeDump, InternalNodeInfo, InternalServiceDump, NodeInfo};
pub use self::filter::{check_service_node_shape, node_service_shape, node_shape, service_node_shape};
pub use self::gateway::{CatalogGatewayServices, CompoundName, GatewayService};
pub use self::gateway_dump::{InternalGatewayServiceDump, InternalServiceGateways, ServiceInfo};
pub use self::instance::InstanceLookup;
pub use self::listing::{ListedNodes, ListedServices, NodeListing, ServiceListing};
pub(crate) use self::node::fold;
pub use self::node::{Locality, Node, StringMap, meta_matches};
pub use self::overview::{CatalogSummary, HealthSummary, InternalCatalogOverview};
pub use self::owners::CatalogServiceOwners;
pub(crate) use self::permit::SERVERS;
pub use self::permit::{Permit, Records};
pub use self::port::ServicePort;
pub use self::proxy::{
    AccessLogs, Expose, ExposePath, MeshGateway, PeerMeta, Proxy, ServiceConnect, TransparentProxy, Upstream, faults,
    faults_text,
};
pub(crate) use self::query::may_read;
pub use self::query::{
    CatalogListNodes, CatalogNodeServiceList, CatalogNodeServices, CatalogServiceList, CatalogServiceNodes, NodeQuery,
    NodesQuery, ServiceQuery,
};
pub use self::register::{DeregisterRequest, RegisterRequest};
pub(crate) use self::register::{deregister, effective_id, prepare_service, refuse_bad_node, register};
pub use self::row::{CheckServiceNode, NodeServiceList, NodeServices, ServiceNode, join_host_port};
pub use self::service::{CONNECT_PROXY, NodeService, ServiceAddress, Weights};
pub use self::service_list::{CatalogListServices, ServiceTags};
pub(crate) use self::snapshot::{describe, records, restore};
pub use self::table::Instance;
pub(crate) use self::table::{Table, key_of, under};
pub use self::wan_address::WanAddress;
pub use self::write::{SERF_HEALTH, refuse_bad_meta};
pub(crate) use self::write::{as_expected, missing_node, put_node, put_service, remove_node, remove_service};

impl State {
    /// Looks up a node by name. Used by tasks that compare before writing, like the lookups below.
    #[must_use]
    pub fn node_by_name(&self, name: &str) -> Option<&Arc<Node>> {
        self.catalog.node(name)
    }

    #[must_use]
    pub fn node_by_id(&self, id: &str) -> Option<&Arc<Node>> {
        self.catalog.node_by_id(id)
    }

    /// Looks up a service on a node.
    #[must_use]
    pub fn service_on(&self, node: &str, id: &str) -> Option<&Arc<NodeService>> {
        self.catalog.instance(node, id).map(|instance| &instance.service)
    }

    /// The names of the nodes whose gossip membership is tracked.
    pub fn members_registered(&self) -> impl Iterator<Item = &str> {
        let watched = |name: &&Folded| self.health.check(name, SERF_HEALTH).is_some();
        self.catalog.nodes().map(|(name, _)| name).filter(watched).map(|name| &**name)
    }

    /// The mesh gateways of this datacenter, with their nodes and checks.
    pub fn mesh_gateways(&self, seen: &mut ReadSet) -> Vec<CheckServiceNode> {
        seen.note(Topic::MeshGateways);
        crate::health::with_checks(self, self.catalog.mesh_gateways())
    }

    /// Looks up a check on a node.
    #[must_use]
    pub fn check_on(&self, node: &str, id: &str) -> Option<&Arc<HealthCheck>> {
        self.health.check(node, id)
    }
}
