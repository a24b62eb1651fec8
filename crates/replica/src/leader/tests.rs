//! Shared code for the tests of the leader's tasks, and tests of how they run together.

use std::collections::BTreeMap;

use acl::Secret;
use state::catalog::{Node, NodeService, RegisterRequest};
use state::{Command, Index, Outcome, State};
use wire::time::GoTime;

use super::{
    ActionKind, Admission, Member, OwnNode, Progress, Report, ServerMember, Settings, Status, TaskContext, Tasks,
    autopilot,
};
use crate::{Configuration, Error, Moment, number_of};

pub(crate) const SECOND: i64 = 1_000_000_000;
pub(crate) const MILLISECOND: i64 = 1_000_000;

pub(crate) fn at(seconds: i64) -> Moment {
    Moment(0).after_ns(seconds * SECOND)
}

/// The node id of a name.
pub(crate) fn id(name: &str) -> String {
    format!("00000000-0000-4000-8000-{:012x}", number_of(name) & 0xffff_ffff_ffff)
}

pub(crate) fn client(name: &str) -> Member {
    let address = "10.0.0.1".parse().unwrap();
    let version = "1.22.0".to_owned();
    Member { name: name.to_owned(), id: id(name), address, version, status: Status::Alive, server: None }
}

/// A server at an address of its own.
pub(crate) fn server(name: &str) -> Member {
    let address: std::net::IpAddr = [10, 0, 1, name.as_bytes()[0]].into();
    let server = ServerMember {
        level: state::Level::LATEST,
        build: String::new(),
        address: (address, 8300).into(),
        grpc_ports: Default::default(),
        read_replica: false,
        bootstrap: false,
        admission: Admission::New,
    };
    Member { address, server: Some(server), ..client(name) }
}

/// The inputs of a task. Server `a` is the leader.
#[derive(Default)]
pub(crate) struct Scene {
    pub state: State,
    pub servers: Configuration,
    pub members: Vec<Member>,
    pub settings: Settings,
    pub progress: BTreeMap<u64, Progress>,
    pub now: Moment,
}

impl Scene {
    /// The leader has a node for the catalog.
    pub(crate) fn with_node(name: &str) -> Self {
        let node = Node { id: id(name), node: name.to_owned(), address: "10.0.1.97".to_owned(), ..Node::default() };
        let own = OwnNode {
            node,
            port: 8300,
            grpc_ports: Default::default(),
            version: "1.22.0".to_owned(),
            has_coordinate: true,
        };
        let servers = Configuration::founding(7, [(id(name), address(&server(name)))]);
        Scene { settings: Settings { node: Some(own), ..Settings::default() }, servers, ..Scene::default() }
    }

    /// Voters that are alive and up to date.
    pub(crate) fn with_servers(names: &[&str]) -> Self {
        let members: Vec<Member> = names.iter().map(|name| server(name)).collect();
        let founders = members.iter().map(|member| (member.id.clone(), address(member)));
        let servers = Configuration::founding(7, founders);
        let progress = servers
            .peers
            .keys()
            .map(|number| (*number, Progress { last_index: 1000, silent_ns: Some(0), sender: None }));
        Scene { progress: progress.collect(), members, servers, ..Scene::default() }
    }

    pub(crate) fn progress_of(&mut self, name: &str) -> &mut Progress {
        self.progress.entry(number_of(&id(name))).or_default()
    }

    pub(crate) fn look(&self) -> TaskContext<'_> {
        TaskContext {
            state: &self.state,
            servers: &self.servers,
            members: &self.members,
            settings: &self.settings,
            progress: &self.progress,
            leader: number_of(&id("a")),
            last_term: 2,
            seed: 7,
            now: self.now,
            wall: GoTime::from_unix(1000, 0),
            steady: GoTime::from_unix(1000, 0),
        }
    }
}

pub(crate) fn address(member: &Member) -> String {
    member.server.as_ref().map(|server| server.address.to_string()).unwrap_or_default()
}

/// Runs the tasks until nothing is due at this moment; returns how many commands were applied.
fn settle(tasks: &mut Tasks, scene: &mut Scene) -> usize {
    let mut number = 0;
    while !tasks.are_done(scene.now) {
        let (actions, _) = tasks.due(&scene.look());
        for action in actions {
            number += 1;
            let ActionKind::Write(command) = &action.what else { panic!("{action:?}") };
            let mut command = command.clone();
            command.prepare(&scene.state).unwrap();
            tasks.note_proposed(number, action);
            let outcome = scene.state.apply(Index(scene.state.applied().0 + 1), command).outcome;
            let complaint = tasks.answered(number, Ok(Some(&outcome)), scene.now);
            assert_eq!(complaint, None);
        }
        assert!(number < 100, "it comes to an end");
    }
    usize::try_from(number).unwrap()
}

#[test]
fn single_server_finishes_its_tasks_before_serving() {
    let mut scene = Scene::with_node("a");
    scene.settings.acls = Some(Secret::new("root"));
    scene.settings.autopilot = Some(Default::default());
    let mut tasks = Tasks::new(&scene.state, scene.now);
    assert!(settle(&mut tasks, &mut scene) >= 5);
    assert!(scene.state.acl_token_by_secret("root").is_some());
    assert!(scene.state.autopilot_config().is_some() && scene.state.service_on("a", "consul").is_some());
    // Its members are known a moment later, which changes nothing.
    scene.members = vec![server("a")];
    tasks.members_changed(1, scene.now);
    scene.now = at(1);
    assert_eq!(settle(&mut tasks, &mut scene), 0);
}

#[test]
fn what_an_agent_registers_after_its_leave_is_removed_unless_it_has_returned() {
    for (status, is_kept) in [(Status::Left, false), (Status::Alive, true)] {
        let mut scene = Scene::with_node("a");
        scene.members = vec![server("a"), Member { status: Status::Left, ..client("c") }];
        let mut tasks = Tasks::new(&scene.state, scene.now);
        settle(&mut tasks, &mut scene);

        let service = Some(NodeService { id: "web".into(), service: "web".into(), ..NodeService::default() }.into());
        let late = RegisterRequest { node: "c".into(), address: "10.0.0.1".into(), service, ..Default::default() };
        scene.state.apply(Index(scene.state.applied().0 + 1), Command::Register(late));
        tasks.node_registered("c", scene.now);

        scene.now = at(2);
        settle(&mut tasks, &mut scene);
        scene.members[1].status = status;
        scene.now = at(3);
        settle(&mut tasks, &mut scene);
        assert_eq!(scene.state.service_on("c", "web").is_some(), is_kept);
    }
}

#[test]
fn pending_proposals_are_not_repeated() {
    let mut scene = Scene::with_node("a");
    let mut tasks = Tasks::new(&scene.state, scene.now);
    let (actions, _) = tasks.due(&scene.look());
    let count = actions.len();
    for (number, action) in actions.into_iter().enumerate() {
        tasks.note_proposed(number as u64, action);
    }
    scene.members = vec![server("a"), client("c")];
    tasks.members_changed(2, scene.now);
    scene.now = at(1);
    assert!(tasks.due(&scene.look()).0.is_empty());
    for number in 0..count as u64 {
        tasks.answered(number, Ok(Some(&Outcome::Done)), scene.now);
    }
    assert!(!tasks.due(&scene.look()).0.is_empty());
}

#[test]
fn rejected_proposals_are_logged_and_backed_off() {
    let mut scene = Scene::with_node("a");
    scene.state.apply(Index(1), state::virtual_ip::enabling(&scene.state).unwrap());
    scene.state.apply(Index(2), super::epoch::missing(&scene.look()).unwrap());
    let mut tasks = Tasks::new(&scene.state, scene.now);
    let (actions, _) = tasks.due(&scene.look());
    for (number, action) in actions.into_iter().enumerate() {
        tasks.note_proposed(number as u64, action);
        let refused = Outcome::Failed(state::Error::failed("no"));
        let notice = tasks.answered(number as u64, Ok(Some(&refused)), scene.now).unwrap();
        assert_eq!((notice.is_error, notice.text.as_str()), (true, "failed to reconcile member a: no"));
    }
    scene.now = at(59);
    assert!(tasks.due(&scene.look()).0.is_empty());
    scene.now = at(60);
    assert!(!tasks.due(&scene.look()).0.is_empty());
    // A store without room is tried again soon.
    tasks.not_stored(scene.now);
    scene.now = at(61);
    assert!(!tasks.due(&scene.look()).0.is_empty());
}

#[test]
fn a_change_that_cannot_be_made_yet_is_tried_again() {
    let mut scene = Scene::with_servers(&["a", "b", "c"]);
    scene.members.push(server("d"));
    let mut tasks = Tasks::new(&scene.state, scene.now);
    let (mut actions, _) = tasks.due(&scene.look());
    let action = actions.pop().unwrap();
    assert_eq!(tasks.note_refused(action, &Error::ChangePending, scene.now), None);
    scene.now = at(1);
    assert_eq!(tasks.due(&scene.look()).0.len(), 1);
    let report: Report = tasks.report(&scene.look());
    assert_eq!((report.servers.len(), report.failure_tolerance), (3, 1));
    assert_eq!(autopilot::servers(&scene.look(), &Default::default()).len(), 4);
}

#[test]
fn a_server_below_the_feature_level_is_not_added() {
    let run = |level| {
        let (mut scene, mut newcomer) = (Scene::with_servers(&["a", "b", "c"]), server("d"));
        newcomer.server.as_mut().unwrap().level = level;
        scene.members.push(newcomer);
        let (actions, notices) = Tasks::new(&scene.state, scene.now).due(&scene.look());
        let is_added = actions.iter().any(|action| matches!(action.what, ActionKind::Change(_)));
        (is_added, notices.iter().any(|notice| notice.text.contains("it supports feature level 2")))
    };
    assert_eq!(run(state::Level::LATEST), (true, false));
    assert_eq!(run(state::Level::MESH), (false, true));
}
