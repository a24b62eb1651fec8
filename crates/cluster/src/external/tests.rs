//! A board with simulated agents and a real state. Time passes in steps of 100 ms.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, ForwardedToken, Secret};
use serde_json::{Value, json};
use state::health::{CRITICAL, HealthCheck, PASSING};
use state::txn::TxnRequest;
use state::{Command, Index, Outcome, State};
use tokio::time::Instant;

use super::RunResult::{self, Critical, Passing, Refused};
use super::board::{Beat, Board, Write};
use super::{FetchChecks, Report, list};

struct Checker {
    may: Arc<dyn Authorizer>,
    /// What each of its runs finds. With `None`, it calls but never reports.
    finds: Option<RunResult>,
    reports: Vec<Report>,
}

struct World {
    state: State,
    board: Board,
    now: Instant,
    agents: BTreeMap<&'static str, Checker>,
    writes: usize,
    /// When each address was last checked.
    runs: BTreeMap<String, Instant>,
    /// Whether any check has been written as critical.
    has_failed: bool,
}

impl World {
    fn new(agents: &[&'static str]) -> Self {
        let checker = || Checker { may: Arc::new(AllowAll), finds: Some(Passing), reports: Vec::new() };
        let (now, agents) = (Instant::now(), agents.iter().map(|name| (*name, checker())).collect());
        let (state, board, runs) = (State::default(), Board::new(now, 1), BTreeMap::new());
        World { state, board, now, agents, writes: 0, runs, has_failed: false }
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.state.apply(Index(self.state.applied().0 + 1), command).outcome
    }

    fn register(&mut self, id: &str, status: &str, definition: &Value) {
        let check = json!({"Node": "Far", "CheckID": id, "ServiceID": id, "Status": status, "Definition": definition});
        let request = json!({
            "Node": "Far", "Address": "10.0.0.1", "NodeMeta": {"external-node": "true"},
            "Service": {"ID": id, "Service": id}, "Checks": [check],
        });
        self.apply(Command::Register(serde_json::from_value(request).unwrap()));
    }

    fn with_checks(mut self, count: usize, status: &str, remove_after: &str) -> Self {
        for id in (0..count).map(|number| number.to_string()) {
            self.register(
                &id,
                status,
                &json!({"TCP": id, "Interval": "10s", "DeregisterCriticalServiceAfter": remove_after}),
            );
        }
        self
    }

    fn set(&mut self, agents: &[&str], finds: Option<RunResult>) {
        agents.iter().for_each(|name| self.agents.get_mut(*name).unwrap().finds = finds);
    }

    fn check(&self, id: &str) -> Option<&HealthCheck> {
        self.state.check_on("far", id).map(|check| &**check)
    }

    fn count(&self, status: &str, in_output: &str) -> usize {
        list(&self.state).0.values().filter(|check| check.status == status && check.output.contains(in_output)).count()
    }

    fn store(&mut self, Write { key, ops }: Write) {
        let Outcome::Txn(response) = self.apply(Command::Txn(TxnRequest { ops, ..TxnRequest::default() })) else {
            panic!()
        };
        let stored = response.results.into_iter().flatten().find_map(|result| result.check);
        self.has_failed |= stored.as_ref().is_some_and(|check| check.status == CRITICAL);
        self.writes += 1;
        self.board.written(&key, stored, self.now);
    }

    fn elect(&mut self) {
        self.board = Board::new(self.now, 2);
    }

    /// Returns the number of writes.
    fn run(&mut self, seconds: u64) -> usize {
        let before = self.writes;
        for _ in 0..seconds * 10 {
            self.now += Duration::from_millis(100);
            for (name, agent) in &mut self.agents {
                let request =
                    FetchChecks { node: (*name).into(), room: 100, reports: std::mem::take(&mut agent.reports) };
                for job in self.board.exchange(request, &agent.may, &self.state, self.now).unwrap() {
                    self.runs.insert(job.definition.tcp, self.now);
                    agent.reports.extend(agent.finds.map(|result| Report {
                        id: job.id,
                        result,
                        output: format!("run {}", job.id),
                    }));
                }
            }
            if self.board.is_ready(self.now) {
                self.board.follow(list(&self.state).0, &self.state, self.now);
            }
            self.board.tick(&self.state, self.now).into_iter().for_each(|write| self.store(write));
        }
        self.writes - before
    }

    fn beat(&mut self, id: &str, status: &str) -> Beat {
        self.board.beat(&self.check(id).unwrap().clone(), status, "", &self.state, self.now)
    }
}

#[test]
fn checks_are_spread_and_then_cause_no_writes_even_across_an_election() {
    let mut world = World::new(&["a", "b", "c"]).with_checks(60, CRITICAL, "0s");
    assert_eq!(world.run(5), 60);
    for name in ["a", "b", "c"] {
        assert!(world.count(PASSING, &format!("Checked by {name}")) > 10, "{name}");
    }
    assert_eq!(world.run(30), 0);
    world.elect();
    assert_eq!(world.run(30), 0);
    assert!(world.runs.values().all(|at| world.now - *at <= Duration::from_secs(10)));
}

#[test]
fn only_the_checks_of_a_dead_agent_move() {
    let mut world = World::new(&["a", "b", "c"]).with_checks(60, PASSING, "0s");
    world.run(13);
    let share = world.count(PASSING, "by c");
    world.agents.remove("c");
    assert_eq!(world.run(15), share);
    assert_eq!((world.count(PASSING, "by c"), world.has_failed), (0, false));
}

#[test]
fn one_broken_network_hides_nothing_and_keeps_nothing_hidden() {
    for fault in [Some(Critical), Some(Refused), None] {
        let mut world = World::new(&["a", "b"]).with_checks(20, PASSING, "1s");
        world.set(&["a"], fault);
        world.run(40);
        assert_eq!((world.count(PASSING, "by b"), world.has_failed, world.run(30)), (20, false, 0), "{fault:?}");
    }
    let mut world = World::new(&["a", "b", "c"]).with_checks(20, PASSING, "0s");
    world.set(&["a", "b", "c"], Some(Critical));
    world.run(5);
    assert_eq!((world.count(CRITICAL, "confirmed by"), world.run(60)), (20, 0));
    world.set(&["c"], Some(Passing));
    world.run(31);
    assert_eq!(world.count(PASSING, "by c"), 20);
}

#[test]
fn a_check_keeps_its_status_while_the_only_agent_with_its_network_is_away() {
    let mut world = World::new(&["a", "b"]).with_checks(1, CRITICAL, "0s");
    world.set(&["b"], Some(Refused));
    world.run(15);
    let away = world.agents.remove("a").unwrap();
    assert_eq!(world.run(30), 0);
    assert!(world.board.is_unattended(world.check("0").unwrap(), true, &world.state, world.now));
    world.agents.insert("a", Checker { finds: Some(Refused), ..away });
    assert_eq!([world.run(5), world.count(CRITICAL, "No agent may run")], [1, 1]);
}

#[test]
fn the_result_of_a_ping_goes_when_the_node_no_longer_asks_for_it() {
    let mut world = World::new(&["a"]);
    for (probe, has_check) in [("true", true), ("false", false), ("true", true)] {
        let node =
            json!({"Node": "far", "Address": "a", "NodeMeta": {"external-node": "true", "external-probe": probe}});
        world.apply(Command::Register(serde_json::from_value(node).unwrap()));
        assert_eq!((world.run(15), world.check("externalNodeHealth").is_some()), (1, has_check));
    }
}

#[test]
fn an_agent_decides_alone_only_if_no_other_has_found_the_leader() {
    let mut world = World::new(&["a"]).with_checks(1, PASSING, "0s");
    world.set(&["a"], Some(Critical));
    assert_eq!([world.run(9), world.run(4), world.count(CRITICAL, "by a")], [0, 1, 1]);
}

#[test]
fn a_service_is_removed_after_it_has_failed_for_long_enough() {
    for (finds, stays) in [(Critical, false), (Refused, true)] {
        let mut world = World::new(&["a", "b"]).with_checks(1, PASSING, "25s");
        world.set(&["a", "b"], Some(finds));
        world.run(20);
        world.elect();
        world.run(27);
        assert_eq!(world.count(CRITICAL, ""), 1);
        world.run(20);
        assert_eq!(world.state.service_on("far", "0").is_some(), stays);
    }
}

#[test]
fn a_result_does_not_count_for_a_check_that_has_changed_meanwhile() {
    let mut world = World::new(&["a"]).with_checks(1, CRITICAL, "0s");
    world.set(&["a"], None);
    world.run(4);
    world.register("0", CRITICAL, &json!({"TCP": "other"}));
    let report = Report { id: (1 << 30) + 1, result: Passing, output: String::new() };
    world.agents.get_mut("a").unwrap().reports.push(report);
    assert_eq!((world.run(1), world.runs.len()), (0, 2));
}

#[test]
fn a_ttl_ends_after_the_last_heartbeat_or_election() {
    let mut world = World::new(&["a"]);
    world.register("job", PASSING, &json!({"TTL": 10_000_000_000_u64, "DeregisterCriticalServiceAfter": "5s"}));
    for _ in 0..3 {
        assert_eq!(world.run(9), 0);
        assert!(matches!(world.beat("job", PASSING), Beat::Nothing));
    }
    world.run(9);
    world.elect();
    assert_eq!([world.run(12), world.run(2), world.count(CRITICAL, "TTL expired")], [0, 1, 1]);
    let Beat::Write(write) = world.beat("job", PASSING) else { panic!("no write") };
    assert!(matches!(world.beat("job", CRITICAL), Beat::Patience));
    world.store(write);
    assert_eq!([world.run(9), world.run(5), world.run(2)], [0, 1, 1]);
    assert_eq!(world.check("job"), None);
}

#[test]
fn nothing_is_done_without_an_agent_that_may_do_it() {
    let mut world = World::new(&["a"]).with_checks(1, CRITICAL, "1s");
    world.register("job", PASSING, &json!({"TTL": 1_000_000_000}));
    world.agents.get_mut("a").unwrap().may = Arc::new(ForwardedToken::undecided(Secret::new("t")));
    assert_eq!((world.run(30), world.runs.len()), (0, 0));
    assert!(matches!(world.beat("job", PASSING), Beat::Unattended));
    assert!(world.board.is_unattended(world.check("0").unwrap(), true, &world.state, world.now));
}

#[test]
fn consul_esm_keeps_its_checks_while_it_is_alive() {
    let mut world = World::new(&["a"]).with_checks(1, CRITICAL, "0s");
    world.register("consul-esm", PASSING, &json!({}));
    assert_eq!((world.run(30), world.runs.len()), (0, 0));
    world.register("consul-esm", CRITICAL, &json!({}));
    assert_eq!(world.run(1), 1);
    let without_check = json!({"Node": "Far", "CheckID": "consul-esm"});
    world.apply(Command::Deregister(serde_json::from_value(without_check).unwrap()));
    assert!(!list(&world.state).1);
}
