//! What an operator must know about the catalog before a take-over, and before Consul's servers stop.

use crate::State;
use crate::catalog::{SERF_HEALTH, fold};
use crate::health::PASSING;
use crate::session::Session;

impl State {
    /// The nodes whose agents the catalog shows as alive.
    pub fn live_members(&self) -> impl Iterator<Item = &str> {
        let is_alive = |node: &&str| self.check_on(node, SERF_HEALTH).is_some_and(|check| check.status == PASSING);
        self.members_registered().filter(is_alive)
    }

    /// The nodes without an agent that have proxies or gateways. Only Consul Dataplane can configure those.
    pub fn nodes_with_agentless_proxies(&self) -> impl Iterator<Item = &str> {
        let agentless = self.catalog.nodes().filter(|(name, _)| self.check_on(name, SERF_HEALTH).is_none());
        let has_proxy = |name| self.catalog.instances_on(name).any(|instance| !instance.service.kind.is_empty());
        agentless.filter(move |(name, _)| has_proxy(name)).map(|(_, node)| &*node.node)
    }

    /// The IDs of the services and the sessions that end when this server's node leaves.
    #[must_use]
    pub fn ending_with(&self, server: &str) -> (Vec<&str>, Vec<&Session>) {
        let node = fold(server);
        let services = self.catalog.instances_on(&node).map(|instance| &*instance.service.id);
        let sessions = self.session.iter().filter(|session| fold(&session.node) == node);
        (services.filter(|id| *id != "consul").collect(), sessions.map(|session| &**session).collect())
    }
}
