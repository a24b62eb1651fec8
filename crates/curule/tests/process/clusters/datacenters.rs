//! Several datacenters: their servers find each other over the WAN pool.

use conformance::{Agent, Value, json};

use crate::fixture::{CALM, FAST, RECOVERY};
use crate::harness::{Home, Process, wait_until};
use crate::single::commands::run;

/// Starts a server that bootstraps its datacenter, or joins `lan`.
pub(crate) fn server(datacenter: &str, node: &str, config: &str, lan: Option<&Agent>) -> (Home, Process) {
    let home = Home::bare().config(CALM).config(config).flag("-server");
    let data = home.data_dir();
    let home = home
        .flag(format!("-data-dir={}", data.display()))
        .flag(format!("-datacenter={datacenter}"))
        .flag(format!("-node={node}"));
    let home = match lan {
        Some(other) => home.flag(format!("-retry-join={}", pool(other, false))).flag("-retry-interval=1s"),
        None => home.flag("-bootstrap"),
    };
    let process = home.start_alone();
    (home, process)
}

/// The address of an agent in one of its pools.
pub(crate) fn pool(agent: &Agent, wan: bool) -> String {
    let this = agent.get("/v1/agent/self").header("X-Consul-Token", RECOVERY).json();
    let ports = &this["DebugConfig"];
    format!("127.0.0.1:{}", ports[if wan { "SerfPortWAN" } else { "SerfPortLAN" }])
}

/// Joins the WAN pools of two agents.
pub(crate) fn federate(one: &Agent, other: &Agent) {
    one.put(format!("/v1/agent/join/{}?wan=1", pool(other, true)), "").header("X-Consul-Token", RECOVERY).status(200);
}

fn members(agent: &Agent) -> Vec<String> {
    let members = agent.get("/v1/agent/members?wan=1&filter=Status==1").json();
    let mut names: Vec<String> =
        members.as_array().into_iter().flatten().filter_map(|member| Some(member["Name"].as_str()?.into())).collect();
    names.sort();
    names
}

fn datacenters(agent: &Agent) -> Value {
    agent.get("/v1/catalog/datacenters").json()
}

#[test]
fn one_join_brings_all_servers_together() {
    let key = &format!(r#"{FAST} encrypt = "cg8StVXbQJ0gPvMd9o7yrg==""#);
    let (_home, first) = server("dc1", "a1", key, None);
    let (_home, second) = server("dc1", "a2", key, Some(&first));
    let (_home, other) = server("dc2", "b1", &format!("{key} start_join_wan = [{:?}]", pool(&second, true)), None);
    let all = ["a1.dc1", "a2.dc1", "b1.dc2"];
    for agent in [&first, &second, &other] {
        wait_until("all members have joined", || members(agent) == all);
    }
    // Each server lists its own datacenter first.
    assert_eq!(datacenters(&first), serde_json::json!(["dc1", "dc2"]));
    assert_eq!(datacenters(&other), serde_json::json!(["dc2", "dc1"]));
    let (_home, client) = {
        let home = Home::bare().config(CALM).config(key).flag("-node=c1").flag("-datacenter=dc1");
        let data = home.data_dir();
        let home = home.flag(format!("-data-dir={}", data.display()));
        let home = home.flag(format!("-retry-join={}", pool(&first, false)));
        let process = home.start_alone();
        (home, process)
    };
    wait_until("a client agent asks them", || {
        client.get("/v1/catalog/datacenters").send().text().trim() == r#"["dc1","dc2"]"#
    });
    wait_until("servers have measured each other", || {
        let places = first.get("/v1/coordinate/datacenters").json();
        let count = |at: usize| places[at]["Coordinates"].as_array().map_or(0, Vec::len);
        (count(0), count(1)) == (2, 1) && places[1]["Coordinates"][0]["Node"] == "b1"
    });
    let (code, said) = run(&first, "", &["rtt", "-wan", "a1.dc1", "b1.dc2"]);
    assert!(code == 0 && said.contains("Estimated a1.dc1 <-> b1.dc2 rtt:"), "{said}");
    let (code, said) = run(&first, "", &["members", "-wan"]);
    assert!(code == 0 && all.iter().all(|name| said.contains(name)), "{said}");
    other.crash();
    wait_until("its failure is known", || members(&first) == all[..2]);
}

#[test]
fn a_duplicate_datacenter_name_is_rejected() {
    let (_home, first) = server("dc1", "a1", "", None);
    let (_home, same) = server("dc1", "x1", "", None);
    let refused = same.put(format!("/v1/agent/join/{}?wan=1", pool(&first, true)), "").send();
    assert_eq!(refused.code, 500);
    assert!(refused.text().contains("is in datacenter 'dc1' too, but not in the LAN pool"), "{}", refused.text());
    let id = first.get("/v1/agent/self").json()["Config"]["NodeID"].as_str().expect("it has one").to_owned();
    let (_home, twin) = server("dc2", "b1", &format!("node_id = {id:?}"), None);
    let refused = twin.put(format!("/v1/agent/join/{}?wan=1", pool(&first, true)), "").send();
    assert!(refused.text().contains("has conflicting node ID"), "{}", refused.text());
    assert_eq!(members(&first), ["a1.dc1"]);
}

/// Two federated datacenters with one server each.
fn two(config: &str) -> ((Home, Process), (Home, Process)) {
    let one = server("dc1", "a1", config, None);
    let two = server("dc2", "b1", config, None);
    for (_, process) in [&one, &two] {
        wait_until("it leads", || process.put("/v1/kv/ready", "1").send().code == 200);
    }
    federate(&one.1, &two.1);
    for (agent, other) in [(&one.1, "dc2"), (&two.1, "dc1")] {
        wait_until("the other is known", || agent.get(format!("/v1/kv/ready?dc={other}")).send().code == 200);
    }
    (one, two)
}

pub(crate) fn client(datacenter: &str, node: &str, server: &Agent) -> (Home, Process) {
    let home = Home::bare().config(CALM).flag(format!("-node={node}")).flag(format!("-datacenter={datacenter}"));
    let data = home.data_dir();
    let home = home.flag(format!("-data-dir={}", data.display())).flag(format!("-retry-join={}", pool(server, false)));
    let process = home.start_alone();
    (home, process)
}

fn web(agent: &Agent, name: &str) {
    agent.put_json("/v1/agent/service/register", &json!({ "Name": name, "Port": 80, "Tags": ["v1"] })).status(200);
    wait_until("the service is in the catalog", || {
        agent.get(format!("/v1/catalog/service/{name}")).json().as_array().map(Vec::len) == Some(1)
    });
}

/// Calls every kind of route through a server and a client agent in another datacenter.
#[test]
fn every_route_leads_to_other_datacenters() {
    let ((_home1, near), (_home2, far)) = two("");
    let (_home3, client) = client("dc1", "c1", &near);
    wait_until("the client has found a server", || client.get("/v1/kv/ready").send().code == 200);
    web(&far, "web");
    for agent in [&*near, &*client] {
        agent.put("/v1/kv/k?dc=dc2", "v").expect(200, "true");
        assert_eq!(agent.get("/v1/kv/k?dc=dc2&raw").send().text(), "v");
        assert_eq!(agent.get("/v1/kv/k?datacenter=dc2&raw&consistent").send().text(), "v");
        agent.get("/v1/kv/k").status(404);
        agent.delete("/v1/kv/k?dc=dc2").expect(200, "true");
        let session = agent.put("/v1/session/create?dc=dc2", r#"{"Node": "b1"}"#).json();
        let id = session["ID"].as_str().expect("it has an id");
        assert_eq!(agent.get(format!("/v1/session/info/{id}?dc=dc2")).json()[0]["Node"], "b1");
        agent.put(format!("/v1/session/renew/{id}?dc=dc2"), "").status(200);
        agent.put(format!("/v1/session/destroy/{id}?dc=dc2"), "").expect(200, "true");
        let instances = agent.get("/v1/health/service/web?dc=dc2&passing").json();
        assert_eq!(instances[0]["Node"]["Datacenter"], "dc2");
        assert_eq!(agent.get("/v1/catalog/nodes?dc=dc2").json()[0]["Node"], "b1");
        assert_eq!(agent.get("/v1/catalog/services?dc=dc2&cached").json()["web"], json!(["v1"]));
        let txn = r#"[{"KV": {"Verb": "set", "Key": "t", "Value": "dg=="}}]"#;
        assert_eq!(agent.put("/v1/txn?dc=dc2", txn).json()["Results"][0]["KV"]["Key"], "t");
        let txn = r#"[{"KV": {"Verb": "get", "Key": "t"}}]"#;
        assert_eq!(agent.put("/v1/txn?dc=dc2", txn).json()["Results"][0]["KV"]["Value"], "dg==");
        let made = agent.post("/v1/query?dc=dc2", r#"{"Name": "web", "Service": {"Service": "web"}}"#).json();
        let id = made["ID"].as_str().expect("it has an id");
        let found = agent.get(format!("/v1/query/{id}/execute?dc=dc2")).json();
        assert_eq!((&found["Datacenter"], &found["Nodes"][0]["Node"]["Node"]), (&json!("dc2"), &json!("b1")));
        agent.delete(format!("/v1/query/{id}?dc=dc2")).status(200);
        let entry = r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}"#;
        agent.put("/v1/config?dc=dc2", entry).expect(200, "true");
        assert_eq!(agent.get("/v1/config/service-defaults/web?dc=dc2").json()["Protocol"], "http");
        agent.put("/v1/event/fire/deploy?dc=dc2", "now").status(200);
        assert_ne!(agent.get("/v1/status/leader?dc=dc2").json(), agent.get("/v1/status/leader").json());
        assert_eq!(agent.get("/v1/operator/raft/configuration?dc=dc2").json()["Servers"][0]["Node"], "b1");
        assert_eq!(agent.get("/v1/operator/autopilot/health?dc=dc2").json()["Servers"][0]["Name"], "b1");
        let usage = agent.get("/v1/operator/usage?global").json();
        assert_eq!(usage["Usage"].as_object().map(serde_json::Map::len), Some(2));
        let register = r#"{"Datacenter": "dc2", "Node": "outside", "Address": "10.0.0.9"}"#;
        agent.put("/v1/catalog/register", register).expect(200, "true");
        assert_eq!(agent.get("/v1/catalog/node/outside?dc=dc2").json()["Node"]["Address"], "10.0.0.9");
        agent.put("/v1/catalog/deregister", r#"{"Datacenter": "dc2", "Node": "outside"}"#).expect(200, "true");
        let archive = agent.get("/v1/snapshot?dc=dc2").send();
        assert_eq!(archive.code, 200);
        agent.put("/v1/snapshot?dc=dc2", archive.body).status(200);
        for path in ["/v1/kv/x?dc=nope", "/v1/health/service/web?dc=nope", "/v1/snapshot?dc=nope"] {
            let refused = agent.get(path).send();
            assert!(refused.code == 500 && refused.text().contains("No path to datacenter"), "{}", refused.text());
        }
        let (code, said) = run_on(agent, &["kv", "get", "-datacenter=dc2", "t"]);
        assert_eq!((code, said.trim()), (0, "v"));
    }
    wait_until("the events have come", || {
        far.get("/v1/event/list?name=deploy").json().as_array().map(Vec::len) == Some(2)
    });
    assert_eq!(near.get("/v1/event/list?name=deploy").json(), json!([]));
}

fn run_on(agent: &Agent, arguments: &[&str]) -> (i32, String) {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_curule"))
        .args(arguments)
        .env("CONSUL_HTTP_ADDR", agent.http.to_string())
        .output()
        .expect("the binary runs");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("it is not killed by a signal"), said)
}

#[test]
fn a_blocking_query_waits_in_the_other_datacenter() {
    let ((_home1, near), (_home2, far)) = two("");
    far.put("/v1/kv/k", "old").status(200);
    let first = near.get("/v1/kv/k?dc=dc2&raw").send();
    let index = first.header("X-Consul-Index").to_owned();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| near.get(format!("/v1/kv/k?dc=dc2&raw&index={index}&wait=30s")).send());
        far.put("/v1/kv/other", "x").status(200);
        far.put("/v1/kv/k", "new").status(200);
        let answer = waiting.join().expect("it is answered");
        assert_eq!((answer.code, answer.text().as_str()), (200, "new"));
    });
    let waited = near.get("/v1/kv/other?dc=dc2&index=1000000&wait=10ms").send();
    assert_eq!(waited.code, 200);
}

#[test]
fn cached_answers_of_another_datacenter_outlive_it() {
    let ((_home1, near), (_home2, far)) = two("");
    let (_home3, asker) = client("dc1", "c1", &near);
    let count = |query: &str| {
        let answer = asker.get(format!("/v1/health/service/web?cached&{query}")).send();
        (answer.code == 200).then(|| answer.json().as_array().map_or(0, Vec::len))
    };
    wait_until("the client has joined", || count("dc=dc2") == Some(0));

    web(&far, "web");
    wait_until("the cache has followed", || count("dc=dc2") == Some(1));
    assert_eq!(count("dc=dc1"), Some(0));

    far.crash();
    asker.get("/v1/health/service/web?stale&dc=dc2").status(500);
    assert_eq!(count("dc=dc2"), Some(1));
}

/// The other datacenter's servers fail one by one; requests succeed while one remains.
#[test]
fn a_lost_server_does_not_cut_a_datacenter_off() {
    let (_home, near) = server("dc1", "a1", "", None);
    let mut there: Vec<(Home, Process)> = vec![server("dc2", "b1", "", None)];
    wait_until("it leads", || there[0].1.put("/v1/kv/k", "v").send().code == 200);
    for node in ["b2", "b3"] {
        let next = server("dc2", node, "", Some(&there[0].1));
        there.push(next);
    }
    federate(&near, &there[0].1);
    wait_until("all are there", || members(&near) == ["a1.dc1", "b1.dc2", "b2.dc2", "b3.dc2"]);
    for (_, server) in &there {
        wait_until("it has everything", || server.get("/v1/kv/k?stale").send().code == 200);
    }
    while there.len() > 1 {
        let (_home, gone) = there.pop().expect("there are several");
        gone.crash();
        // Immediately, before gossip detects the failure.
        for _ in 0..6 {
            let answer = near.get("/v1/kv/k?dc=dc2&raw&stale").send();
            assert_eq!((answer.code, answer.text().as_str()), (200, "v"));
        }
    }
    let (home, last) = there.pop().expect("one is left");
    last.crash();
    let refused = near.get("/v1/kv/k?dc=dc2&stale").send();
    assert!(refused.code == 500 && refused.text().contains("Remote DC has no server"), "{}", refused.text());
    drop(home);
}

#[test]
fn dns_and_prepared_queries_look_in_other_datacenters() {
    let ((_home1, near), (_home2, far)) = two("");
    let (_home3, client) = client("dc1", "c1", &near);
    wait_until("the client has found a server", || client.get("/v1/kv/ready").send().code == 200);
    web(&far, "web");
    for failover in [
        json!({ "NearestN": 1 }),
        json!({ "Datacenters": ["nope", "dc2"] }),
        json!({ "Targets": [{ "Datacenter": "dc2" }] }),
    ] {
        let query = json!({ "Name": "web", "Service": { "Service": "web", "Failover": failover } });
        let made = near.post("/v1/query", query.to_string()).json();
        for agent in [&*near, &*client] {
            let found = agent.get("/v1/query/web/execute").json();
            assert_eq!((&found["Datacenter"], &found["Failovers"]), (&json!("dc2"), &json!(1)), "{found}");
            assert_eq!(found["Nodes"][0]["Node"]["Node"], "b1");
            assert_eq!(agent.dig("web.query.consul", "A").ask().answer.len(), 1);
        }
        near.delete(format!("/v1/query/{}", made["ID"].as_str().expect("it has an id"))).status(200);
    }
    for agent in [&*near, &*client] {
        for name in
            ["web.service.dc2.consul", "v1.web.service.dc2.dc.consul", "b1.node.dc2.consul", "b1.node.dc2.dc.consul"]
        {
            assert_eq!(agent.dig(name, "A").ask().answer.len(), 1, "{name}");
        }
        assert_eq!(agent.dig("web.service.dc2.consul", "SRV").ask().answer.len(), 1);
        for name in ["web.service.consul", "web.service.nope.consul", "b1.node.consul"] {
            let reply = agent.dig(name, "A").ask();
            assert_eq!(reply.code, 3, "{name} at {}: {reply:?}", agent.http);
        }
    }
}
