//! How machine failures affect clients that write or hold locks.

use conformance::{Value, json};
use nix::sys::signal::Signal;

use crate::faults::ledger::assert_no_write_is_lost;
use crate::fixture::{Fixture, all_know_the_leader, client, lan, leading};
use crate::harness::wait_until;

/// Each server is restarted in turn on new ports while clients write through client agents.
#[test]
fn a_rolling_restart_under_load_loses_no_write() {
    let mut servers = Fixture::servers(3).clients(2).start_for_faults();
    let clients = servers.split_off(3);

    assert_no_write_is_lost(&[&clients[0].1, &clients[1].1], |await_writes| {
        for _ in 0..3 {
            let (home, process) = servers.remove(0);
            let gossip = lan(&process);
            process.end(Signal::SIGTERM);
            // Keep the gossip port: a failed member's name stays bound to its address for a while.
            let port = gossip.rsplit(':').next().unwrap_or_default().to_owned();
            let home = home.flag(format!("-retry-join={}", lan(&servers[0].1))).flag(format!("-serf-lan-port={port}"));
            let process = home.start_alone();
            servers.push((home, process));
            all_know_the_leader(&servers);
            await_writes();
        }
    });
}

/// A lock is released when its holder's node fails, unless the session has no node checks.
#[test]
fn a_node_that_fails_lets_go_of_its_locks() {
    let cluster = Fixture::servers(3).start();
    let servers = &cluster.servers;
    let server = &servers[0].1;
    let (_home, agent) = client("c1", "services = [{ name = \"web\" }]", servers);
    wait_until("its service is there", || server.get("/v1/catalog/service/web").send().text() != "[]");
    let session = |definition: Value| {
        let mut created = Value::Null;
        wait_until("there is a session", || {
            let answer = agent.put_json("/v1/session/create", &definition).send();
            if answer.code == 200 {
                created = answer.json();
            }
            created["ID"].is_string()
        });
        created["ID"].as_str().unwrap_or_default().to_owned()
    };
    let (bound, free) = (session(json!({"LockDelay": "1ms"})), session(json!({"NodeChecks": [], "TTL": "3600s"})));
    agent.put(format!("/v1/kv/bound?acquire={bound}"), "").expect(200, "true");
    agent.put(format!("/v1/kv/free?acquire={free}"), "").expect(200, "true");
    let other = server.put("/v1/session/create", r#"{"NodeChecks": []}"#).json();
    let other = other["ID"].as_str().expect("a session has an id");
    let takes = || server.put(format!("/v1/kv/bound?acquire={other}"), "").send().text() == "true";
    assert!(!takes());
    agent.crash();
    wait_until("the lock can be taken", takes);
    server.get(format!("/v1/session/info/{bound}")).expect(200, "[]");
    assert_eq!(server.get("/v1/kv/free").json()[0]["Session"], free);
    // The other lock also survives a force-leave.
    server.put("/v1/agent/force-leave/c1", "").status(200);
    wait_until("its services are gone", || server.get("/v1/catalog/service/web").send().text() == "[]");
    assert_eq!(server.get("/v1/kv/free").json()[0]["Session"], free);
    server.put(format!("/v1/session/renew/{free}"), "").status(200);
}

#[test]
fn blocking_queries_of_client_agents_outlast_the_leader() {
    let mut servers = Fixture::servers(3).start_for_faults();
    // Each client picks a server at random, so some of them reach the leader through a follower.
    let clients = ["c1", "c2", "c3", "c4"].map(|name| client(name, "", &servers));
    for (_, client) in &clients {
        wait_until("the client reaches the leader", || client.put("/v1/kv/watched", "old").send().code == 200);
    }
    let entries: Value = serde_json::from_str(&clients[0].1.get("/v1/kv/watched").send().text()).unwrap();
    let query = &format!("/v1/kv/watched?raw&index={}", entries[0]["ModifyIndex"]);
    std::thread::scope(|scope| {
        let watchers = clients.each_ref().map(|(_, client)| scope.spawn(|| client.get(query).send().text().to_owned()));
        // By the end of this query, the others are parked.
        clients[0].1.get(format!("{query}&wait=500ms")).status(200);
        servers.remove(leading(&servers)).1.crash();
        wait_until("there is a new leader", || servers[0].1.put("/v1/kv/watched", "new").send().code == 200);
        watchers.into_iter().for_each(|watcher| assert_eq!(watcher.join().unwrap(), "new"));
    });
}
