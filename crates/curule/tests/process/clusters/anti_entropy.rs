//! Anti-entropy: an agent does not write again what the catalog already has, even after a reconnect. A bad token
//! affects only what was registered with it.

use conformance::{Agent, Value, free_port, json};

use crate::fixture::{RECOVERY, client};
use crate::harness::{Home, Process, wait_until};

/// Turns off periodic writes.
const QUIET: &str = "disable_coordinates = true\nperformance { raft_multiplier = 1 }";
/// The initial management token.
const ROOT: &str = "11111111-2222-3333-4444-555555555555";

fn server(config: &str) -> [(Home, Process); 1] {
    let port = |flag: &str| format!("-{flag}={}", free_port());
    let home = Home::durable().config(QUIET).config(config).flag(port("server-port")).flag(port("serf-lan-port"));
    let process = home.start();
    // The tests count the writes, and the leader makes the mesh's CA in the background.
    wait_until("the CA is there", || process.get("/v1/connect/ca/roots").send().text().contains("BEGIN"));
    [(home, process)]
}

/// The index of the last log entry.
fn written(server: &Agent) -> u64 {
    let this = server.get("/v1/agent/self").json();
    this["Stats"]["raft"]["last_log_index"].as_str().and_then(|index| index.parse().ok()).expect("an index")
}

fn services_on(server: &Agent, node: &str) -> Vec<String> {
    let found = server.get(format!("/v1/catalog/node/{node}")).json();
    found["Services"].as_object().map(|services| services.keys().cloned().collect()).unwrap_or_default()
}

/// A service that makes the agent sync with the catalog whenever it is registered, even without a change.
fn redis() -> Value {
    json!({"Name": "redis", "Tags": ["db"], "EnableTagOverride": true, "Checks": [{"CheckID": "c", "TTL": "1h"}]})
}

/// Makes this node's agent sync with the catalog, by adding a service that it must remove. This takes two writes.
fn compared(server: &Agent, agent: &Agent, node: &str) {
    let stray = json!({"Node": node, "SkipNodeUpdate": true, "Service": {"Service": "stray"}});
    server.put_json("/v1/catalog/register", &stray).status(200);
    agent.put_json("/v1/agent/service/register", &redis()).status(200);
    wait_until("the stray service is gone", || !services_on(server, node).contains(&"stray".to_owned()));
}

fn registrations(client: &Agent) {
    let web = json!({"Name": "web", "Port": 80, "Tags": ["a"], "Check": {"TTL": "1h", "Status": "passing"}});
    for service in [web, redis()] {
        client.put_json("/v1/agent/service/register", &service).status(200);
    }
}

#[test]
fn unchanged_registrations_are_not_rewritten() {
    let servers = server("");
    let server = &servers[0].1;
    let (_home, client) = client("c1", QUIET, &servers);
    registrations(&client);
    wait_until("the services are there", || services_on(server, "c1") == ["redis", "web"]);
    let role = json!({"Node": "c1", "SkipNodeUpdate": true,
        "Service": {"Service": "redis", "Tags": ["db", "master"], "EnableTagOverride": true}});
    server.put_json("/v1/catalog/register", &role).status(200);
    client.put("/v1/agent/check/pass/c", "").status(200);
    wait_until("the check is there", || {
        let checks = server.get("/v1/health/checks/redis").json();
        checks[0]["Status"] == "passing"
    });
    compared(server, &client, "c1");
    let before = written(server);
    for _ in 0..5 {
        compared(server, &client, "c1");
    }
    assert_eq!(written(server) - before, 10, "only the strays");
}

#[test]
fn reconnecting_writes_nothing() {
    let mut servers = server("");
    let (_home, client) = client("c1", QUIET, &servers);
    registrations(&client);
    wait_until("the services are there", || services_on(&servers[0].1, "c1") == ["redis", "web"]);
    compared(&servers[0].1, &client, "c1");
    for _ in 0..2 {
        let [(home, process)] = servers;
        process.crash();
        let process = home.start();
        // Wait until the server has written its own entries.
        wait_until("the server has settled", || {
            let before = written(&process);
            compared(&process, &process, "n1");
            written(&process) - before == 2
        });
        let before = written(&process);
        compared(&process, &client, "c1");
        compared(&process, &client, "c1");
        assert_eq!(written(&process) - before, 4, "only the strays");
        servers = [(home, process)];
    }
}

#[test]
fn a_bad_token_stops_only_its_own_services() {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny"
            tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" agent_recovery = "{RECOVERY}" }} }}"#
    );
    let servers = server(&acl);
    let server = &servers[0].1;
    let root = |call: conformance::Call| call.header("X-Consul-Token", ROOT);
    let made = |path: &str, body: &Value| root(server.put_json(path, body)).json();
    made("/v1/acl/policy", &json!({"Name": "some", "Rules": r#"service_prefix "good" { policy = "write" }"#}));
    let token = made("/v1/acl/token", &json!({"Policies": [{"Name": "some"}]}));
    let token = token["SecretID"].as_str().expect("a token has a secret");
    // The token must not write `bad-1`, and that of `bad-2` does not exist.
    let services = [("good-1", token), ("bad-1", token), ("bad-2", "unknown"), ("good-2", token)]
        .map(|(name, token)| format!(r#"{{ name = "{name}", token = "{token}" }}"#));
    let config = format!("{QUIET}\n{acl}\nservices = [{}]", services.join(", "));
    let (_home, client) = client("c1", &config, &servers);
    let found = || {
        let services = root(server.get("/v1/catalog/services")).json();
        services.as_object().map(|services| services.keys().cloned().collect::<Vec<_>>()).unwrap_or_default()
    };
    wait_until("the others are there", || found() == ["consul", "good-1", "good-2"]);
    let later = json!({"Name": "good-3"});
    client.put_json("/v1/agent/service/register", &later).header("X-Consul-Token", token).status(200);
    wait_until("later ones as well", || found() == ["consul", "good-1", "good-2", "good-3"]);
}

#[test]
fn a_proxy_has_its_central_defaults_when_its_registration_returns() {
    let servers = server("");
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
    servers[0].1.put_json("/v1/config", &defaults).status(200);
    // Without a data directory, nothing else delays the response.
    let home = Home::dev();
    let agent = home.start();
    agent.put_json("/v1/config", &defaults).status(200);
    let (_client_home, client) = client("c1", QUIET, &servers);
    wait_until("the client has joined", || client.get("/v1/config/proxy-defaults/global").send().code == 200);
    for (at, agent) in (0..40).zip([&agent, &client].into_iter().cycle()) {
        let gateway = json!({"Name": format!("edge{at}"), "Kind": "mesh-gateway", "Port": 8443});
        agent.put_json("/v1/agent/service/register", &gateway).status(200);
        assert_eq!(agent.get(format!("/v1/agent/service/edge{at}")).json()["Proxy"]["Config"]["protocol"], "http");
    }
}
