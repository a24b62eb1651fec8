//! The timelines of services with real agents: causes, tokens, restarts, the log and the command line.

use std::process::Command;

use conformance::{Agent, Value, json};
use nix::sys::signal::Signal;
use state::Level;

use crate::clusters::cluster_acl::ROOT;
use crate::fixture::Fixture;
use crate::harness::{Home, after_crash_and_restore, wait_until};

fn timeline(agent: &Agent, service: &str, token: &str) -> Value {
    agent.get(format!("/v1/service-history/{service}")).header("X-Consul-Token", token).status(200).json()
}

fn told(agent: &Agent, service: &str, token: &str) -> Vec<String> {
    let timeline = timeline(agent, service, token);
    let entries = timeline["Entries"].as_array().expect("the entries are a list");
    entries.iter().map(|entry| entry["Description"].as_str().expect("it is text").to_owned()).collect()
}

/// The output and the error output of a command.
fn run(agent: &Agent, words: &[&str]) -> [String; 2] {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    let output = command.args(words).env("CONSUL_HTTP_ADDR", agent.http.to_string()).output().expect("it runs");
    [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("it is text"))
}

fn put(agent: &Agent, path: &str, body: &Value, token: &str) -> Value {
    let text = agent.put_json(path, body).header("X-Consul-Token", token).status(200).text();
    serde_json::from_str(&text).unwrap_or_default()
}

#[test]
fn a_removal_names_no_token_without_acls() {
    let cluster = Fixture::servers(1).clients(1).start();
    let client = &cluster.clients[0].1;

    put(client, "/v1/agent/service/register", &json!({"Name": "web"}), "");
    client.put("/v1/agent/service/deregister/web", "").status(200);

    let told = told(client, "web", "").join("; ");
    assert!(told.contains("deregistered through agent") && !told.contains("token"), "{told}");
}

#[test]
fn a_removal_names_its_agent_and_the_token_of_the_request() {
    let cluster = Fixture::servers(1).clients(1).acls().start();
    let server = &cluster.servers[0].1;
    let client = &cluster.clients[0].1;
    let name_of = |agent: &Agent| {
        let own = agent.get("/v1/agent/self").header("X-Consul-Token", ROOT).json();
        own["Config"]["NodeName"].as_str().unwrap().to_owned()
    };
    let node = name_of(client);

    let rules = r#"service "web" { policy = "write" } node_prefix "" { policy = "read" }"#;
    put(server, "/v1/acl/policy", &json!({"Name": "web", "Rules": rules}), ROOT);
    let token = put(server, "/v1/acl/token", &json!({"Description": "deploy", "Policies": [{"Name": "web"}]}), ROOT);
    let secret = token["SecretID"].as_str().unwrap();

    for (agent, path) in [(client, "web"), (server, "web?anywhere")] {
        put(client, "/v1/agent/service/register", &json!({"Name": "web"}), ROOT);
        agent.put(format!("/v1/agent/service/deregister/{path}"), "").header("X-Consul-Token", secret).status(200);
        let last = told(client, "web", secret).pop();
        assert_eq!(
            last,
            Some(format!("deregistered through agent {} with token \"deploy\"", name_of(agent))),
            "{path}"
        );
    }
    assert!(!timeline(client, "web", ROOT).to_string().contains(secret));
    client.get("/v1/service-history/consul").header("X-Consul-Token", secret).status(403);

    let stray = json!({"Node": node, "SkipNodeUpdate": true, "Service": {"Service": "stray"}});
    put(server, "/v1/catalog/register", &stray, ROOT);
    client.put("/v1/agent/reload", "").header("X-Consul-Token", ROOT).status(200);
    wait_until("anti-entropy is named", || told(server, "stray", ROOT).concat().contains("anti-entropy"));

    put(client, "/v1/agent/service/register", &json!({"Name": "kept"}), ROOT);
    put(server, "/v1/catalog/deregister", &json!({"Node": node, "ServiceID": "kept"}), ROOT);
    client.put("/v1/agent/reload", "").header("X-Consul-Token", ROOT).status(200);
    wait_until("the service is back", || told(server, "kept", ROOT).len() == 3);

    let told = told(server, "kept", ROOT);
    assert!(told[0].starts_with("registered") && told[2].contains("anti-entropy registered it again"), "{told:?}");
}

#[test]
fn a_reload_and_an_agent_that_leaves_are_causes() {
    let mut members = Fixture::servers(1).clients(1).start_all();
    let (home, client) = members.remove(1);
    let server = &members[0].1;
    client.put_json("/v1/agent/service/register", &json!({"Name": "web"})).status(200);
    client.end(Signal::SIGTERM);

    let file = home.write("extra.hcl", r#"service { name = "db" }"#);
    let home = home.flag(format!("-config-file={}", file.display()));
    wait_until("the node has left", || told(server, "web", "").concat().ends_with("its node left the cluster"));

    let client = home.start();
    wait_until("the service is registered", || told(server, "db", "").len() == 1);
    home.write("extra.hcl", "ui_config { enabled = false }");
    client.put("/v1/agent/reload", "").status(200);
    wait_until("the reload is named", || told(server, "db", "").concat().contains("a reload removed it"));
}

#[test]
fn a_failure_is_logged_once_and_stays_after_a_crash_and_a_restore() {
    let home = Home::durable();
    let agent = home.start();
    let service = json!({"Name": "web", "Port": 80, "Check": {"Name": "up", "TTL": "1h", "Status": "passing"}});
    agent.put_json("/v1/agent/service/register", &service).status(200);
    for report in ["fail/service:web?note=pool%0Aexhausted", "fail/service:web?note=still", "pass/service:web"] {
        agent.put(format!("/v1/agent/check/{report}"), "").status(200);
    }

    home.logged("Check is now passing");
    let log = home.log();
    let failures: Vec<&str> = log.lines().filter(|line| line.contains("Check is now critical")).collect();
    assert!(matches!(failures[..], [line] if line.contains("[WARN]") && line.contains("pool exhausted")), "{log}");

    assert!(run(&agent, &["catalog", "explain", "web"])[0].contains("127.0.0.1:80"));
    agent.put("/v1/agent/service/deregister/web", "").status(200);
    agent.get("/v1/service-history/web?since=yesterday").status(400);
    assert_eq!(agent.get("/v1/service-history/web?since=2200-01-01T00:00:00Z").json()["Entries"], json!([]));

    after_crash_and_restore(&home, agent, |agent| {
        let [history, _] = run(agent, &["catalog", "history", "web", "-since=12h"]);
        assert!(history.contains(r#"check "up" became critical: "pool\nexhausted""#), "{history}");

        let removal = "deregistered through agent n1";
        assert!(run(agent, &["catalog", "history"])[0].contains(removal));
        assert!(run(agent, &["catalog", "explain", "web"])[1].contains(removal));
    });
}

#[test]
fn the_list_of_vanished_services_is_partial_after_a_restore() {
    let home = Home::durable();
    let agent = home.start();
    agent.put_json("/v1/agent/service/register", &json!({"Name": "web"})).status(200);
    let archive = home.path().join("before.snap").display().to_string();

    run(&agent, &["snapshot", "save", &archive]);
    assert!(!run(&agent, &["catalog", "history"])[1].contains("partial"));

    run(&agent, &["snapshot", "restore", &archive]);
    assert!(run(&agent, &["catalog", "history"])[1].contains("This list is partial. An archive was restored"));
}

#[test]
fn a_missed_ttl_has_consuls_words() {
    let home = Home::dev();
    let agent = home.start();
    agent
        .put_json("/v1/agent/check/register", &json!({"Name": "beat", "TTL": "100ms", "Status": "passing"}))
        .status(200);

    home.logged("Check missed TTL, is now critical");
    assert!(!home.log().contains("Check is now critical"));
}

#[test]
fn a_cluster_of_level_12_takes_an_agents_removal_and_records_nothing() {
    let cluster = Fixture::servers(1).clients(1).level(Level::RECEIPTS).start();
    let client = &cluster.clients[0].1;
    client.put_json("/v1/agent/service/register", &json!({"Name": "web"})).status(200);
    client.put("/v1/agent/service/deregister/web", "").status(200);

    client.get("/v1/catalog/service/web").expect(200, "[]");
    assert!(run(&cluster.servers[0].1, &["catalog", "history", "web"])[1].contains("feature level 13"));
}

#[test]
fn lists_have_json_and_names_are_completed() {
    let home = Home::dev();
    let agent = home.start();
    for name in ["web", "we$(b)"] {
        agent.put_json("/v1/agent/service/register", &json!({"Name": name, "Tags": ["v1"]})).status(200);
    }
    agent.put("/v1/kv/app/db/port", "1").status(200);

    let listed = |words: &[&str]| serde_json::from_str::<Value>(&run(&agent, words)[0]).unwrap();
    assert_eq!(listed(&["catalog", "services", "-format=json"])["web"], json!(["v1"]));
    assert_eq!(listed(&["members", "-format=json"])[0]["Status"], "alive");

    for (command, start, expected) in [("catalog history", "w", "web\n"), ("kv get", "a", "app/db/port\n")] {
        let line = format!("curule {command} -http-addr={} {start}", agent.http);
        let output = Command::new(env!("CARGO_BIN_EXE_curule")).env("COMP_LINE", line).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    }
}
