//! Services whose checks have the same ID.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde_json::{Value, json};

use super::{Rig, beat, deregister, register, reload, settings};
use crate::change::Change;
use crate::check::Status;
use crate::owner::{Input, Owner, Request};

struct WritesOnly(&'static str);

impl Authorizer for WritesOnly {
    fn allows(&self, need: Need<'_>) -> bool {
        need == Need::write(Resource::Service(self.0))
    }

    fn accessor(&self) -> Option<&str> {
        None
    }
}

fn with_check(id: &str, check_id: &str) -> Value {
    json!({"Name": id, "Check": {"CheckID": check_id, "TTL": "10s"}})
}

fn twins() -> Rig {
    let mut rig = Rig::new();
    rig.ask(register(with_check("a", "c")));
    rig.ask(beat("c", Status::Passing, ""));
    rig.ask(register(with_check("b", "c")));
    rig
}

#[test]
fn the_first_service_keeps_its_check_and_the_second_starts_afresh() {
    let mut rig = twins();
    assert_eq!(rig.listed(), "a b c=critical c@a=passing");
    assert!(rig.statuses.keys().eq(["c@a"]), "{:?}", rig.statuses);

    rig.restart(settings(), |_| {});
    assert_eq!(rig.listed(), "a b c=critical c@a=passing");
}

#[test]
fn the_renamed_check_goes_on_running_at_its_own_target() {
    let mut rig = Rig::new();
    for id in ["a", "b"] {
        rig.ask(register(json!({"Name": id, "Check": {"CheckID": "c", "TCP": format!("{id}:1"), "Interval": "1s"}})));
    }

    let targets: Vec<_> = rig.started.iter().map(|run| format!("{} {}", run.check_id, run.definition.tcp)).collect();
    assert_eq!(targets, ["c a:1", "c b:1", "c@a a:1"]);
}

#[test]
fn registering_again_changes_no_id() {
    let mut rig = twins();
    let before = rig.listing().checks;
    for id in ["a", "b", "a"] {
        rig.ask(register(with_check(id, "c")));
        assert_eq!(rig.listing().checks, before);
    }

    // A session may depend on the renamed check.
    rig.ask(deregister("b"));
    rig.ask(register(with_check("a", "c")));
    assert_eq!(rig.listed(), "a c@a=passing");
}

#[test]
fn the_first_service_gets_its_id_back_if_it_registers_only_after_the_second_has_gone() {
    let mut rig = twins();
    rig.ask(deregister("b"));
    rig.ask(register(with_check("a", "c")));
    assert_eq!((rig.listed(), rig.files.len()), ("a c=passing".into(), 2));
}

#[test]
fn a_check_with_its_own_id_replaces_the_renamed_one() {
    let update = |body| {
        let definition = serde_json::from_value(body).unwrap();
        Change::RegisterService { definition, token: String::new(), replace_checks: false }
    };

    let mut rig = twins();
    rig.ask(update(json!({"Name": "a"})));
    assert_eq!(rig.listed(), "a b c=critical c@a=passing");

    rig.ask(update(with_check("a", "own")));
    assert_eq!(rig.listed(), "a b c=critical own=critical");
}

#[test]
fn a_heartbeat_keeps_all_alive_and_a_failure_concerns_only_the_last_to_register() {
    let mut rig = twins();
    for _ in 0..3 {
        rig.ask(beat("c", Status::Passing, ""));
        rig.pass(9000);
    }
    assert_eq!(rig.listed(), "a b c=passing c@a=passing");

    rig.ask(beat("c", Status::Critical, ""));
    assert_eq!(rig.listed(), "a b c=critical c@a=passing");

    rig.ask(register(with_check("a", "c")));
    rig.ask(beat("c", Status::Passing, ""));
    rig.ask(beat("c", Status::Critical, ""));
    assert_eq!(rig.listed(), "a b c=passing c@a=critical");

    rig.ask(beat("c", Status::Passing, ""));
    rig.ask(deregister("b"));
    assert_eq!((rig.ask(beat("c", Status::Critical, "")), rig.listed()), ("ok".into(), "a c@a=critical".into()));
}

#[test]
fn a_heartbeat_needs_permission_for_each_service() {
    let mut rig = twins();
    let may = Arc::new(WritesOnly("b"));
    rig.input(Input::Request(Request { ticket: 100, change: beat("c", Status::Warning, ""), may }));

    assert_eq!(rig.listed(), "a b c=warning c@a=passing");
}

#[test]
fn a_refusal_names_the_id_that_another_service_has() {
    let mut rig = twins();
    let may = Arc::new(WritesOnly("d"));
    rig.input(Input::Request(Request { ticket: 100, change: register(with_check("d", "C")), may }));

    assert!(rig.answer(100).ends_with(r#"The check ID "C" is in use on this agent; choose another one"#));
    assert_eq!(rig.listed(), "a b c=critical c@a=passing");
}

#[test]
fn a_check_by_itself_and_another_spelling_take_no_check_either() {
    let mut rig = twins();
    rig.ask(register(json!({"Name": "d"})));
    let definition = serde_json::from_value(json!({"Name": "C", "ServiceID": "d", "TTL": "1h"})).unwrap();
    rig.ask(Change::RegisterCheck { definition, token: String::new() });

    assert_eq!(rig.listed(), "a b d C=critical c@a=passing c@b=critical");
}

#[test]
fn a_reload_keeps_a_renamed_check_only_while_a_file_defines_it() {
    let mut rig = Rig::new();
    for _ in 0..2 {
        rig.ask(reload(json!([with_check("a", "c"), with_check("b", "c")])));
        assert_eq!(rig.listed(), "a b c=critical c@a=critical");
    }

    rig.ask(reload(json!([with_check("a", "c"), {"Name": "b"}, with_check("d", "c")])));
    assert_eq!(rig.listed(), "a b d c=critical c@a=critical");

    rig.ask(reload(json!([with_check("b", "c"), {"Name": "d"}])));
    assert_eq!(rig.listed(), "b d c=critical");
}

#[test]
fn a_stored_check_of_a_configured_service_outlasts_a_restart_beside_its_namesake() {
    let files = || reload(json!([with_check("a", "c"), {"Name": "b"}]));
    let mut rig = Rig::new();
    rig.ask(files());
    let definition = serde_json::from_value(json!({"Name": "c", "ServiceID": "b", "TTL": "1h"})).unwrap();
    rig.ask(Change::RegisterCheck { definition, token: String::new() });

    rig.owner = Owner::new(settings(), rig.stored(), rig.now);
    rig.ask(files());
    rig.input(Input::StartSync);
    assert_eq!(rig.listed(), "a b c=critical c@a=critical");
}

#[test]
fn a_registration_is_refused_if_the_other_check_cannot_be_renamed() {
    let mut rig = Rig::new();
    rig.ask(register(with_check("a", "c")));
    rig.ask(register(with_check("other", "c@a")));

    assert!(rig.ask(register(with_check("b", "c"))).contains(r#""c@a" is taken too"#));
    assert_eq!(rig.listed(), "a other c=critical c@a=critical");
}
