//! Archives that pass through other agents on their way to the leader, and callers that hang up.

use std::io::Write as _;
use std::net::TcpStream;

use conformance::Agent;
use state::Level;

use crate::fixture::{Fixture, client, leading};
use crate::harness::{SeededRng, wait_until};

fn raft(agent: &Agent, name: &str) -> u64 {
    let number = agent.get("/v1/agent/self").json()["Stats"]["raft"][name].take();
    number.as_str().and_then(|text| text.parse().ok()).expect("it is a number")
}

/// An archive of four log entries. The key `state` has another value in it.
fn archive(agent: &Agent) -> Vec<u8> {
    let mut dice = SeededRng::new(1);
    for key in 0..6 {
        let value: Vec<u8> = (0..300_000).map(|_| dice.below(256) as u8).collect();
        agent.put(format!("/v1/kv/large/{key}"), value).status(200);
    }
    agent.put("/v1/kv/state", "archived").status(200);
    let archive = agent.get("/v1/snapshot").status(200).body;
    agent.put("/v1/kv/state", "newer").status(200);
    archive
}

#[test]
fn a_restore_counts_only_if_the_whole_archive_arrives() {
    let cluster = Fixture::servers(3).config(r#"raft_snapshot_interval = "5s""#).start();
    let servers = &cluster.servers;
    let leader = leading(servers);
    let (home, leader, follower) = (&servers[leader].0, &servers[leader].1, &servers[(leader + 1) % 3].1);
    let (_home, client) = client("c1", "", servers);
    wait_until("the client has a server", || client.get("/v1/catalog/nodes").send().code == 200);
    let archive = archive(leader);
    for (earlier, agent) in [leader, follower, &client].into_iter().enumerate() {
        let mut caller = TcpStream::connect(agent.http).unwrap();
        write!(caller, "PUT /v1/snapshot HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", archive.len()).unwrap();
        let before = raft(leader, "applied_index");
        caller.write_all(&archive[..archive.len() - 1]).unwrap();
        wait_until("entries are applied", || raft(leader, "applied_index") >= before + 3);
        drop(caller);
        wait_until("the leader notices", || home.log().matches("a restore was interrupted").count() > earlier);
    }
    client.put("/v1/snapshot", &archive[..archive.len() / 2]).status(500).contains("unexpected EOF");
    client.put("/v1/snapshot", &archive[1..]).status(500).contains("invalid header");
    leader.get("/v1/kv/state?raw").expect(200, "newer");

    let before = raft(leader, "applied_index");
    client.put("/v1/snapshot", &archive).expect(200, "");
    for (_, server) in servers {
        wait_until("it takes a snapshot", || raft(server, "last_snapshot_index") > before);
        server.get("/v1/kv/state?raw&stale").expect(200, "archived");
    }
}

#[test]
fn a_cluster_below_level_9_restores_an_archive() {
    let cluster = Fixture::servers(3).level(Level(8)).start();
    let servers = &cluster.servers;
    let follower = &servers[(leading(servers) + 1) % 3].1;
    follower.put("/v1/snapshot", archive(follower)).expect(200, "");
    follower.get("/v1/kv/state?raw").expect(200, "archived");
}

#[test]
fn client_agents_remove_the_instances_that_a_restore_has_revived() {
    let cluster = Fixture::servers(3).start();
    let servers = &cluster.servers;
    let (_home, agent) = client("c1", "", servers);
    let is_listed = || agent.get("/v1/catalog/service/web").send().text().contains("c1");
    agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#).status(200);
    wait_until("the instance is in the catalog", is_listed);
    let archive = agent.get("/v1/snapshot").status(200).body;
    agent.put("/v1/agent/service/deregister/web", "").status(200);
    // The regular sync could explain only one of these.
    for _ in 0..3 {
        agent.put("/v1/snapshot", archive.clone()).status(200);
        wait_until("the instance is gone again", || agent.get("/v1/catalog/service/web").send().text().trim() == "[]");
    }
    servers[0].0.logged("an archive has replaced the state");
}
