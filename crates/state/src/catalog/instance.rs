//! One instance by its node and ID, for proxies that have no agent.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{Node, NodeService, SERF_HEALTH, fold, index};
use crate::health::PASSING;
use crate::{Error, Found, Query, ReadSet, State, Topic, config_entry};

/// It needs `service:read` on the instance, and no permission on its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceLookup {
    pub node_name: String,
    /// Used if there is no name.
    pub node_id: String,
    pub service_id: String,
    pub merge_central_config: bool,
}

impl InstanceLookup {
    fn node<'a>(&self, state: &'a State) -> Option<&'a Arc<Node>> {
        if self.node_name.is_empty() {
            state.catalog.node_by_id(&self.node_id)
        } else {
            state.node_by_name(&self.node_name)
        }
    }
}

impl Query for InstanceLookup {
    const METHOD: &'static str = "Catalog.Instance";
    /// `None` if there is no such node.
    type Answer = Option<(Arc<Node>, Option<Arc<NodeService>>)>;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        let service = self.node(state).and_then(|node| state.service_on(&node.node, &self.service_id));
        service.map_or(Ok(()), |service| Ok(may.require(Need::read(Resource::Service(&service.service)))?))
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let Some(node) = self.node(state) else {
            seen.note(if self.node_name.is_empty() { Topic::Nodes } else { Topic::Node(fold(&self.node_name)) });
            return Ok(Found::new(state.indexes.get(index::NODE_EXTINCTION), None));
        };
        let key = fold(&node.node);
        let (mut at, mut service) =
            (state.indexes.get(&index::of_node(&key)), state.service_on(&key, &self.service_id).cloned());
        seen.note(Topic::Node(key));
        let stored = service.as_ref().filter(|_| self.merge_central_config);
        if let Some((merged, index)) = stored.and_then(|service| config_entry::merged(state, seen, service)) {
            (service, at) = (Some(merged), at.max(index));
        }
        Ok(Found::new(at, Some((Arc::clone(node), service))))
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}

impl State {
    /// The number of servers that the catalog shows as alive.
    #[must_use]
    pub fn live_servers(&self) -> usize {
        let is_alive = |node: &str| self.check_on(node, SERF_HEALTH).is_some_and(|check| check.status == PASSING);
        self.catalog.instances_of(&fold("consul")).filter(|server| is_alive(&server.node)).count()
    }

    /// The number of proxies and gateways on nodes without an agent. The servers configure those.
    #[must_use]
    pub fn agentless_proxies(&self) -> usize {
        let agentless = self.catalog.nodes().filter(|(name, _)| self.check_on(name, SERF_HEALTH).is_none());
        let instances = agentless.flat_map(|(name, _)| self.catalog.instances_on(name));
        instances.filter(|instance| !instance.service.kind.is_empty()).count()
    }
}
