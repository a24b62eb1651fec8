//! What happens to a node whose agent has left the cluster: by itself, by `force-leave` or by autopilot.
//!
//! Its services, its checks and the node itself are removed. The exception is a node with a session that is bound to no
//! checks and has a TTL: its owner may have lost only the local agent, and may renew the session through another one.
//! Such a session keeps its node until it ends. In Consul it ends with the node, and other sessions can take its
//! locks.

use super::Session;
use crate::catalog::{DeregisterRequest, RegisterRequest, SERF_HEALTH, fold};
use crate::health::HealthCheck;
use crate::{Command, State};

/// The output of the node's gossip check, as for a member that failed.
const UNREACHABLE: &str = "Agent not live or unreachable";

impl Session {
    /// Whether the session depends only on its TTL.
    fn lasts(&self) -> bool {
        self.ttl_ns() > 0 && self.check_ids().next().is_none()
    }
}

impl State {
    /// The commands to remove a node whose agent has left from the catalog. Call this again later: the node stays while
    /// a session needs it.
    #[must_use]
    pub fn departure(&self, datacenter: &str, name: &str) -> Vec<Command> {
        let Some(node) = self.node_by_name(name) else { return Vec::new() };
        let remove = |service_id: &str, check_id: &str| {
            let (service_id, check_id) = (service_id.to_owned(), check_id.to_owned());
            let (datacenter, node) = (datacenter.to_owned(), node.node.clone());
            Command::Deregister(DeregisterRequest { datacenter, node, service_id, check_id, ..Default::default() })
        };
        if !self.session.of_node(name).any(|session| session.lasts()) {
            return vec![remove("", "")];
        }
        let key = fold(name);
        let services = self.catalog.instances_on(&key).map(|instance| remove(&instance.service.id, ""));
        let own = self.health.on_node(&key).filter(|check| check.service_id.is_empty());
        let (gossip, others): (Vec<_>, Vec<_>) = own.partition(|check| check.check_id == SERF_HEALTH);
        let others = others.into_iter().map(|check| remove("", &check.check_id));
        // This ends the sessions that depend on the node's health.
        let failed = gossip.into_iter().filter(|check| check.status != "critical").map(|check| {
            let (status, output) = ("critical".to_owned(), UNREACHABLE.to_owned());
            Command::Register(RegisterRequest {
                datacenter: datacenter.to_owned(),
                node: node.node.clone(),
                address: node.address.clone(),
                check: Some(HealthCheck { status, output, ..HealthCheck::clone(check) }),
                skip_node_update: true,
                ..RegisterRequest::default()
            })
        });
        services.chain(others).chain(failed).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::SERF_HEALTH;
    use crate::catalog::{NodeService, RegisterRequest};
    use crate::health::HealthCheck;
    use crate::kv::{Entry, KvsRequest, Op};
    use crate::session::{CREATE, DESTROY, Session, SessionRequest};
    use crate::{Command, Index, Outcome, State};

    struct World {
        state: State,
        index: u64,
    }

    impl World {
        /// A node with its gossip check, another check and a service.
        fn new() -> World {
            let mut world = World { state: State::default(), index: 0 };
            let check = |id: &str| HealthCheck {
                node: "n".to_owned(),
                check_id: id.to_owned(),
                status: "passing".to_owned(),
                ..HealthCheck::default()
            };
            let service = NodeService { id: "web".to_owned(), service: "web".to_owned(), ..NodeService::default() };
            world.apply(Command::Register(RegisterRequest {
                node: "n".to_owned(),
                address: "10.0.0.1".to_owned(),
                service: Some(Arc::new(service)),
                checks: vec![check(SERF_HEALTH), check("disk")],
                ..RegisterRequest::default()
            }));
            world
        }

        fn apply(&mut self, command: Command) {
            self.index += 1;
            let outcome = self.state.apply(Index(self.index), command).outcome;
            assert!(!matches!(outcome, Outcome::Failed(_) | Outcome::Decided(false)), "{outcome:?}");
        }

        /// Creates a session that locks the key of the same name.
        fn session(&mut self, id: &str, ttl: &str, checks: &[&str]) {
            let node_checks = Some(checks.iter().map(|check| (*check).to_owned()).collect());
            let (id, node, ttl) = (id.to_owned(), "N".to_owned(), ttl.to_owned());
            let session = Session { id: id.clone(), node, ttl, node_checks, ..Session::default() };
            self.apply(Command::Session(SessionRequest { op: CREATE.to_owned(), session, ..Default::default() }));
            let dir_ent = Entry { key: id.as_str().into(), session: id.into(), ..Entry::default() };
            self.apply(Command::Kvs(KvsRequest { op: Op::Lock, dir_ent, ..KvsRequest::default() }));
        }

        /// The agent has left: applies the commands for its departure.
        fn depart(&mut self) {
            for command in self.state.departure("dc1", "n") {
                self.apply(command);
            }
        }

        fn holders(&self) -> Vec<&str> {
            self.state.kv.below(b"").map(|entry| &*entry.session).collect()
        }
    }

    #[test]
    fn a_session_that_depends_on_its_ttl_alone_outlives_its_agent() {
        let mut world = World::new();
        world.session("a-lasts", "10s", &[]);
        world.session("b-node", "10s", &[SERF_HEALTH]);
        world.session("c-check", "10s", &["disk"]);
        world.depart();
        assert_eq!(world.holders(), ["a-lasts", "", ""]);
        let state = &world.state;
        assert!(state.service_on("n", "web").is_none() && state.check_on("n", "disk").is_none());
        assert_eq!(state.check_on("n", SERF_HEALTH).unwrap().status, "critical");
        assert!(state.departure("dc1", "n").is_empty(), "what was done is not done again");
        let session = Session { id: "a-lasts".to_owned(), ..Session::default() };
        world.apply(Command::Session(SessionRequest { op: DESTROY.to_owned(), session, ..Default::default() }));
        world.depart();
        assert!(world.state.node_by_name("n").is_none());
        assert!(world.state.departure("dc1", "n").is_empty());
    }

    #[test]
    fn other_sessions_go_with_the_node() {
        let mut world = World::new();
        // Without a TTL nothing would ever end it.
        world.session("forever", "", &[]);
        world.session("node", "10s", &[SERF_HEALTH]);
        world.depart();
        assert!(world.state.node_by_name("n").is_none());
        assert_eq!(world.holders(), ["", ""]);
    }
}
