//! Finds the nodes that have a service with a given ID.

use std::sync::Arc;

use acl::{AllowAll, Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{Node, NodeService};
use crate::{Error, Found, Query, ReadSet, State, Topic};

/// Many nodes may use the same ID, and a message names only some.
const NODES_MAX: usize = 5;

impl State {
    /// The services with this ID that the token may read, with their nodes. An ID is unique only within a node.
    pub fn services_with_id<'a>(
        &'a self,
        id: &'a str,
        may: &'a dyn Authorizer,
    ) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<NodeService>)> {
        let found = self.catalog.nodes().filter_map(|(_, node)| Some((node, self.service_on(&node.node, id)?)));
        found.filter(|(_, service)| may.allows(Need::read(Resource::Service(&service.service))))
    }
}

/// The names of the first few nodes that have a service with this ID. Consul has no such method.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogServiceOwners {
    #[serde(rename = "ServiceID")]
    pub service_id: String,
}

impl Query for CatalogServiceOwners {
    const METHOD: &'static str = "Catalog.ServiceOwners";
    type Answer = Vec<String>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        self.run_for(state, seen, &AllowAll)
    }

    fn run_for(&self, state: &State, seen: &mut ReadSet, may: &dyn Authorizer) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::Nodes);
        seen.note(Topic::Services);
        let names = state.services_with_id(&self.service_id, may).map(|(node, _)| &node.node);
        let names = names.filter(|name| may.allows(Need::read(Resource::Node(name)))).take(NODES_MAX);
        Ok(Found::new(state.indexes.max(&["nodes", "services"]), names.cloned().collect()))
    }

    /// Only `run_for` sees the names of the services.
    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}
