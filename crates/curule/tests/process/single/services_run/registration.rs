//! The registration of a run outlasts maintenance, renewed credentials and a frozen agent.

use std::fs;

use nix::sys::signal::{Signal, kill};

use super::{PROGRAM, ROOT, Run, await_passing, check_ids, instances, start_with_acls, token_for_web};
use crate::harness::{Home, Process, files_in, wait_until};
use crate::single::https;

const WEB: [&str; 2] = ["-name=web", "-port=80"];

fn set_maintenance(agent: &Process, is_on: bool) {
    agent.put(format!("/v1/agent/service/maintenance/web?enable={is_on}&reason=repair"), "").status(200);
}

/// Whether the agent removes the service if the run's check stays critical. Only its files show that.
fn has_removal_timer(home: &Home) -> Option<bool> {
    let mut files = files_in(&home.data_dir().join("checks"));
    files.push(home.data_dir().join("registrations.journal"));
    let texts: Vec<String> = files.iter().filter_map(|file| fs::read_to_string(file).ok()).collect();

    let mut records = texts.iter().flat_map(|text| text.lines());
    let latest = records.rfind(|record| record.contains("The program runs"))?;
    Some(latest.replace('\\', "").contains(r#""DeregisterCriticalServiceAfter":60000000000"#))
}

#[test]
fn maintenance_mode_outlasts_a_crash_and_a_restart() {
    let home = Home::dev();
    let agent = home.start();
    let mut first = Run::start(&home, agent.http, "first", &WEB, "echo $$ >program; exec sleep 120");
    await_passing(&agent, 80);
    set_maintenance(&agent, true);

    kill(first.process("program"), Signal::SIGKILL).unwrap();
    assert_eq!(first.exit_code(), Some(137));
    assert_eq!(check_ids(&agent), ["_service_maintenance:web"]);

    let _second = Run::start(&home, agent.http, "second", &WEB, PROGRAM);
    let checks = || agent.get("/v1/agent/checks").json();
    wait_until("the new run beats", || checks().as_object().unwrap().values().any(|it| it["Status"] == "passing"));
    assert_eq!(checks()["_service_maintenance:web"]["Notes"], "repair");

    set_maintenance(&agent, false);
    await_passing(&agent, 80);
}

#[test]
fn a_plain_registration_removes_the_check_of_a_run_that_has_ended() {
    let home = Home::dev();
    let agent = home.start();
    let mut run = Run::start(&home, agent.http, "run", &WEB, "echo $$ >program; exec sleep 120");
    await_passing(&agent, 80);
    set_maintenance(&agent, true);
    kill(run.process("program"), Signal::SIGKILL).unwrap();
    run.exit_code();

    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#).status(200);
    set_maintenance(&agent, false);
    await_passing(&agent, 80);
}

#[test]
fn a_program_that_replaces_its_checks_is_still_deregistered() {
    let home = Home::dev();
    let agent = home.start();
    let mut run = Run::start(&home, agent.http, "run", &WEB, "echo $$ >program; exec sleep 120");
    await_passing(&agent, 80);
    agent.put("/v1/agent/service/register?replace-existing-checks=true", r#"{"Name": "web", "Port": 80}"#).status(200);

    kill(run.process("program"), Signal::SIGKILL).unwrap();
    run.exit_code();
    assert!(instances(&agent, "").is_empty());
}

#[test]
fn a_run_names_the_checks_of_others_that_it_removes() {
    let home = Home::dev();
    let agent = home.start();
    agent.put("/v1/agent/check/register", r#"{"Name": "of-node", "TTL": "1h", "Status": "passing"}"#).status(200);
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Check": {"CheckID": "old", "TTL": "1h"}}"#).status(200);

    let arguments = ["-name=web", "-port=80", "-check=tcp", "-drain=0s"];
    let mut run = Run::start(&home, agent.http, "run", &arguments, PROGRAM);
    run.await_message(r#"has lost the checks "old", which"#);
    run.await_file("started");
    agent.put("/v1/agent/check/register", r#"{"Name": "added", "ServiceID": "web", "TTL": "1h"}"#).status(200);

    run.signal(Signal::SIGTERM);
    run.exit_code();
    assert!(run.errors().contains(r#"has lost the checks "added", which"#), "{}", run.errors());
}

#[test]
fn a_second_run_on_the_same_port_waits_until_the_first_one_stops() {
    let home = Home::dev();
    let agent = home.start();
    let first = Run::start(&home, agent.http, "first", &["-name=web", "-port=80", "-drain=1h"], PROGRAM);
    await_passing(&agent, 80);
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80, "Address": "127.0.0.1"}"#).status(200);
    let checks = || agent.get("/v1/agent/checks").json();
    let before = checks();

    assert_eq!(Run::start(&home, agent.http, "mistake", &WEB, "exit 1").exit_code(), Some(1));
    let second = Run::start(&home, agent.http, "second", &["-name=web", "-port=80", "-tag=second"], PROGRAM);
    second.await_file("started");
    assert_eq!(checks(), before);
    second.await_message("Another run");

    first.signal(Signal::SIGTERM);
    wait_until("the second run has the ID", || instances(&agent, "passing&tag=second").len() == 1);
}

#[test]
fn an_instance_in_maintenance_is_not_removed_after_its_run_is_killed() {
    let home = Home::durable();
    let agent = home.start();
    let _run = Run::start(&home, agent.http, "run", &WEB, PROGRAM);
    await_passing(&agent, 80);
    wait_until("the timer is set", || has_removal_timer(&home) == Some(true));

    set_maintenance(&agent, true);
    wait_until("the timer is gone", || has_removal_timer(&home) == Some(false));

    set_maintenance(&agent, false);
    wait_until("the timer is back", || has_removal_timer(&home) == Some(true));
}

#[test]
fn a_renewed_token_file_is_used_for_the_agent_and_the_catalog() {
    let (home, agent) = start_with_acls(Home::dev());
    let [old_accessor, old] = token_for_web(&agent);
    let [_, new] = token_for_web(&agent);
    let count = |query: &str| {
        let found = agent.get(format!("/v1/health/service/web?{query}")).header("X-Consul-Token", ROOT).json();
        found.as_array().unwrap().len()
    };

    let file = format!("-token-file={}", home.write("token", &old).display());
    let run = Run::start(&home, agent.http, "run", &["-name=web", "-drain=1h", &file], PROGRAM);
    wait_until("the instance passes", || count("passing") == 1);

    home.write("token", &new);
    agent.delete(format!("/v1/acl/token/{old_accessor}")).header("X-Consul-Token", ROOT).status(200);
    run.signal(Signal::SIGTERM);

    wait_until("the catalog hears of the drain", || {
        let checks = agent.get("/v1/health/checks/web").header("X-Consul-Token", ROOT).json();
        checks[0]["Output"] == "The program is being stopped"
    });
}

#[test]
fn renewed_certificates_are_read() {
    let (home, address) = https::home("");
    let agent = home.start();
    // The run starts with another authority than the agent's.
    https::certify(&home);
    let authority = format!("-ca-file={}", home.path().join("ca.pem").display());
    let arguments = [&WEB[..], &[&authority]].concat();
    let run = Run::spawn(&home, "run", Run::command(&[], &format!("https://{address}"), &arguments, PROGRAM));
    run.await_message("will retry");

    https::certify(&home);
    agent.put("/v1/agent/reload", "").status(200);
    await_passing(&agent, 80);
}

#[test]
fn the_program_does_not_wait_for_a_frozen_agent() {
    let home = Home::dev();
    let agent = home.start();
    agent.signal(Signal::SIGSTOP);

    let run = Run::start(&home, agent.http, "run", &WEB, PROGRAM);
    run.await_file("started");
    let errors = run.errors();
    agent.signal(Signal::SIGCONT);

    assert!(errors.contains("has not answered within 3s"), "{errors}");
    await_passing(&agent, 80);
    assert_eq!(instances(&agent, "").len(), 1);
}
