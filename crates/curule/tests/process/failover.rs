//! How machine failures affect clients that write or hold locks.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use conformance::{Agent, Value, json};
use nix::sys::signal::Signal;

use crate::cluster::{all_know_the_leader, client, lan, leading, three};
use crate::harness::wait_until;

/// Writes one key after another until it is told to stop; returns the acknowledged keys.
fn write_on(http: SocketAddr, name: &str, stop: &AtomicBool) -> Vec<String> {
    let agent = Agent::at(http, None);
    let keys = (0..).map(|at| format!("load/{name}/{at}")).take_while(|_| !stop.load(Ordering::Relaxed));
    keys.filter(|key| agent.put(format!("/v1/kv/{key}"), "v").send().text() == "true").collect()
}

/// Each server is restarted in turn on new ports while clients write through client agents.
#[test]
fn a_rolling_restart_under_load_loses_no_write() {
    let mut servers = three();
    let agents = ["c1", "c2"].map(|node| client(node, "", &servers));
    let writes =
        |key: &str| agents.iter().all(|(_, agent)| agent.put(format!("/v1/kv/{key}"), "v").send().text() == "true");
    wait_until("the clients know servers", || writes("ready"));
    let stop = AtomicBool::new(false);
    let written: Vec<String> = std::thread::scope(|scope| {
        let stop = &stop;
        let writers = ["1", "2"].iter().zip(&agents).map(|(name, (_, agent))| {
            let http = agent.http;
            scope.spawn(move || write_on(http, name, stop))
        });
        let writers: Vec<_> = writers.collect();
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
            wait_until("the clients write on", || writes("on"));
        }
        stop.store(true, Ordering::Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().expect("it writes on")).collect()
    });
    let kept = agents[0].1.get("/v1/kv/load?keys").json();
    let kept: HashSet<&str> = kept.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let lost: Vec<&String> = written.iter().filter(|key| !kept.contains(key.as_str())).collect();
    assert!(lost.is_empty() && !written.is_empty(), "of {} writes these are lost: {lost:?}", written.len());
}

/// A lock is released when its holder's node fails, unless the session has no node checks.
#[test]
fn a_node_that_fails_lets_go_of_its_locks() {
    let servers = three();
    let server = &servers[0].1;
    let (_home, agent) = client("c1", "services = [{ name = \"web\" }]", &servers);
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
    let mut servers = three();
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
