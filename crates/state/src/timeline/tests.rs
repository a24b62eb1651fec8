//! Causes, folding, limits, restores and permissions of timelines.

use acl::{AllowAll, Authorizer, Need, Resource};
use serde_json::{Value, json};
use wire::time::GoTime;

use super::table::{BYTES_MAX, PER_INSTANCE_MAX, PER_SERVICE_MAX};
use super::{
    Author, Cause, Event, Gap, ServiceTimeline, Timeline, VanishedServices, check_output_for_records, service_counts,
};
use crate::catalog::{DeregisterRequest, RegisterRequest};
use crate::health::{PROGRAM_FAILED, PROGRAM_RUNS};
use crate::snapshot::{Record, Restore};
use crate::{Command, Index, Level, Limits, ReadSet, State, execute};

#[derive(Default)]
struct World {
    state: State,
    now: i64,
}

fn decode<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

impl World {
    fn run(&mut self, mut command: Command) {
        self.now += 1;
        command.set_author(&self.state, || GoTime::from_unix(self.now, 0), Some("accessor"));
        assert!(command.level() <= self.state.level());
        self.state.commit(command).unwrap();
    }

    fn register(&mut self, node: &str, service: &str, id: &str) {
        let service = json!({"Service": service, "ID": id, "Port": 80});
        self.run(Command::Register(decode(json!({"Node": node, "Address": "10.0.0.1", "Service": service}))));
    }

    fn check(&mut self, id: &str, service: &str, status: &str, output: &str) {
        let check = json!({"CheckID": id, "ServiceID": service, "Status": status, "Output": output, "Notes": output});
        self.run(Command::Register(decode(json!({"Node": "n", "SkipNodeUpdate": true, "Check": check}))));
    }

    fn remove(&mut self, request: Value, cause: Cause) {
        let author = Some(Author::of_removal(cause, "other"));
        self.run(Command::Deregister(DeregisterRequest { author, ..decode(request) }));
    }

    fn flap(&mut self, failures: usize, pause: i64) {
        for failure in 0..failures {
            self.check("http", "web-1", "critical", &format!("failure {failure}"));
            self.now += pause;
            self.check("http", "web-1", "passing", "ok");
        }
    }

    fn timeline(&self, service: &str) -> Timeline {
        self.state.answer(&ServiceTimeline { service_name: service.into(), since: None })
    }

    fn told(&self, service: &str) -> Vec<String> {
        self.timeline(service).entries.into_iter().map(|entry| entry.description).collect()
    }

    fn reloaded(&self) -> State {
        let mut restore = Restore::new(Limits::default(), self.state.applied());
        self.state.records().chain(self.state.own_records()).for_each(|record| restore.add(record));
        restore.finish()
    }
}

fn with_web() -> World {
    let mut world = World::default();
    world.register("n", "web", "web-1");
    world
}

#[test]
fn each_change_has_its_cause() {
    let mut world = with_web();
    world.check("serfHealth", "", "passing", "alive");
    world.check("http", "web-1", "critical", "503");
    world.check("http", "web-1", "critical", "only the output differs");
    world.check("serfHealth", "", "critical", "gone");
    world.check("serfHealth", "", "passing", "alive");
    world.remove(json!({"Node": "n", "CheckID": "http"}), Cause::Deregistration);
    world.check("_node_maintenance", "", "critical", "new disk");
    world.remove(json!({"Node": "n", "CheckID": "_node_maintenance"}), Cause::Deregistration);
    world.run(Command::Register(decode(json!({"Node": "n", "Address": "10.0.0.2"}))));
    world.remove(json!({"Node": "n", "ServiceID": "WEB-1"}), Cause::Deregistration);

    assert_eq!(
        world.told("Web"),
        [
            "registered at 10.0.0.1:80 with token accessor",
            "check \"http\" became critical",
            "its node failed",
            "its node is back",
            "check \"http\" was removed",
            "its node entered maintenance mode",
            "its node left maintenance mode",
            "moved from 10.0.0.1:80 to 10.0.0.2:80",
            "deregistered through agent other with token accessor",
        ]
    );
    let timeline = world.timeline("web");
    assert_eq!([1, 5].map(|at| timeline.entries[at].check.clone().unwrap().output), ["503", "new disk"]);
    assert_eq!(Vec::from_iter(timeline.points.iter().map(|point| point.passing)), [0, 1, 0, 0, 0, 1, 0, 1, 1, 0]);
    assert!(!timeline.partial);
}

#[test]
fn a_vanished_service_is_listed_with_the_cause() {
    let mut world = with_web();
    world.register("n", "api", "web-1");
    world.register("m", "db", "db-1");
    world.check("serfHealth", "", "critical", "gone");
    world.remove(json!({"Node": "n"}), Cause::NodeLeft);

    let listed = |since| {
        let services = world.state.answer(&VanishedServices { since: Some(GoTime::from_unix(since, 0)) });
        Vec::from_iter(services.into_iter().map(|service| format!("{}: {}", service.name, service.last.description)))
    };
    let renamed = "web: a registration renamed the service or its node with token accessor";
    assert_eq!(listed(0), ["api: its failed node was removed", renamed]);
    assert_eq!(listed(3), ["api: its failed node was removed"]);
}

#[test]
fn an_expulsion_and_a_session_have_entries() {
    let mut world = with_web();
    let check = json!({"CheckID": "lock", "ServiceID": "web-1", "Type": "session", "Definition": {"SessionName": "s"}});
    world.run(Command::Register(decode(json!({"Node": "n", "SkipNodeUpdate": true, "Check": check}))));
    let session = json!({"ID": "one", "Name": "s", "Node": "n", "NodeChecks": []});
    world.run(Command::Session(decode(json!({"Op": "create", "Session": session}))));
    let expel = json!({"Expel": {"Members": [{"Key": "k", "Name": "n"}], "Now": 99}});
    world.state.apply(Index(9), Command::Member(decode(expel)));

    assert_eq!(world.told("web")[2..], ["check \"lock\" became passing", "its host was expelled or retired"]);
    assert_eq!(world.timeline("web").entries[3].time.unix_seconds(), 99);
}

#[test]
fn flapping_is_folded_and_pushes_out_nothing() {
    let mut world = with_web();
    world.flap(2, 0);
    assert_eq!(world.timeline("web").entries.len(), 5, "two failures are not folded");

    world.flap(2000, 0);
    world.check("serfHealth", "", "critical", "gone");
    let Timeline { entries, points, partial, .. } = world.timeline("web");
    let events = Vec::from_iter(entries.iter().map(|entry| (entry.event, entry.count)));
    assert_eq!(events, [(Event::Registered, 1), (Event::Flapping, 4004), (Event::Status, 1)]);
    assert_eq!(entries[1].check.as_ref().unwrap().output, "failure 1999");
    assert_eq!(entries[1].first_output, "failure 0");
    assert_eq!(entries[1].first_time, Some(GoTime::from_unix(2, 0)));
    assert_eq!(Vec::from_iter(points.iter().map(|point| point.flapping)), [0, 0, 1, 0, 0]);
    assert!(!partial);
}

#[test]
fn one_outage_of_several_checks_is_not_flapping() {
    let mut world = with_web();
    for status in ["critical", "passing"] {
        for id in ["a", "b", "c"] {
            world.check(id, "web-1", status, status);
        }
    }

    assert_eq!(world.told("web").len(), 7);
}

#[test]
fn a_flapping_check_hides_no_other() {
    let mut world = with_web();
    world.flap(3, 0);
    world.check("disk", "web-1", "warning", "90% full");
    world.flap(3, 0);

    let folded = "check \"http\" changed 12 times, and left the instance warning";
    assert_eq!(world.told("web")[1..], ["check \"disk\" became warning", folded]);
    assert_eq!(Vec::from_iter(world.timeline("web").points.iter().map(|point| point.flapping)), [0, 0, 1, 1, 0]);
}

#[test]
fn a_crash_loop_is_folded_up_to_its_last_removal() {
    let mut world = World::default();
    for start in 0..100 {
        world.register("n", "web", "web-1");
        world.check(&format!("{PROGRAM_RUNS}{start}"), "web-1", "critical", PROGRAM_FAILED);
        world.remove(json!({"Node": "n", "ServiceID": "web-1"}), Cause::Deregistration);
    }

    let told = world.told("web");
    assert_eq!(
        told[2],
        format!("removed and registered again 99 times, last at 10.0.0.1:80; last removal: {}", told[4])
    );
    assert_eq!(service_counts(&world.state, GoTime::ZERO).len(), 1, "its alert needs the series");
    assert!(told.len() == 5 && !world.timeline("web").partial, "{told:?}");

    let points = world.timeline("web").points;
    assert_eq!([points[3].flapping, points[3].critical], [1, 0], "it has served between its crashes");
}

#[test]
fn a_folded_crash_loop_and_a_move_name_their_tokens_from_level_14_on() {
    let told = |level, tokens: &str| {
        let mut world = with_web();
        world.state.level = level;
        for token in tokens.split(' ') {
            let author = Some(Box::new(Author { accessor: token.into(), ..Author::default() }));
            world.run(Command::Deregister(DeregisterRequest { author, ..decode(json!({"Node": "n"})) }));
            world.register("n", "web", "web-1");
        }
        let moved = json!({"Service": "web", "ID": "web-1", "Port": 81});
        world.run(Command::Register(decode(json!({"Node": "n", "SkipNodeUpdate": true, "Service": moved}))));
        world.told("web")
    };

    let [old, new] = [Level::TIMELINE, Level::TIMELINE_TOKENS].map(|level| told(level, "app app app ops app app"));
    assert_eq!(new[1], format!(r#"{}; other tokens: "accessor", "ops""#, old[1]));
    assert_eq!(new[2], format!("{} with token accessor", old[2]));

    let many = &told(Level::TIMELINE_TOKENS, "a b c d e f g h i j k a")[1];
    assert!(many.ends_with(r#"tokens: "accessor", "b", "c", "d", "e", "f", "g", "k", and more"#), "{many}");
}

#[test]
fn folded_moves_keep_their_tokens() {
    let mut world = with_web();
    for (port, token) in (81..).zip("app app ops app app app".split(' ')) {
        let service = json!({"Service": "web", "ID": "web-1", "Port": port});
        let author = Some(Box::new(Author { accessor: token.into(), ..Author::default() }));
        let request = decode(json!({"Node": "n", "SkipNodeUpdate": true, "Service": service}));
        world.run(Command::Register(RegisterRequest { author, ..request }));
    }

    assert_eq!(world.told("web")[2], r#"moved 5 times, last to 10.0.0.1:86 with token app; other tokens: "ops""#);
}

#[test]
fn no_password_is_stored_from_level_14_on() {
    for (level, is_stored) in [(Level::TIMELINE, true), (Level::TIMELINE_TOKENS, false)] {
        let mut world = with_web();
        world.state.level = level;
        world.check("pg://me:secret@db", "web-1", "critical", "me:secret@tcp(db:3306)/x");
        world.remove(json!({"Node": "n"}), Cause::Deregistration);

        let stored = Vec::from_iter(world.state.records().chain(world.state.own_records()));
        assert_eq!(format!("{stored:?}").contains("me:secret"), is_stored);
        assert!(!format!("{:?}", world.timeline("web")).contains("secret"));
    }
}

#[test]
fn a_check_counts_from_its_first_result() {
    let mut world = with_web();
    world.check("runs", "web-1", "critical", "");
    world.check("http", "web-1", "critical", "");
    world.remove(json!({"Node": "n", "CheckID": "http"}), Cause::Deregistration);
    world.check("http", "web-1", "critical", "");
    world.check("http", "web-1", "critical", "refused");

    let checks = world.timeline("web").entries.into_iter().filter_map(|entry| entry.check);
    assert_eq!(Vec::from_iter(checks.map(|check| check.output)), ["", "refused"]);
}

#[test]
fn an_outage_and_a_deployment_are_not_folded() {
    let mut world = with_web();
    world.flap(3, 0);
    world.flap(1, 80);
    assert_eq!(world.told("web")[1], "check \"http\" changed 7 times, and left the instance critical");

    for _ in 0..4 {
        world.register("n", "api", "api");
        world.now += 80;
        world.remove(json!({"Node": "n", "ServiceID": "api"}), Cause::Deregistration);
    }
    assert_eq!(world.told("api").len(), 8);
}

#[test]
fn deployments_that_were_folded_for_room_are_not_called_flapping() {
    let mut world = World::default();
    for _ in 0..6 {
        world.register("n", "web", "web-1");
        world.flap(1, 0);
        world.now += 80;
        world.remove(json!({"Node": "n", "ServiceID": "web-1"}), Cause::Deregistration);
    }

    let entries = world.timeline("web").entries;
    assert!(entries.iter().any(|entry| entry.count == 2));
    assert!(entries.iter().all(|entry| entry.event != Event::Flapping));
}

#[test]
fn an_absence_ends_a_crash_loop() {
    let mut world = with_web();
    for pause in [0, 0, 0, 0, 90, 0] {
        world.remove(json!({"Node": "n", "ServiceID": "web-1"}), Cause::Deregistration);
        world.now += pause;
        world.register("n", "web", "web-1");
    }

    let events = Vec::from_iter(world.timeline("web").entries.into_iter().map(|entry| entry.event));
    assert_eq!(events[1..4], [Event::Flapping, Event::Removed, Event::Registered]);
}

#[test]
fn an_instance_that_flaps_is_critical_while_its_node_is_down() {
    let mut world = with_web();
    world.flap(3, 0);
    world.check("serfHealth", "", "critical", "gone");
    world.check("serfHealth", "", "passing", "alive");
    world.flap(1, 0);

    let points = world.timeline("web").points;
    let phases = Vec::from_iter(points.iter().map(|point| [point.flapping, point.critical]));
    assert_eq!(phases[2..], [[1, 0], [0, 1], [1, 0], [0, 0]]);
}

#[test]
fn moves_back_and_forth_push_out_nothing() {
    let mut world = with_web();
    world.flap(1, 0);
    for turn in 0..50 {
        world.run(Command::Register(decode(json!({"Node": "n", "Address": format!("10.0.1.{}", turn % 2)}))));
    }

    let Timeline { entries, points, partial, .. } = world.timeline("web");
    assert_eq!(entries[4].description, "moved 49 times, last to 10.0.1.1:80");
    assert!(!partial && points.iter().all(|point| point.flapping == 0));
}

#[test]
fn an_agent_reports_a_gap_only_for_its_own_services() {
    let mut world = with_web();
    world.register("m", "db", "db-1");

    let gap = Some(Gap { seconds: 2, services: vec!["web".into(), "db".into()] });
    let mut report = Command::Register(decode(json!({"Node": "n", "Address": "10.0.0.1"})));
    *report.author_mut().unwrap() = Some(Box::new(Author { gap, ..Author::default() }));
    world.run(report);

    assert!(world.timeline("web").notes[0].contains("from 1970-01-01T00:00:01Z to 1970-01-01T00:00:03Z"));
    assert!(!world.timeline("db").partial);
}

#[test]
fn a_service_that_has_died_is_still_counted_for_a_while() {
    for (cause, since, counted) in [(Cause::Timeout, 0, 1), (Cause::Timeout, 9, 0), (Cause::Deregistration, 0, 0)] {
        let mut world = with_web();
        world.check("http", "web-1", "critical", "refused");
        world.remove(json!({"Node": "n", "ServiceID": "web-1"}), cause);

        assert_eq!(service_counts(&world.state, GoTime::from_unix(since, 0)).len(), counted, "{cause:?}");
    }
}

#[test]
fn a_long_failure_at_an_agent_of_consul_is_a_death_and_maintenance_is_none() {
    for (check, pause, counted) in [("http", 60, 1), ("http", 5, 0), ("_node_maintenance", 60, 0)] {
        let mut world = with_web();
        world.check(check, "", "critical", "down");
        world.now += pause;
        world.run(Command::Deregister(decode(json!({"Node": "n", "ServiceID": "web-1"}))));

        assert_eq!(service_counts(&world.state, GoTime::ZERO).len(), counted, "{check} {pause}");
    }
}

#[test]
fn slow_flapping_pushes_out_nothing_either() {
    let mut world = with_web();
    world.flap(100, 3600);

    let entries = world.timeline("web").entries;
    assert_eq!((entries.len(), entries[0].event), (PER_INSTANCE_MAX, Event::Registered));
    assert_eq!(entries.iter().map(|entry| entry.count).sum::<u64>(), 201);
}

#[test]
fn the_limits_of_an_instance_and_a_service_say_what_they_drop() {
    let mut world = with_web();
    for _ in 0..PER_INSTANCE_MAX {
        world.register("n", "job", "job");
        world.remove(json!({"Node": "n", "ServiceID": "job"}), Cause::Timeout);
        world.now += 3600;
    }
    for number in 0..=PER_SERVICE_MAX {
        world.register("n", "many", &number.to_string());
    }

    for (service, kept) in [("job", PER_INSTANCE_MAX), ("many", 901)] {
        let timeline = world.timeline(service);
        assert_eq!(timeline.entries.len(), kept);
        assert!(timeline.partial && timeline.notes[0].contains("a limit"), "{:?}", timeline.notes);

        let since = Some(timeline.entries[0].time);
        assert!(!world.state.answer(&ServiceTimeline { service_name: service.into(), since }).partial);
    }
    assert!(!world.timeline("web").partial);
}

#[test]
fn a_server_that_has_loaded_a_snapshot_drops_the_same_entries_at_the_total_limit() {
    let register = |world: &mut World, number: usize| {
        let name = format!("s{number}");
        let service = json!({"Service": name, "Address": "x".repeat(BYTES_MAX / 100)});
        world.run(Command::Register(decode(json!({"Node": "n", "Address": "10.0.0.1", "Service": service}))));
    };
    let mut world = with_web();
    world.flap(3, 0);
    (0..90).for_each(|number| register(&mut world, number));

    let mut other = World { state: world.reloaded(), now: world.now };
    for world in [&mut world, &mut other] {
        (90..105).for_each(|number| register(world, number));
    }
    assert!(world.state.timelines.records().eq(other.state.timelines.records()));

    let web = world.timeline("web");
    assert!(web.entries.is_empty() && web.partial);
    assert_eq!(world.timeline("s50").entries.len(), 1);
}

#[test]
fn a_server_that_has_loaded_a_snapshot_spells_nodes_alike_from_level_14_on() {
    for (level, is_alike) in [(Level::TIMELINE, false), (Level::TIMELINE_TOKENS, true)] {
        let mut world = with_web();
        world.state.level = level;
        world.run(Command::Register(decode(json!({"Node": "N", "Address": "10.0.0.2"}))));

        let mut other = World { state: world.reloaded(), now: world.now };
        for world in [&mut world, &mut other] {
            world.flap(1, 0);
            world.remove(json!({"Node": "n"}), Cause::NodeLeft);
        }
        assert_eq!(world.timeline("web") == other.timeline("web"), is_alike);
    }
}

#[test]
fn a_busy_service_does_not_push_out_a_vanished_one() {
    let mut world = with_web();
    world.remove(json!({"Node": "n", "ServiceID": "web-1"}), Cause::Timeout);

    for number in 0..150 {
        let service = json!({"Service": "job", "ID": number.to_string(), "Address": "x".repeat(BYTES_MAX / 100)});
        world.run(Command::Register(decode(json!({"Node": "n", "Address": "10.0.0.1", "Service": service}))));
    }

    assert!(world.timeline("job").partial);
    assert_eq!(world.timeline("web").entries.len(), 2);
}

#[test]
fn lower_levels_record_nothing_and_say_so() {
    let mut world = World { state: State::new(Limits::default()), now: 0 };
    world.state.raise_level(Level::RECEIPTS);
    world.register("n", "web", "web-1");
    world.register("n", "db", "db-1");
    world.remove(json!({"Node": "n", "ServiceID": "db-1"}), Cause::Timeout);
    assert_eq!(world.state.timelines.records().count(), 0);
    assert!(world.timeline("web").notes[0].contains("feature level 13"));

    world.state.raise_level(Level::TIMELINE);
    world.flap(1, 0);
    assert_eq!(world.timeline("web").notes, ["Recording began at 1970-01-01T00:00:04Z. The service is older."]);
}

#[test]
fn a_restore_is_a_gap_and_lower_levels_drop_the_timelines() {
    let mut world = with_web();
    let mut older = world.reloaded();
    older.restored_at(Index(9), Level::RECEIPTS);
    assert!(!older.records().any(|record| matches!(record, Record::Timeline(_))));

    world.state.restored_at(Index(9), Level::TIMELINE);
    assert!(world.timeline("web").notes[0].starts_with("An archive was restored."));
    world.flap(1, 0);
    assert!(world.timeline("web").notes[0].starts_with("An archive was restored before 1970-01-01T00:00:02Z."));
}

/// May read the service `web` and the node `n`.
struct Narrow;

impl Authorizer for Narrow {
    fn allows(&self, need: Need<'_>) -> bool {
        matches!(need.resource, Resource::Service("web") | Resource::Node("n"))
    }

    fn accessor(&self) -> Option<&str> {
        Some("narrow")
    }
}

#[test]
fn a_token_learns_nothing_about_other_nodes_and_services() {
    let mut world = with_web();
    world.register("hidden", "web", "web-2");
    world.register("n", "db", "db-1");
    world.remove(json!({"Node": "n"}), Cause::Deregistration);

    let ask = |service: &str, may: &dyn Authorizer| {
        let query = ServiceTimeline { service_name: service.into(), since: None };
        execute(&query, &world.state, &mut ReadSet::default(), may)
    };
    let found = ask("web", &Narrow).unwrap();
    assert!(found.filtered && found.answer.partial);
    assert_eq!(found.answer.points.last().unwrap().passing, 0);
    for name in ["hidden", r#"agent: "other""#] {
        assert!(!format!("{found:?}").contains(name));
        assert!(format!("{:?}", ask("web", &AllowAll)).contains(name));
    }

    assert!(ask("db", &Narrow).is_err());
    let vanished = execute(&VanishedServices::default(), &world.state, &mut ReadSet::default(), &Narrow).unwrap();
    assert!(vanished.answer.is_empty() && vanished.filtered);
}

#[test]
fn another_spelling_of_the_name_gives_no_permission() {
    let mut world = World::default();
    world.register("n", "WEB", "web-1");

    let query = ServiceTimeline { service_name: "web".into(), since: None };
    let found = execute(&query, &world.state, &mut ReadSet::default(), &Narrow).unwrap();
    assert!(found.filtered && found.answer.entries.is_empty());
    assert_eq!(found.answer.points.last().unwrap().passing, 0);
}

#[test]
fn outputs_are_short_and_have_no_credentials() {
    assert_eq!(
        check_output_for_records("HTTP GET http://me:p@ss@db:80/up?key=k: 503. Get \"https://db/a@b\": refused\n"),
        "HTTP GET http://<hidden>@db:80/up?<hidden>: 503. Get \"https://db/a@b\": refused"
    );
    assert_eq!(check_output_for_records("postgres://me:a/b@db/x"), "postgres://<hidden>@db/x");
    assert_eq!(check_output_for_records(r#""pg:\/\/me:pw@db\/x?t=k""#), r#""pg://<hidden>@db/x?<hidden>""#);
    assert_eq!(check_output_for_records(&"é".repeat(300)), "é".repeat(256) + "…");
}

#[test]
fn no_scheme_or_escape_lets_a_password_through() {
    let cut = format!("{} me:secret-and-more@db", "x".repeat(500));
    for output in
        [r"pg:\u002f\u002fme:secret@db", "me:secret@tcp(db:3306)/x", "/up?token=secret", "pg://me:secret?x@db", &cut]
    {
        let mut world = with_web();
        for status in ["critical", "passing"].repeat(3) {
            world.check("http", "web-1", status, output);
        }

        let shown = format!("{:?} {}", world.timeline("web"), check_output_for_records(output));
        assert!(shown.contains("<hidden>") && !shown.contains("secret"), "{shown}");
    }

    let mut world = with_web();
    let check = json!({"Name": "pg://me:secret@db", "Status": "critical", "Output": "down"});
    world.run(Command::Register(decode(json!({"Node": "n", "SkipNodeUpdate": true, "Check": check}))));
    let shown = format!("{:?}", world.timeline("web"));
    assert!(shown.contains("<hidden>") && !shown.contains("secret"), "{shown}");

    let harmless = "12:30:01 bob@example.com: is http://db:8080/@vite up? no, x=1 http://[::1]:80?<hidden>";
    assert_eq!(check_output_for_records(harmless), harmless);
}

#[test]
fn secret_settings_and_passwords_with_spaces_are_hidden() {
    for (output, expected) in [
        ("host=db password=a,b user=me", "host=db password=<hidden> user=me"),
        ("Server=db;PWD={a;b};db_pass = 'a b' x", "Server=db;PWD={<hidden>};db_pass = '<hidden>' x"),
        (r#"{"api_key": "a\"b", "up": 1}"#, r#"{"api_key": "<hidden>", "up": 1}"#),
        (r#"{\"secret_key\":\"a\"} b"#, r#"{\"secret_key\":<hidden> b"#),
        (r#"--db-token="cut"#, r#"--db-token="<hidden>"#),
        ("bad URL pg://me:a b@db/x, é=1 pwd=", "bad URL pg://<hidden>@db/x, é=1 pwd="),
    ] {
        let shown = check_output_for_records(output);
        assert_eq!([&shown, &check_output_for_records(&shown)], [expected; 2]);
    }

    let harmless = "token: not found; pass=3; http://db:80 mailed a@b; Get http://db: ask a@b";
    assert_eq!(check_output_for_records(harmless), harmless);
}
