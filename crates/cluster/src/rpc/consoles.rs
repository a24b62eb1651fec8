//! The RPC form of the queries behind `/v1/internal/ui`.

use state::catalog::{ListedNodes, ListedServices, NodeListing, ServiceListing, check_service_node_shape};
use state::intention::{GatewayIntentions, ServiceTopology, Topology};
use state::peering::ExportsToPeer;

use super::envelope::{Fields, RpcQuery};
use super::queries::{one_field, retain};
use state::catalog::WanAddress;
use state::{Error, Query};
use wire::msgpack;

one_field!(ExportsToPeer, "Services");
one_field!(GatewayIntentions, "Intentions");

impl RpcQuery for ServiceTopology {
    fn pack(&self, answer: Topology) -> Result<Fields, msgpack::Error> {
        Ok(Fields::of("ServiceTopology", &answer)?.and(Fields::of("FilteredByACLs", &answer.filtered_by_acls)?))
    }

    fn unpack(&self, fields: &Fields) -> Result<Topology, msgpack::Error> {
        Ok(Topology { filtered_by_acls: fields.get("FilteredByACLs")?, ..fields.get("ServiceTopology")? })
    }
}

impl RpcQuery for NodeListing {
    fn pack(&self, answer: ListedNodes) -> Result<Fields, msgpack::Error> {
        Fields::all(&answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<ListedNodes, msgpack::Error> {
        fields.read()
    }
}

impl RpcQuery for ServiceListing {
    fn pack(&self, answer: ListedServices) -> Result<Fields, msgpack::Error> {
        Fields::all(&answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<ListedServices, msgpack::Error> {
        fields.read()
    }

    fn filter(&self, answer: &mut ListedServices, expression: &str) -> Result<(), Error> {
        retain(&mut answer.nodes, expression, check_service_node_shape())?;
        retain(&mut answer.imported_nodes, expression, check_service_node_shape())
    }
}
