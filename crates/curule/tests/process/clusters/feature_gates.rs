//! Feature gates through the command line and RPC, across restarts, and during an upgrade.

use conformance::{Agent, Value, json};

use crate::fixture::client;
use crate::harness::{Home, wait_until};
use crate::single::commands::run;

const GATE: &str = "/v1/operator/feature/consul-ai";
const BOOTSTRAP: &str = r#"feature_gates { bootstrap = { "consul-ai" = true } }"#;

fn reason(agent: &Agent) -> Value {
    agent.get(GATE).json()["Reason"].clone()
}

#[test]
fn an_operator_overrides_the_bootstrap_setting_for_good() {
    let home = Home::durable().config(BOOTSTRAP);
    let server = home.start();
    wait_until("the gate is bootstrapped", || reason(&server) == "bootstrap-enabled");
    let archive = server.get("/v1/snapshot").status(200).body;
    let servers = [(home, server)];
    let (_home, client) = client("c1", "", &servers);
    wait_until("the client knows its server", || client.get(GATE).send().code == 200);
    let operator = |line: &str| run(&client, "", &format!("operator {line}").split(' ').collect::<Vec<_>>());
    for (line, error) in [
        ("feature set consul-ai disabled -cas=1", "Feature gate was not updated because policy index 1 did not match"),
        ("feature set consul-ai disabled -format=xml", "Unknown format: xml"),
        ("feature set consul-ai off", "Invalid enabled value"),
        ("feature get other", "unknown feature gate"),
        ("utilization -today-only", "operator utilization requires Consul Enterprise"),
    ] {
        let (code, said) = operator(line);
        assert!(code == 1 && said.contains(error), "{line}: {said}");
    }
    let gates: Value = serde_json::from_str(&operator("feature get consul-ai -format=json").1).expect("it is JSON");
    assert_eq!(gates[0]["EffectiveEnabled"], true);
    let (code, said) = operator(&format!("feature set -cas={} consul-ai disabled", gates[0]["PolicyIndex"]));
    assert!(code == 0 && said.contains("consul-ai  experimental  false    false      true      operator"), "{said}");
    assert_eq!(operator("feature list").1.lines().count(), 5);

    let [(home, server)] = servers;
    server.crash();
    let server = home.start();
    wait_until("the difference is logged", || home.log().contains("feature_gates.bootstrap diverges"));
    assert_eq!(reason(&server), "operator-disabled");
    let other_home = Home::durable();
    let other = other_home.start();
    other.put("/v1/snapshot", archive).status(200);
    assert_eq!(reason(&other), "bootstrap-enabled");
}

#[test]
fn gates_wait_until_all_servers_know_them() {
    let home = Home::dev();
    let agent = home.start();
    let other_server_runs = |version: &str| {
        let service = json!({"Service": "consul", "Meta": {"version": version}});
        agent
            .put_json("/v1/catalog/register", &json!({"Node": "s2", "Address": "127.0.0.2", "Service": service}))
            .status(200);
    };
    let enable = || agent.put(GATE, r#"{"Enabled": true}"#);
    other_server_runs("1.22.0");
    let listed = agent.get("/v1/operator/features").expect(200, "[]");
    assert_eq!(listed.header("X-Consul-Feature-Gates-Uninitialized"), "true");
    agent.get(GATE).status(503);
    enable().status(503);
    other_server_runs("2.1.0");
    assert_eq!(agent.get(format!("{GATE}?index={}", listed.index())).json()["Reason"], "default-disabled");
    assert_eq!(enable().json()["Feature"]["EffectiveEnabled"], true);
    other_server_runs("2.0.4");
    assert_eq!(reason(&agent), "below-minimum-version");
}

#[test]
fn invalid_bootstrap_settings_stop_the_start() {
    let unknown = Home::dev().config("feature_gates { bootstrap { other = true } }").refused();
    assert!(unknown.contains("feature_gates.bootstrap contains unknown feature \"other\""), "{unknown}");
    let on_client = Home::dev().config(BOOTSTRAP).config("server = false").refused();
    assert!(on_client.contains("feature_gates.bootstrap requires server = true"), "{on_client}");
}
