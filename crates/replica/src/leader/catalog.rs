//! Keeps the catalog in step with the members of the gossip pool: their nodes, the `serfHealth` check of each, and the
//! `consul` service of servers.
//!
//! The expected records are compared with the existing ones, and only differences are written.
//!
//! Invariants: the leader's own node is never removed; what others registered on a node is not touched; after a
//! restart no node is removed before its agent had time to join again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use go::Case as _;
use state::Command;
use state::catalog::{DeregisterRequest, Node, NodeService, RegisterRequest, SERF_HEALTH, Weights};
use state::coordinate::{Coord, Coordinate};
use state::health::HealthCheck;

use super::member::{Admission, GrpcPorts, Member, Status};
use super::{OwnNode, TaskContext};
use crate::Moment;

/// How long nodes registered before this leader's term have to rejoin the pool. Consul does not wait, because its Serf
/// rejoins before a leader is elected.
const REJOIN_NS: i64 = 60 * 1_000_000_000;
/// Large pools get more time: five minutes for 10,000 nodes.
const REJOIN_PER_NODE_NS: i64 = 30_000_000;
/// The nodes that one pass removes. Removing thousands with all their services at once would delay raft's heartbeats.
const REMOVALS_MAX: usize = 128;

const ALIVE: &str = "Agent alive and reachable";
const FAILED: &str = "Agent not live or unreachable";
const LEFT_OUT: &str = "A recovery has left this server out";

#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// When this leadership began, or when the leader has entered the pool after that.
    began: Moment,
    /// Members that were seen during this leadership, in lower case.
    met: BTreeSet<String>,
    /// The members that had left at the last pass.
    pub(super) left: BTreeSet<String>,
    /// The last pass has left nodes to remove.
    pub(super) is_unfinished: bool,
}

impl Catalog {
    pub(super) fn lead(&mut self, now: Moment) {
        *self = Catalog { began: now, ..Catalog::default() };
    }

    /// The commands that update the catalog, each with the name of the member that it is about.
    pub(super) fn differences(&mut self, look: &TaskContext<'_>) -> Vec<(Command, String)> {
        let Some(own) = &look.settings.node else { return Vec::new() };
        let mut commands = own_node(look, own);
        let own = &own.node.node;
        if look.members.is_empty() {
            // This server has not entered the pool yet.
            return commands;
        }
        let left = look.members.iter().filter(|member| member.status == Status::Left);
        self.left = left.map(|member| member.name.clone()).collect();

        for member in look.members.iter().filter(|member| member.name != *own) {
            // Such a server cannot report its checks.
            let is_kept_out = member.server.is_some() && look.servers.keeps_out(look.state, &member.id);
            let critical = |output| match look.state.node_by_name(&member.name) {
                Some(_) => register(look, member, "critical", output),
                // Compat: a failed member is not added to the catalog if it is not there yet.
                None => Vec::new(),
            };

            let changes = match member.status {
                Status::Alive | Status::Leaving if is_kept_out => {
                    // Its name may belong to a successor.
                    if other_holder(look, &member.name, &member.id).is_some() { Vec::new() } else { critical(LEFT_OUT) }
                }
                Status::Alive | Status::Leaving => register(look, member, "passing", ALIVE),
                Status::Failed => critical(FAILED),
                Status::Left if other_holder(look, &member.name, &member.id).is_some() => Vec::new(),
                Status::Left => look.state.departure(&look.settings.datacenter, &member.name),
            };
            commands.extend(changes.into_iter().map(|command| (command, member.name.clone())));
        }
        commands.extend(self.removals(look, own));
        commands
    }

    /// Removes the nodes of agents that gossip does not know.
    fn removals(&mut self, look: &TaskContext<'_>, own: &str) -> Vec<(Command, String)> {
        let registered: Vec<&str> =
            look.state.members_registered().filter(|name| !name.eq_ignore_ascii_case(own)).collect();
        let rejoin_ns = REJOIN_NS.max(REJOIN_PER_NODE_NS.saturating_mul(registered.len() as i64));
        if look.members.len() == 1 && look.servers.voters() > 1 {
            // This server is outside of the pool, so it cannot tell which agents are gone.
            self.began = look.now;
        }
        let has_had_time = look.now >= self.began.after_ns(rejoin_ns);
        // Compat: names in the catalog are case-insensitive.
        let known = look.members.iter().map(|member| member.name.lower_case()).collect();
        let met_before = std::mem::replace(&mut self.met, known);
        let mut commands = Vec::new();
        self.is_unfinished = false;
        for name in registered {
            if self.met.contains(name) || !(has_had_time || met_before.contains(name)) {
                continue;
            }
            if commands.len() < REMOVALS_MAX {
                let removal = look.state.departure(&look.settings.datacenter, name);
                commands.extend(removal.into_iter().map(|command| (command, name.to_owned())));
            } else {
                self.met.insert(name.to_owned());
                self.is_unfinished = true;
            }
        }
        commands
    }
}

fn serf_health(node: &str, status: &str, output: &str) -> HealthCheck {
    HealthCheck {
        node: node.to_owned(),
        check_id: SERF_HEALTH.to_owned(),
        name: "Serf Health Status".to_owned(),
        status: status.to_owned(),
        output: output.to_owned(),
        ..HealthCheck::default()
    }
}

/// The leader registers itself with everything that it knows of its node.
fn own_node(look: &TaskContext<'_>, own: &OwnNode) -> Vec<(Command, String)> {
    let (state, node) = (look.state, &own.node);
    let service = consul_service(own.port, own.grpc_ports, &own.version, false);
    let check = serf_health(&node.node, "passing", ALIVE);
    let mut commands = Vec::new();
    let is_there = state.node_by_name(&node.node).is_some_and(|known| known.same_content(node))
        && state.service_on(&node.node, &service.id).is_some_and(|known| known.same_content(&service))
        && state.check_on(&node.node, SERF_HEALTH).is_some_and(|known| known.same_content(&check));
    if !is_there {
        commands.extend(release_name(look, &node.node, &node.id));
        commands.push(Command::Register(RegisterRequest {
            datacenter: node.datacenter.clone(),
            id: node.id.clone(),
            node: node.node.clone(),
            address: node.address.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            node_meta: node.meta.clone(),
            locality: node.locality.clone(),
            service: Some(Arc::new(service)),
            check: Some(check),
            ..RegisterRequest::default()
        }));
    }
    // A node that is alone in its pool is at the origin. The catalog should have that coordinate.
    if own.has_coordinate && !state.has_coordinate(&node.node) {
        let coord = Some(Coord::default());
        let origin = Coordinate { node: node.node.clone(), coord, ..Coordinate::default() };
        commands.push(Command::CoordinateBatchUpdate(vec![origin]));
    }
    commands.into_iter().map(|command| (command, node.node.clone())).collect()
}

/// Registers another member if its records in the catalog are missing or outdated.
fn register(look: &TaskContext<'_>, member: &Member, status: &str, output: &str) -> Vec<Command> {
    let state = look.state;
    let address = member.address.to_string();
    let is_former = member.server.as_ref().is_some_and(|server| server.admission == Admission::FormerConsul);
    if is_former && state.service_on(&member.name, "consul").is_some() {
        let (datacenter, node) = (look.settings.datacenter.clone(), member.name.clone());
        let request = DeregisterRequest { datacenter, node, service_id: "consul".to_owned(), ..Default::default() };
        return vec![Command::Deregister(request)];
    }
    let service =
        member.server.as_ref().filter(|_| !is_former).map(|server| {
            consul_service(server.address.port(), server.grpc_ports, &member.version, server.read_replica)
        });
    let check = serf_health(&member.name, status, output);
    let released = if member.status == Status::Alive { release_name(look, &member.name, &member.id) } else { None };
    let is_there = released.is_none()
        && state.node_by_name(&member.name).is_some_and(|known| known.address == address)
        && state.check_on(&member.name, SERF_HEALTH).is_some_and(|known| known.same_content(&check))
        && service.as_ref().is_none_or(|service| {
            state.service_on(&member.name, &service.id).is_some_and(|known| known.same_content(service))
        });
    if is_there {
        return Vec::new();
    }
    let request = RegisterRequest {
        datacenter: look.settings.datacenter.clone(),
        id: member.id.clone(),
        node: member.name.clone(),
        address,
        node_meta: Some([("consul-version".to_owned(), member.version.clone())].into()),
        service: service.map(Arc::new),
        check: Some(check),
        // Keep the node's data from its own agent, unless that was the agent of an earlier installation.
        skip_node_update: released.is_none(),
        ..RegisterRequest::default()
    };
    released.into_iter().chain([Command::Register(request)]).collect()
}

/// A reinstalled machine has its old name but a new id. The catalog reserves a name while `serfHealth` is passing, so
/// the old record must be marked as failed before it can be replaced.
fn release_name(look: &TaskContext<'_>, name: &str, id: &str) -> Option<Command> {
    other_holder(look, name, id).map(|known| {
        Command::Register(RegisterRequest {
            datacenter: look.settings.datacenter.clone(),
            node: known.node.clone(),
            address: known.address.clone(),
            check: Some(serf_health(&known.node, "critical", FAILED)),
            skip_node_update: true,
            ..RegisterRequest::default()
        })
    })
}

/// The node with this name, if it belongs to another installation.
fn other_holder<'a>(look: &TaskContext<'a>, name: &str, id: &str) -> Option<&'a Arc<Node>> {
    let known = look.state.node_by_name(name)?;
    (!id.is_empty() && !known.id.is_empty() && !known.id.eq_ignore_ascii_case(id)).then_some(known)
}

/// The service that every server has.
fn consul_service(port: u16, grpc: GrpcPorts, version: &str, is_replica: bool) -> NodeService {
    let is_replica = if is_replica { "true" } else { "false" };
    let served =
        [("grpc_port", grpc.plaintext), ("grpc_tls_port", grpc.tls)].into_iter().filter(|(_, port)| *port != 0);
    let meta: BTreeMap<String, String> = [
        ("non_voter", is_replica),
        ("raft_version", "3"),
        ("read_replica", is_replica),
        ("serf_protocol_current", "2"),
        ("serf_protocol_max", "5"),
        ("serf_protocol_min", "1"),
        ("version", version),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .chain(served.map(|(key, port)| (key.to_owned(), port.to_string())))
    .collect();
    NodeService {
        id: "consul".to_owned(),
        service: "consul".to_owned(),
        port: i64::from(port),
        meta: Some(meta),
        weights: Some(Weights { passing: 1, warning: 1 }),
        ..NodeService::default()
    }
}

#[cfg(test)]
mod tests {
    use state::catalog::SERF_HEALTH;
    use state::session::{CREATE, DESTROY, Session, SessionRequest};
    use state::{Command, Index, Outcome};

    use super::Catalog;
    use crate::leader::member::Status;
    use crate::leader::tests::{Scene, at, client, id, server};

    /// Writes the differences and returns their number.
    fn reconcile(catalog: &mut Catalog, scene: &mut Scene) -> usize {
        let commands = catalog.differences(&scene.look());
        let count = commands.len();
        for (mut command, name) in commands {
            command.prepare(&scene.state).unwrap();
            let index = Index(scene.state.applied().0 + 1);
            let outcome = scene.state.apply(index, command).outcome;
            assert!(!matches!(outcome, Outcome::Failed(_)), "{name}: {outcome:?}");
        }
        count
    }

    fn health(scene: &Scene, node: &str) -> Option<String> {
        scene.state.check_on(node, SERF_HEALTH).map(|check| check.status.clone())
    }

    #[test]
    fn the_catalog_follows_the_members_and_is_then_left_alone() {
        let (mut catalog, mut scene) = (Catalog::default(), Scene::with_node("a"));
        scene.members = vec![server("a"), server("b"), client("c")];
        assert!(reconcile(&mut catalog, &mut scene) > 2);
        assert_eq!(health(&scene, "c").as_deref(), Some("passing"));
        assert!(scene.state.service_on("b", "consul").is_some() && scene.state.service_on("c", "consul").is_none());
        assert_eq!(reconcile(&mut catalog, &mut scene), 0, "nothing differs, so nothing is written");
        scene.members[2].status = Status::Failed;
        assert_eq!(reconcile(&mut catalog, &mut scene), 1);
        assert_eq!(health(&scene, "c").as_deref(), Some("critical"));
        let mut stranger = client("d");
        stranger.status = Status::Failed;
        scene.members.push(stranger);
        assert_eq!(reconcile(&mut catalog, &mut scene), 0, "it was never seen alive");
        scene.members[2].status = Status::Left;
        reconcile(&mut catalog, &mut scene);
        assert!(scene.state.node_by_name("c").is_none());
    }

    #[test]
    fn a_member_that_has_left_does_not_take_the_node_of_its_successor_along() {
        let (mut catalog, mut scene) = (Catalog::default(), Scene::with_node("a"));
        scene.members = vec![server("a"), client("c")];
        reconcile(&mut catalog, &mut scene);

        scene.members[1].id = id("x");
        scene.members[1].status = Status::Left;
        assert_eq!(reconcile(&mut catalog, &mut scene), 0);
    }

    #[test]
    fn a_former_server_of_consul_is_no_instance() {
        let (mut catalog, mut scene) = (Catalog::default(), Scene::with_node("a"));
        scene.members = vec![server("a"), server("b")];
        reconcile(&mut catalog, &mut scene);
        scene.members[1].server.as_mut().unwrap().admission = super::Admission::FormerConsul;
        assert_eq!([(); 2].map(|()| reconcile(&mut catalog, &mut scene)), [1, 0]);
        assert!(scene.state.service_on("b", "consul").is_none());
    }

    #[test]
    fn the_consul_service_names_the_grpc_ports_that_are_served() {
        let (mut catalog, mut scene) = (Catalog::default(), Scene::with_node("a"));
        scene.members = vec![server("a"), server("b")];
        scene.members[1].server.as_mut().unwrap().grpc_ports.tls = 8503;
        reconcile(&mut catalog, &mut scene);
        let meta = scene.state.service_on("b", "consul").unwrap().meta.clone().unwrap();
        assert_eq!((meta.get("grpc_port"), &*meta["grpc_tls_port"]), (None, "8503"));
    }

    #[test]
    fn known_nodes_have_time_to_rejoin_after_a_restart() {
        let (mut catalog, mut scene) = (Catalog::default(), Scene::with_node("a"));
        scene.members = vec![server("a"), client("c"), client("d")];
        reconcile(&mut catalog, &mut scene);
        // Another leader, which has not seen all members yet.
        catalog.lead(at(100));
        scene.now = at(101);
        scene.members.pop();
        assert_eq!(reconcile(&mut catalog, &mut scene), 0);
        // A member that it has seen, and that gossip has forgotten since, is removed at once.
        scene.members.pop();
        assert_eq!(reconcile(&mut catalog, &mut scene), 1);
        assert!(scene.state.node_by_name("c").is_none() && scene.state.node_by_name("d").is_some());
        scene.now = at(160);
        assert_eq!(reconcile(&mut catalog, &mut scene), 1);
        assert!(scene.state.node_by_name("d").is_none());
    }

    #[test]
    fn a_leader_outside_of_the_pool_removes_no_node() {
        let mut catalog = Catalog::default();
        let mut scene = Scene { settings: Scene::with_node("a").settings, ..Scene::with_servers(&["a", "b", "c"]) };
        scene.members.push(client("d"));
        reconcile(&mut catalog, &mut scene);

        catalog.lead(at(100));
        scene.members.truncate(1);
        scene.now = at(1000);
        assert_eq!(reconcile(&mut catalog, &mut scene), 0);

        // The time to rejoin begins when it meets the others.
        scene.members.extend([server("b"), server("c")]);
        for (second, removed) in [(1059, 0), (1060, 1)] {
            scene.now = at(second);
            assert_eq!(reconcile(&mut catalog, &mut scene), removed);
        }
    }

    #[test]
    fn a_large_pool_has_more_time_to_rejoin_and_is_removed_in_steps() {
        let (mut catalog, mut scene) = (Catalog::default(), Scene::with_node("a"));
        scene.members = [server("a")].into_iter().chain((0..3000).map(|at| client(&format!("C{at}")))).collect();
        reconcile(&mut catalog, &mut scene);
        catalog.lead(at(100));
        scene.members.truncate(2801);
        for (second, removed, is_unfinished) in [(189, 0, false), (190, 128, true), (191, 72, false)] {
            scene.now = at(second);
            assert_eq!((reconcile(&mut catalog, &mut scene), catalog.is_unfinished), (removed, is_unfinished));
        }
    }

    #[test]
    fn a_lock_that_depends_on_no_check_outlives_its_node() {
        let (mut catalog, mut scene) = (Catalog::default(), Scene::with_node("a"));
        scene.members = vec![server("a"), server("b")];
        reconcile(&mut catalog, &mut scene);
        let create = |id: &str, node_checks: &[&str]| {
            let node_checks = Some(node_checks.iter().map(|check| (*check).to_owned()).collect());
            let session =
                Session { id: id.into(), node: "b".into(), ttl: "30s".into(), node_checks, ..Session::default() };
            Command::Session(SessionRequest { op: CREATE.into(), session, ..SessionRequest::default() })
        };
        for command in [create("free", &[]), create("bound", &[SERF_HEALTH])] {
            let index = Index(scene.state.applied().0 + 1);
            assert!(!matches!(scene.state.apply(index, command).outcome, Outcome::Failed(_)));
        }
        // Forced out, or removed by autopilot.
        scene.members[1].status = Status::Left;
        reconcile(&mut catalog, &mut scene);
        assert!(scene.state.session_by_id("free").is_some() && scene.state.session_by_id("bound").is_none());
        assert!(scene.state.service_on("b", "consul").is_none());
        assert_eq!(reconcile(&mut catalog, &mut scene), 0);
        let session = Session { id: "free".into(), ..Session::default() };
        let destroy = SessionRequest { op: DESTROY.into(), session, ..SessionRequest::default() };
        scene.state.apply(Index(scene.state.applied().0 + 1), Command::Session(destroy));
        reconcile(&mut catalog, &mut scene);
        assert!(scene.state.node_by_name("b").is_none());
    }

    #[test]
    fn a_reinstalled_machine_replaces_its_old_record() {
        let (mut catalog, mut scene) = (Catalog::default(), Scene::with_node("a"));
        scene.members = vec![server("a"), client("c")];
        reconcile(&mut catalog, &mut scene);
        scene.members[1].id = id("c2");
        reconcile(&mut catalog, &mut scene);
        assert_eq!(scene.state.node_by_name("c").unwrap().id, id("c2"));
        assert_eq!(health(&scene, "c").as_deref(), Some("passing"));
        assert_eq!(reconcile(&mut catalog, &mut scene), 0);
        // The leader's own machine, too: its state may come from an archive.
        scene.settings.node.as_mut().unwrap().node.id = id("a2");
        reconcile(&mut catalog, &mut scene);
        assert_eq!(scene.state.node_by_name("a").unwrap().id, id("a2"));
    }
}
