//! Commands for operators: what they show of the servers, and what they change.

use std::process::{Command, Output};

use conformance::Agent;

use crate::fixture::{Fixture, client, leading};
use crate::harness::wait_until;

fn run(agent: &Agent, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    command.args(arguments).env("CONSUL_HTTP_ADDR", agent.http.to_string());
    command.output().expect("it was built")
}

fn leader(agent: &Agent) -> String {
    let servers = agent.get("/v1/operator/raft/configuration").json()["Servers"].clone();
    let leader = servers.as_array().into_iter().flatten().find(|server| server["Leader"] == true);
    leader.and_then(|leader| leader["Node"].as_str()).unwrap_or_default().to_owned()
}

#[test]
fn every_server_lists_the_peers_as_the_leader_sees_them() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let at = leading(&servers);
    servers[at].1.put("/v1/kv/a", "v").status(200);
    for (_, server) in &servers {
        wait_until("no server trails", || {
            let output = run(server, &["operator", "raft", "list-peers"]);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            // Name, id, address, state, voter, protocol, index, and by how many commits it trails.
            let rows: Vec<Vec<&str>> = text.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
            let is_sound = |row: &Vec<&str>| row[6] != "0" && matches!(row[7], "-" | "0");
            output.status.success() && rows.len() == 3 && rows.iter().all(is_sound)
        });
    }
    servers.remove(at).1.crash();
    servers.remove(0).1.crash();
    wait_until("without a leader that is an error", || {
        run(&servers[0].1, &["operator", "raft", "list-peers"]).status.code() == Some(1)
    });
}

#[test]
fn a_transfer_is_over_when_it_is_answered() {
    let mut servers = Fixture::servers(3).start_for_faults();
    for _ in 0..4 {
        let at = leading(&servers);
        let asked = &servers[at].1;
        let before = leader(asked);
        asked.post("/v1/operator/raft/transfer-leader", "").expect(200, r#"{"Success":true}"#);
        let after = leader(asked);
        assert!(!after.is_empty() && after != before, "{before:?} handed over to {after:?}");
    }
    // Without another server to hand over to, it fails.
    let at = leading(&servers);
    let (_home, last) = servers.remove(at);
    for (_, server) in servers.drain(..) {
        server.crash();
    }
    let answer = last.post("/v1/operator/raft/transfer-leader", "").send();
    assert_eq!(answer.code, 500, "{}", answer.text());
}

#[test]
fn a_member_that_is_alive_is_not_shown_as_leaving() {
    let cluster = Fixture::servers(3).start();
    let servers = &cluster.servers;
    let (_home, client) = client("c1", "", servers);
    let agents = || servers.iter().map(|(_, server)| &**server).chain([&*client]);
    let is_alive = |agent: &Agent| {
        let members = agent.get("/v1/agent/members").json();
        members.as_array().into_iter().flatten().any(|member| member["Name"] == "c1" && member["Status"] == 1)
    };
    for agent in agents() {
        wait_until("all know the client", || is_alive(agent));
    }
    for (_, asked) in servers {
        asked.put("/v1/agent/force-leave/c1", "").status(200);
        assert!(agents().all(is_alive));
    }
}
