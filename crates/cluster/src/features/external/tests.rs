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

use super::RunResult::{self, Critical, NoSuchName, Passing, Refused, Unknown};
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
    agents: BTreeMap<String, Checker>,
    writes: usize,
    /// When each address was last checked.
    runs: BTreeMap<String, Instant>,
    /// Whether any check has been written as critical.
    has_failed: bool,
}

impl World {
    fn new(agents: &[&str]) -> Self {
        let checker = || Checker { may: Arc::new(AllowAll), finds: Some(Passing), reports: Vec::new() };
        let (now, agents) = (Instant::now(), agents.iter().map(|name| ((*name).to_owned(), checker())).collect());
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
        list(&self.state, "consul-esm")
            .0
            .values()
            .filter(|check| check.status == status && check.output.contains(in_output))
            .count()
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
                    FetchChecks { node: name.clone(), room: 100, reports: std::mem::take(&mut agent.reports) };
                for job in self.board.exchange(request, &agent.may, &self.state, self.now).unwrap_or_default() {
                    self.runs.insert(job.definition.tcp, self.now + job.delay.to_std());
                    agent.reports.extend(agent.finds.map(|result| Report {
                        id: job.id,
                        result,
                        output: format!("run {}", job.id),
                        has_hung: false,
                    }));
                }
            }
            if self.board.is_ready(self.now) {
                self.board.follow(list(&self.state, "consul-esm").0, &self.state, self.now);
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
    for fault in [Some(Critical), Some(Refused), Some(Unknown), Some(NoSuchName), None] {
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
    world.agents.insert("a".to_owned(), Checker { finds: Some(Refused), ..away });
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
    for (finds, stays) in [(Critical, false), (NoSuchName, false), (Refused, true), (Unknown, true)] {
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
    let report = Report { id: (1 << 30) + 1, result: Passing, ..Report::default() };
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
    assert!(!list(&world.state, "consul-esm").1);
}

#[test]
fn only_the_exact_name_of_consul_esm_counts() {
    let mut world = World::new(&["a"]).with_checks(1, CRITICAL, "0s");
    let request = json!({
        "Node": "n", "Address": "a",
        "Service": {"ID": "esm", "Service": "Consul-ESM", "Meta": {"external-source": "consul-esm"}},
        "Checks": [{"Node": "n", "CheckID": "c", "ServiceID": "esm", "Status": PASSING}],
    });
    world.apply(Command::Register(serde_json::from_value(request).unwrap()));

    assert_eq!(["consul-esm", "Consul-ESM", ""].map(|name| list(&world.state, name).1), [false, true, false]);
}

#[test]
fn agents_that_cannot_find_out_are_no_witnesses() {
    for blindness in [Unknown, NoSuchName] {
        let mut world = World::new(&["a", "b", "c", "d"]).with_checks(20, PASSING, "1s");
        world.run(15);
        world.set(&["a", "b", "c"], Some(blindness));
        world.run(30);
        assert_eq!((world.count(PASSING, "by d"), world.has_failed), (20, false));

        let away = world.agents.remove("d").unwrap();
        assert_eq!(world.run(50), 0);
        assert_eq!([world.run(100), world.count(CRITICAL, "No agent could find out")], [20, 20]);

        world.agents.insert("d".to_owned(), away);
        assert_eq!([world.run(11), world.count(PASSING, "by d")], [20, 20]);
    }
}

#[test]
fn all_agents_are_asked_before_a_removal() {
    for last in [Some(Passing), None] {
        let mut world = World::new(&["a", "b", "c", "d", "e"]).with_checks(20, PASSING, "1s");
        world.set(&["a", "b", "c", "d"], Some(Critical));
        world.set(&["e"], last);
        world.run(90);

        assert_eq!(world.count(if last.is_some() { PASSING } else { CRITICAL }, ""), 20);
    }
}

#[test]
fn a_removal_waits_for_the_agent_that_has_reached_the_target() {
    let mut world = World::new(&["a", "b"]).with_checks(1, PASSING, "1s");
    world.set(&["b"], Some(Critical));
    world.run(15);
    world.agents.remove("a");

    world.run(60);
    assert_eq!(world.count(CRITICAL, "by b"), 1);
    world.run(30);
    assert_eq!(world.check("0"), None);
}

#[test]
fn a_removal_waits_longer_while_that_agent_gossips() {
    let mut world = World::new(&["a", "b"]).with_checks(1, PASSING, "1s");
    let gossip = |status| {
        let check = json!({"Node": "a", "CheckID": "serfHealth", "Status": status});
        Command::Register(serde_json::from_value(json!({"Node": "a", "Address": "10.0.0.2", "Check": check})).unwrap())
    };
    world.apply(gossip(PASSING));
    world.set(&["b"], Some(Critical));
    world.run(15);
    world.agents.remove("a");

    world.run(200);
    assert_eq!(world.count(CRITICAL, "by b"), 1);
    world.apply(gossip(CRITICAL));
    world.run(30);
    assert_eq!(world.check("0"), None);
}

#[test]
fn a_new_leader_waits_for_that_agent_too() {
    let mut world = World::new(&["a", "b"]).with_checks(1, PASSING, "1s");
    world.set(&["b"], Some(Critical));
    world.run(15);
    world.agents.remove("a");
    world.run(30);

    world.elect();
    world.run(55);
    assert_eq!(world.count(CRITICAL, "Last reached by a\n\nChecked by b"), 1);
    world.run(30);
    assert_eq!(world.check("0"), None);
}

#[test]
fn an_agent_that_never_reports_hides_no_failure() {
    let mut world = World::new(&["a", "b"]).with_checks(10, PASSING, "0s");
    world.set(&["a"], None);
    world.set(&["b"], Some(Critical));

    assert_eq!([world.run(15), world.run(30), world.count(CRITICAL, "by b")], [0, 10, 10]);
}

#[test]
fn useless_agents_do_not_keep_out_one_that_can_run_a_check() {
    let names: Vec<_> = (0..40).map(|number| number.to_string()).chain(["able".to_owned()]).collect();
    let useless: Arc<dyn Authorizer> = Arc::new(ForwardedToken::undecided(Secret::new("t")));

    for may in [useless, Arc::new(AllowAll)] {
        let mut world = World::new(&Vec::from_iter(names.iter().map(String::as_str))).with_checks(1, CRITICAL, "0s");
        for agent in world.agents.values_mut().take(40) {
            agent.may = Arc::clone(&may);
            agent.finds = Some(Refused);
        }

        world.run(20);
        assert_eq!([world.count(PASSING, "by able"), world.run(100), world.board.checkers()], [1, 0, 33]);
    }
}

#[test]
fn thresholds_count_rounds_also_after_an_election() {
    let mut world = World::new(&["a", "b"]);
    let definition = json!({
        "UDP": "db", "Interval": "10s",
        "SuccessBeforePassing": 2, "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 3,
    });
    world.register("db", CRITICAL, &definition);

    let rounds = [Passing, Critical, Passing, Critical, Critical, Critical, Passing, Passing];
    let statuses = rounds.into_iter().enumerate().map(|(number, finds)| {
        if number == 6 {
            world.elect();
        }
        world.set(&["a", "b"], Some(finds));
        world.run(10);
        world.check("db").unwrap().status[..1].to_owned()
    });
    assert_eq!(statuses.collect::<String>(), "ppppwccp");
}

#[test]
fn a_run_is_handed_out_before_it_is_due() {
    let mut world = World::new(&["a"]).with_checks(1, CRITICAL, "0s");
    world.run(15);
    let due = world.runs["0"];

    world.run(58);
    assert_eq!(world.runs["0"], due + Duration::from_secs(60));
    assert!(world.now < world.runs["0"]);
}

#[test]
fn a_service_stays_if_the_agent_that_could_tell_is_blind() {
    for (reaching, other) in [(Unknown, Critical), (NoSuchName, Unknown)] {
        let mut world = World::new(&["a", "b"]).with_checks(1, PASSING, "1s");
        world.set(&["b"], Some(other));
        world.run(15);

        world.set(&["a"], Some(reaching));
        world.run(120);
        assert_eq!(world.count(CRITICAL, ""), 1);
    }
}
