//! `export` without a real Consul. `tests/moving` has the tests with one.

use std::process::Command;

use conformance::json;

use crate::harness::{Home, files_in};

/// Runs a command in the home, and checks its exit code and a part of its output.
#[track_caller]
fn run(home: &Home, arguments: &str, code: i32, part: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    let output = command.args(arguments.split(' ')).current_dir(home.path()).output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && text.contains(part), "{arguments}: {text}");
    text
}

#[test]
fn a_refused_export_writes_nothing() {
    let home = Home::durable();
    let agent = home.start();
    agent
        .put_json("/v1/config", &json!({"Kind": "service-defaults", "Name": "a", "MaxInboundConnections": 1}))
        .status(200);
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "Mode": "transparent", "Meta": {"a": "b"}});
    agent.put_json("/v1/config", &defaults).status(200);
    run(&home, "export -consul-version=1.16.3 data new", 1, "still running");
    agent.crash();
    let before = files_in(home.path());
    for (arguments, cause) in [
        ("1.6.0 data new", "from 1.7"),
        ("1.7.3 data new", "the field MaxInboundConnections"),
        ("1.8.0 data new", "the field Meta"),
        ("1.9.0 data new", r#"proxy-defaults "global": the field Mode"#),
        ("1.16.3 -first -join data new", "only one"),
        ("1.16.3 -first data", "Missing TARGET"),
        ("1.16.3 -client data", "belongs to a server"),
        ("1.16.3 -node-id=other data new", "not one of the servers"),
        ("1.16.3 data/serf new", "not the data directory"),
    ] {
        run(&home, &format!("export -consul-version={arguments}"), 1, cause);
        assert_eq!(files_in(home.path()), before);
    }
    home.write("data/serf/local.snapshot", "alive: n1 127.0.0.1:1\nalive: client 127.0.0.2:1\n");
    run(&home, "export -consul-version=1.16.3 data new", 0, "Start this server first");
    let members = std::fs::read_to_string(home.path().join("new/serf/local.snapshot")).expect("it is copied");
    assert_eq!(members, "alive: client 127.0.0.2:1\n", "the first server rejoins through a client agent");
}

#[test]
fn an_archive_for_an_old_consul_has_only_its_records_and_denies_what_it_cannot_express() {
    let home = Home::durable();
    let agent = home.start();
    agent.put_json("/v1/config", &json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"})).status(200);
    let sources = json!([
        {"Name": "web", "Permissions": [{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]},
        {"Name": "foreign", "Peer": "p", "Action": "allow"},
    ]);
    agent.put_json("/v1/config", &json!({"Kind": "service-intentions", "Name": "db", "Sources": sources})).status(200);
    run(&home, &format!("snapshot save -http-addr={} saved", agent.http), 0, "Saved");
    run(&home, "export -consul-version=1.7.3 -accept-losses saved old", 0, "it denies instead");
    let records = run(&home, "snapshot inspect old", 0, "Intention");
    assert!(["SystemMetadata", "VirtualIP", "Unknown"].iter().all(|kind| !records.contains(kind)), "{records}");
    run(&home, &format!("snapshot restore -http-addr={} old", agent.http), 0, "Restored");
    let intentions = agent.get("/v1/connect/intentions").json();
    assert_eq!(
        json!([intentions[0]["SourceName"], intentions[0]["Action"], intentions[1]]),
        json!(["web", "deny", null])
    );
}
