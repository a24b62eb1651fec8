//! The check goes to the address that clients get, and the run warns if they cannot connect there.

use std::net::TcpListener;

use conformance::{free_port, json};

use super::{PROGRAM, ROOT, Run, await_passing, check_ids, instances, start_with_acls, token_for_web};
use crate::harness::{Home, Process, wait_until};

const NODE: &str = "127.0.0.5";

fn home() -> Home {
    Home::dev().flag(format!("-bind={NODE}"))
}

fn await_check_output(agent: &Process, token: &str, text: &str) {
    wait_until(&format!("a check says {text:?}"), || {
        agent.get("/v1/agent/checks").header("X-Consul-Token", token).status(200).text().contains(text)
    });
}

#[test]
fn a_program_on_loopback_is_not_found_at_the_address_of_the_node() {
    let home = home();
    let agent = home.start();
    let port = free_port();
    let _loopback = TcpListener::bind(("127.0.0.1", port)).unwrap();

    let run = Run::start(&home, agent.http, "run", &["-name=web", &format!("-port={port}"), "-check=tcp"], PROGRAM);
    await_check_output(&agent, "", &format!("{NODE}:{port}"));
    run.await_message(&format!("connect to {NODE}:{port}, but the program listens only on loopback"));
    assert!(instances(&agent, "passing").is_empty());

    let _public = TcpListener::bind((NODE, port)).unwrap();
    await_passing(&agent, port.into());
}

#[test]
fn the_check_follows_a_node_to_its_new_address() {
    let home = Home::durable();
    let socket = format!("unix://{}", home.path().join("http").display());
    let home = home.config(&format!(r#"addresses {{ http = "127.0.0.1 {socket}" }}"#));
    let agent = home.start();
    let port = free_port();

    let arguments = ["-name=web", &format!("-port={port}"), "-check=tcp"];
    let _run = Run::spawn(&home, "run", Run::command(&[], &socket, &arguments, PROGRAM));
    await_check_output(&agent, "", &format!("127.0.0.1:{port}"));
    wait_until("the run has its first heartbeat", || {
        agent.get("/v1/agent/checks").status(200).text().contains("passing")
    });
    agent.put("/v1/agent/check/register", r#"{"Name": "added", "ServiceID": "web", "TTL": "1h"}"#).status(200);
    agent.crash();

    let home = home.flag(format!("-bind={NODE}"));
    let agent = home.start();
    await_check_output(&agent, "", &format!("{NODE}:{port}"));
    assert_eq!(check_ids(&agent), ["added", "service:web"]);
}

#[test]
fn the_address_of_the_node_needs_only_node_read() {
    let (home, agent) = start_with_acls(home());
    let port = free_port();
    let port_flag = format!("-port={port}");
    let start = |folder, token: &str| {
        let arguments = ["-name=web", &port_flag, "-check=tcp", &format!("-token={token}")];
        Run::start(&home, agent.http, folder, &arguments, PROGRAM)
    };

    let [_, identity] = token_for_web(&agent);
    let first = start("identity", &identity);
    await_check_output(&agent, ROOT, &format!("{NODE}:{port}"));
    drop(first);

    let create = |path, body| agent.put_json(path, &body).header("X-Consul-Token", ROOT).json();
    create("/v1/acl/policy", json!({"Name": "web", "Rules": r#"service "web" { policy = "write" }"#}));
    let narrow = create("/v1/acl/token", json!({"Policies": [{"Name": "web"}]}));

    let second = start("narrow", narrow["SecretID"].as_str().unwrap());
    second.await_message("goes to localhost");
    second.await_file("started");
}

#[test]
fn each_port_of_a_file_is_compared_with_the_listeners() {
    let home = home();
    let agent = home.start();
    let [good, hidden, closed] = [(); 3].map(|()| free_port());
    let _listeners = [(NODE, good), ("127.0.0.1", hidden)].map(|address| TcpListener::bind(address).unwrap());

    let ports = json!([
        {"name": "good", "port": good, "default": true},
        {"name": "hidden", "port": hidden},
        {"name": "closed", "port": closed},
    ]);
    let file = home.write("web.json", &json!({"service": {"name": "web", "ports": ports}}).to_string());
    let run = Run::start(&home, agent.http, "run", &[file.to_str().unwrap()], PROGRAM);

    run.await_message(&format!("only on loopback (127.0.0.1:{hidden})"));
    run.await_message(&format!("has port {closed}, but nothing listens"));
    assert_eq!(run.errors().matches("Warning").count(), 2, "{}", run.errors());
}

#[test]
fn a_dns_ttl_beyond_the_drain_is_reported() {
    let home = Home::dev().config(r#"dns_config { service_ttl { "w*" = "15s" } }"#);
    let agent = home.start();

    let run = Run::start(&home, agent.http, "run", &["-name=web"], PROGRAM);
    run.await_message(r#"keep service "web" for 15s (dns_config.service_ttl), but -drain is 5s"#);
}
