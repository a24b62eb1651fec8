//! Evidence makes agents act before their timers do. The timers here are too long to end during a test.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};

use conformance::{Agent, free_port, json};
use nix::sys::signal::Signal;

use crate::fixture::{Fixture, leading};
use crate::harness::{Home, wait_until};

fn listen(host: u8, port: u16) -> TcpListener {
    TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), port)).expect("the port is free")
}

fn register(agent: &Agent, id: &str, mut check: conformance::Value) {
    check["ID"] = id.into();
    check["Name"] = id.into();
    check["Interval"] = "1000h".into();
    agent.put_json("/v1/agent/check/register", &check).status(200);
}

fn status(agent: &Agent, id: &str) -> String {
    agent.get("/v1/agent/checks").json()[id]["Status"].as_str().expect("the check is there").to_owned()
}

#[track_caller]
fn await_status(agent: &Agent, id: &str, expected: &str) {
    wait_until(&format!("{id} is {expected}"), || status(agent, id) == expected);
}

#[test]
fn a_check_runs_when_its_own_port_closes_or_opens() {
    let home = Home::dev();
    let agent = home.start();
    let port = free_port();
    let crashing = listen(1, port);
    let steady = listen(2, port);

    register(&agent, "crashing", json!({"TCP": format!("localhost:{port}")}));
    register(&agent, "patient", json!({"TCP": format!("127.0.0.1:{port}"), "FailuresBeforeCritical": 2}));
    register(&agent, "steady", json!({"HTTP": format!("http://127.0.0.2:{port}/")}));
    let (mut request, _) = steady.accept().unwrap();
    BufReader::new(&request).lines().map(Result::unwrap).find(String::is_empty);
    request.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
    for id in ["crashing", "patient", "steady"] {
        await_status(&agent, id, "passing");
    }

    // The agent has seen all ports once it has seen a later one.
    let later = free_port();
    register(&agent, "later", json!({"TCP": format!("127.0.0.1:{later}")}));
    wait_until("it has run", || agent.get("/v1/agent/checks").send().text().contains("refused"));
    let _later = listen(1, later);
    await_status(&agent, "later", "passing");

    drop(crashing);
    await_status(&agent, "crashing", "critical");
    assert_eq!(status(&agent, "patient"), "passing");

    let _restarted = listen(1, port);
    await_status(&agent, "crashing", "passing");
    steady.set_nonblocking(true).unwrap();
    assert!(steady.accept().is_err(), "the steady service has got another request");
}

#[test]
fn a_closed_port_counts_only_after_the_delay() {
    let homes = [Home::dev().config(r#"port_watch_delay = "1000h""#), Home::dev()];
    let [patient, usual] = [homes[0].start(), homes[1].start()];
    let port = free_port();
    for agent in [&patient, &usual] {
        register(agent, "web", json!({"TCP": format!("127.0.0.1:{port}")}));
        wait_until("it has run", || agent.get("/v1/agent/checks").send().text().contains("refused"));
    }

    let listener = listen(1, port);
    for agent in [&patient, &usual] {
        await_status(agent, "web", "passing");
    }

    drop(listener);
    await_status(&usual, "web", "critical");
    assert_eq!(status(&patient, "web"), "passing");
}

#[test]
fn a_restart_keeps_a_session_and_a_crash_ends_it() {
    let home = Home::dev().config(r#"port_watch_delay = "600ms""#);
    let agent = home.start();
    let ports = [free_port(), free_port()];
    let names = ["restarting", "crashing"];
    for (name, port) in names.into_iter().zip(ports) {
        register(&agent, name, json!({"TCP": format!("127.0.0.1:{port}"), "SuccessBeforePassing": 3}));
    }
    wait_until("both have run", || agent.get("/v1/agent/checks").send().text().matches("refused").count() == 2);

    let [restarting, crashing] = ports.map(|port| listen(1, port));
    for name in names {
        wait_until("it passes", || agent.get("/v1/health/state/passing").send().text().contains(name));
        agent.put_json("/v1/session/create", &json!({"Name": name, "NodeChecks": [name]})).status(200);
    }

    drop(restarting);
    await_status(&agent, "restarting", "warning");
    let _restarted = listen(1, ports[0]);
    await_status(&agent, "restarting", "passing");

    drop(crashing);
    wait_until("its session has ended", || !agent.get("/v1/session/list").send().text().contains("crashing"));
    assert_eq!(agent.get("/v1/session/list").json()[0]["Name"], "restarting");
}

/// Registers the service `web`, and returns its listener once the agent has seen that.
fn start_web(agent: &Agent, port: u16) -> TcpListener {
    let check = json!({"CheckID": "web", "TCP": format!("127.0.0.1:{port}"), "Interval": "1000h"});
    agent.put_json("/v1/agent/service/register", &json!({"Name": "web", "Check": check})).status(200);
    wait_until("it has run", || agent.get("/v1/agent/checks").send().text().contains("refused"));

    let listener = listen(1, port);
    await_status(agent, "web", "passing");
    listener
}

#[test]
fn a_session_on_an_alias_is_spared_too() {
    let home = Home::dev();
    let agent = home.start();
    let listener = start_web(&agent, free_port());
    let alias = json!({"Name": "job", "Check": {"CheckID": "alias", "AliasService": "web"}});
    agent.put_json("/v1/agent/service/register", &alias).status(200);
    agent.put_json("/v1/session/create", &json!({"Checks": ["alias"]})).status(200);

    drop(listener);
    wait_until("the alias fails", || status(&agent, "alias") != "passing");
    assert_eq!(status(&agent, "alias"), "warning");
}

#[test]
fn a_restarted_program_gets_its_session_at_once() {
    let home = Home::dev();
    let agent = home.start();
    let port = free_port();
    let create = || agent.put_json("/v1/session/create", &json!({"Checks": ["web"]}));

    drop(start_web(&agent, port));
    await_status(&agent, "web", "critical");
    create().status(500).contains("critical");

    let _restarted = listen(1, port);
    create().status(200);
}

#[test]
fn one_key_turns_the_watching_of_ports_off() {
    let homes = [Home::dev().config("disable_port_watch = true"), Home::dev()];
    let [off, on] = [homes[0].start(), homes[1].start()];
    let port = free_port();
    for agent in [&off, &on] {
        register(agent, "web", json!({"TCP": format!("127.0.0.1:{port}")}));
        wait_until("it has run", || agent.get("/v1/agent/checks").send().text().contains("refused"));
    }

    let listener = listen(1, port);
    await_status(&on, "web", "passing");
    drop(listener);
    await_status(&on, "web", "critical");
    let _listener = listen(1, port);
    await_status(&on, "web", "passing");
    assert_eq!(status(&off, "web"), "critical");
}

#[test]
fn no_request_fails_while_the_leader_is_stopped() {
    // An election after a timeout would take longer than requests wait for it.
    let slow = r#"performance { raft_multiplier = 6, rpc_hold_timeout = "3s" }"#;
    let mut members = Fixture::servers(3).clients(1).config(slow).start_all();
    let (_home, client) = members.pop().unwrap();
    let (_leaders_home, leader) = members.remove(leading(&members));

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = conformance::cleanup(|| is_done.store(true, Ordering::Relaxed));
        for agent in [&client, &client, &members[0].1] {
            let is_done = &is_done;
            scope.spawn(move || {
                for _ in (0..1_000_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    agent.put("/v1/kv/key", "value").expect(200, "true");
                    agent.get("/v1/health/service/consul").status(200);
                }
            });
        }

        wait_until("the clients write", || client.get("/v1/kv/key").send().code == 200);
        leader.end(Signal::SIGTERM);
        client.put("/v1/kv/last", "").expect(200, "true");
    });
}
