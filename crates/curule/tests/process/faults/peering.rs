//! Cluster peering without proxies. `mesh::peering` has the traffic.

use std::process::Command;

use conformance::{Agent, free_port};
use serde_json::{Value, json};

use crate::fixture::{Fixture, leading};
use crate::harness::{Home, Process, wait_until};

/// The management token of the tests that use ACLs.
const ROOT: &str = "11111111-2222-3333-4444-555555555555";

fn command(agent: &Agent, line: &str) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    command.args(line.split(' ')).env("CONSUL_HTTP_ADDR", agent.http.to_string()).env("CONSUL_HTTP_TOKEN", ROOT);
    let output = command.output().expect("the command is built");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn token(agent: &Agent, peer: &str) -> String {
    command(agent, &format!("peering generate-token -name {peer}")).expect("the cluster accepts peers")
}

fn establish(agent: &Agent, peer: &str, token: &str) -> Result<String, String> {
    command(agent, &format!("peering establish -name {peer} -peering-token {token}"))
}

/// Each cluster comes with the name that the other one has for it.
pub(crate) fn connect((dialer, dialers_name): (&Agent, &str), (acceptor, acceptors_name): (&Agent, &str)) {
    establish(dialer, acceptors_name, &token(acceptor, dialers_name)).expect("the token is new");
    await_state(dialer, acceptors_name, "ACTIVE");
    await_state(acceptor, dialers_name, "ACTIVE");
}

#[track_caller]
pub(crate) fn await_state(agent: &Agent, peer: &str, state: &str) {
    wait_until(&format!("the peering with {peer} is {state}"), || {
        let answer = agent.get(format!("/v1/peering/{peer}")).header("X-Consul-Token", ROOT).send();
        answer.code == 200 && answer.json()["State"] == state
    });
}

fn cluster() -> (Home, Process) {
    let home = Home::durable().flag(format!("-grpc-tls-port={}", free_port()));
    let agent = home.start();
    (home, agent)
}

fn register(agent: &Agent, service: &str, address: &str, status: &str) {
    let check = json!({"CheckID": service, "Name": "c", "ServiceID": service, "Status": status});
    let node = json!({"Node": "host", "Address": address, "Service": {"Service": service, "Port": 80}, "Check": check});
    agent.put_json("/v1/catalog/register", &node).status(200);
}

fn export(agent: &Agent, service: &str) {
    command(agent, &format!("services export -name {service} -consumer-peers near")).expect("the name is valid");
}

#[track_caller]
fn await_imports(agent: &Agent, service: &str, count: usize) {
    wait_until(&format!("{count} instances of {service} pass"), || {
        agent.get(format!("/v1/health/service/{service}?peer=far&passing")).json().as_array().map(Vec::len)
            == Some(count)
    });
}

#[test]
fn exported_services_are_found_until_the_peering_ends() {
    let ((_near_home, near), (_far_home, far)) = (cluster(), cluster());
    connect((&near, "near"), (&far, "far"));
    register(&near, "api", "10.0.0.1", "critical");
    ["api", "hidden"].into_iter().for_each(|service| register(&far, service, "10.0.0.2", "passing"));
    export(&far, "api");
    await_imports(&near, "api", 1);
    assert_eq!(near.get("/v1/catalog/services?peer=far").json(), json!({"api": []}));
    assert_eq!(near.get("/v1/catalog/service/api").json()[0]["Address"], "10.0.0.1");
    assert_eq!(command(&far, "peering exported-services -name near").as_deref(), Ok("api"));
    assert!(command(&near, "peering list").is_ok_and(|table| table.contains("far   ACTIVE  1")));
    assert!(command(&near, "peering read -name far").is_ok_and(|text| text.contains("Imported Services: 1")));

    let reply = near.dig("api.service.far.peer.consul", "SRV").ask();
    assert!(reply.answer[0].ends_with("host.node.far.peer.consul."), "{reply:?}");
    assert!(near.dig("host.node.far.peer.consul", "A").ask().answer[0].ends_with("10.0.0.2"));

    let query = json!({"Name": "q", "Service": {"Service": "api", "Failover": {"Targets": [{"Peer": "far"}]}}});
    near.post("/v1/query", query.to_string()).status(200);
    let found = near.get("/v1/query/q/execute").json();
    assert_eq!((&found["PeerName"], &found["Nodes"][0]["Node"]["Address"]), (&json!("far"), &json!("10.0.0.2")));

    let index = near.get("/v1/health/service/api?peer=far").send().index();
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| near.get(format!("/v1/health/service/api?peer=far&index={index}")).json());
        register(&far, "api", "10.0.0.2", "critical");
        assert_eq!(watch.join().expect("it returns")[0]["Checks"][0]["Status"], "critical");
    });

    command(&far, "peering delete -name near").expect("it exists");
    await_state(&near, "far", "TERMINATED");
    wait_until("both sides have cleaned up", || {
        far.get("/v1/peerings").json() == json!([]) && near.get("/v1/catalog/nodes?peer=far").json() == json!([])
    });
    assert_eq!(command(&far, "peering read -name near"), Err("No peering with name near found.".to_owned()));
}

#[test]
fn a_failover_to_a_peer_shuffles_its_instances() {
    let ((_near_home, near), (_far_home, far)) = (cluster(), cluster());
    connect((&near, "near"), (&far, "far"));
    for id in ["a", "b"] {
        let entry = json!({"Node": "host", "Address": "10.0.0.2", "Service": {"ID": id, "Service": "api"}});
        far.put_json("/v1/catalog/register", &entry).status(200);
    }
    export(&far, "api");
    await_imports(&near, "api", 2);
    let query = json!({"Name": "q", "Service": {"Service": "api", "Failover": {"Targets": [{"Peer": "far"}]}}});
    near.post("/v1/query", query.to_string()).status(200);
    for id in ["a", "b"] {
        wait_until("each comes first", || near.get("/v1/query/q/execute").json()["Nodes"][0]["Service"]["ID"] == id);
    }
}

#[test]
fn a_peering_survives_restarts_and_restores() {
    let ((near_home, near), (far_home, far)) = (cluster(), cluster());
    connect((&near, "near"), (&far, "far"));
    export(&far, "*");
    ["gone", "kept"].into_iter().for_each(|service| register(&far, service, "10.0.0.2", "passing"));
    ["gone", "kept"].into_iter().for_each(|service| await_imports(&near, service, 1));
    let archive = near.get("/v1/snapshot").status(200).body;
    far.crash();
    await_state(&near, "far", "FAILING");
    near.crash();
    let near = near_home.start();
    await_imports(&near, "gone", 1);
    let far = far_home.start();
    far.put_json("/v1/catalog/deregister", &json!({"Node": "host", "ServiceID": "gone"})).status(200);
    await_imports(&near, "gone", 0);

    // A new cluster takes the place of the old one, with an outdated copy.
    near.crash();
    let (_new_home, new) = cluster();
    new.put("/v1/snapshot", archive).expect(200, "");
    await_state(&new, "far", "ACTIVE");
    await_imports(&new, "gone", 0);
    await_imports(&new, "kept", 1);
}

#[test]
fn bad_tokens_change_nothing() {
    let ((_near_home, near), (_far_home, far)) = (cluster(), cluster());
    let (replaced, used) = (token(&far, "near"), token(&far, "near"));
    establish(&near, "far", &used).expect("the token is new");
    for (agent, token, cause) in [
        (&near, &*replaced, "a new peering token must be generated"),
        (&near, &used, "a new peering token must be generated"),
        (&near, &used[1..], "failed to decode token"),
        (&far, &used, "within the same cluster"),
    ] {
        let error = establish(agent, "other", token).unwrap_err();
        assert!(error.contains(cause), "{error}");
        wait_until("no other peering is left", || agent.get("/v1/peerings").json()[1] == Value::Null);
    }
    await_state(&near, "far", "ACTIVE");
    let error = command(&near, "peering generate-token -name far").unwrap_err();
    assert!(error.contains("already an established peering"), "{error}");
}

#[test]
fn each_side_follows_the_leader_of_the_other() {
    let three = || {
        let with_port = |home: Home| home.flag(format!("-grpc-tls-port={}", free_port()));
        let mut servers = Fixture::servers(3).each_server(&with_port).clients(1).start_for_faults();
        let client = servers.remove(3);
        (servers, client)
    };
    let ((mut near_servers, (_near_home, near)), (mut far_servers, (_far_home, far))) = (three(), three());
    connect((&near, "near"), (&far, "far"));
    export(&far, "*");
    for (servers, service) in [(&mut far_servers, "a"), (&mut near_servers, "b")] {
        servers.remove(leading(servers)).1.crash();
        leading(servers);
        register(&far, service, "10.0.0.2", "passing");
        await_imports(&near, service, 1);
    }
}
