//! A definition file means the same to `services run`, `services register` and an agent.

use super::{PROGRAM, Run, await_passing, check_ids, instances};
use crate::harness::{Home, wait_until};
use crate::single::commands::run;

const WEB: &str = r#"service { name = "web" port = 80 address = "127.0.0.1" check { ttl = "1m" } }"#;
const BESIDE: &str = r#"checks = [
    { id = "by-id" service_id = "web" ttl = "1m" },
    { name = "by-name" service_id = "web" ttl = "1m" status = "Passing" },
    { id = "script" service_id = "web" args = ["true"] interval = "1s" },
    { id = "of-node" ttl = "1m" },
    { id = "of-other" service_id = "db" ttl = "1m" },
]"#;
const REGISTERED: [&str; 3] = ["by-id", "by-name", "service:web"];

fn write(home: &Home, text: &str) -> String {
    home.write("web.hcl", text).display().to_string()
}

#[track_caller]
fn assert_others_are_reported(said: &str) {
    for id in ["script", "of-node", "of-other"] {
        assert!(said.contains(&format!("check {id:?} is not registered")), "{said}");
    }
}

#[test]
fn the_only_check_keeps_its_id() {
    let home = Home::dev();
    let agent = home.start();
    let run = Run::start(&home, agent.http, "run", &[&write(&home, WEB)], PROGRAM);
    run.await_file("started");
    wait_until("the service is registered", || !check_ids(&agent).is_empty());

    agent.put("/v1/agent/check/pass/service:web", "").status(200);
    await_passing(&agent, 80);
}

#[test]
fn checks_beside_the_service_come_and_go_with_it() {
    let home = Home::dev();
    let agent = home.start();
    let file = write(&home, &format!("{WEB}\n{BESIDE}"));

    let (code, said) = run(&agent, "", &["services", "register", &file]);
    assert_eq!(code, 0, "{said}");
    assert_eq!(check_ids(&agent), REGISTERED);
    assert_others_are_reported(&said);

    assert_eq!(run(&agent, "", &["services", "deregister", &file]).0, 0);
    assert!(check_ids(&agent).is_empty());

    let running = Run::start(&home, agent.http, "run", &[&file], PROGRAM);
    wait_until("the checks are registered", || check_ids(&agent) == REGISTERED);
    running.await_message(r#"check "script""#);
    assert_others_are_reported(&running.errors());
}

#[test]
fn an_external_service_gets_the_checks_beside_it() {
    let home = Home::dev();
    let agent = home.start();
    let file = write(&home, &format!("{WEB}\n{BESIDE}"));

    let (code, said) = run(&agent, "", &["services", "register", "-external", &file]);
    assert_eq!(code, 0, "{said}");
    assert_others_are_reported(&said);

    let found = instances(&agent, "");
    let ids: Vec<_> = found[0]["Checks"].as_array().unwrap().iter().map(|check| &check["CheckID"]).collect();
    assert_eq!(ids, REGISTERED);
}

#[test]
fn input_without_an_effect_is_reported_but_no_error() {
    let home = Home::dev();
    let agent = home.start();

    for command in ["register", "deregister"] {
        let (code, said) = run(&agent, "", &["services", command, &write(&home, "")]);
        assert!(code == 0 && said.contains("the files define no service"), "{said}");
    }

    let (code, said) = run(&agent, "", &["services", "register", "-port=81", &write(&home, WEB)]);
    assert!(code == 0 && said.contains("-port is ignored"), "{said}");
    assert_eq!(agent.get("/v1/agent/service/web").json()["Port"], 80);
}
