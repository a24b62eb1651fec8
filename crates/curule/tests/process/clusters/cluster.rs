//! Several servers as processes: they form a cluster, lose servers, get them back at other addresses, and lose no
//! acknowledged write.

use conformance::Agent;
use nix::sys::signal::Signal;

use crate::fixture::{Fixture, all_know_the_leader, client, lan, leading, server, this};
use crate::harness::wait_until;

fn has(agent: &Agent, key: &str) -> bool {
    agent.get(format!("/v1/kv/{key}?stale")).send().code == 200
}

fn voters(agent: &Agent) -> Vec<(String, bool)> {
    let configuration = agent.get("/v1/operator/raft/configuration?stale").json();
    let servers = configuration["Servers"].as_array().cloned().unwrap_or_default();
    let mut voters: Vec<_> = servers
        .iter()
        .map(|server| (server["Node"].as_str().unwrap_or_default().to_owned(), server["Voter"] == true))
        .collect();
    voters.sort();
    voters
}

#[test]
fn three_servers_survive_the_loss_of_any() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let mut written = Vec::new();
    for round in 0..3 {
        let leader = leading(&servers);
        for at in 0..20 {
            let key = format!("k/{round}/{at}");
            servers[leader].1.put(format!("/v1/kv/{key}"), "v").status(200);
            written.push(key);
        }
        let (home, process) = servers.remove(leader);
        let gossip = lan(&process);
        process.crash();
        let next = leading(&servers);
        for key in &written {
            assert!(has(&servers[next].1, key), "{key}");
        }
        // It comes back with new ports, except for gossip: the name of a failed member is reserved for its old address
        // for half a minute.
        let port = gossip.rsplit(':').next().unwrap_or_default().to_owned();
        let home = home.flag(format!("-retry-join={}", lan(&servers[0].1))).flag(format!("-serf-lan-port={port}"));
        let process = home.start_alone();
        wait_until("it has caught up", || has(&process, written.last().expect("something was written")));
        servers.push((home, process));
        all_know_the_leader(&servers);
        let third = ["s1", "s2", "s3"].map(|node| (node.to_owned(), true));
        wait_until("all three vote", || voters(&servers[0].1) == third);
    }
}

#[test]
fn all_servers_come_back_at_once() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let leader = leading(&servers);
    servers[leader].1.put("/v1/kv/kept", "v").status(200);
    let mut homes = Vec::new();
    for (home, process) in servers.drain(..) {
        process.crash();
        homes.push(home);
    }
    // They get new ports, so the addresses that they have stored of each other are wrong.
    for home in homes {
        let home = match servers.first() {
            Some((_, other)) => home.flag(format!("-retry-join={}", lan(other))),
            None => home,
        };
        let process = home.start_alone();
        servers.push((home, process));
    }
    let leader = leading(&servers);
    servers[leader].1.get("/v1/kv/kept").status(200);
}

#[test]
fn a_host_that_stays_off_after_a_cold_start_is_failed() {
    let mut agents = Fixture::servers(1).clients(2).start_for_faults();
    let mut homes = Vec::new();
    for (_, process) in &agents {
        process.signal(Signal::SIGSTOP);
    }
    for (home, process) in agents.drain(..) {
        process.crash();
        homes.push(home);
    }

    let server = homes[0].start_alone();
    let returning = homes.remove(1).flag(format!("-retry-join={}", lan(&server)));
    let _client = returning.start_alone();

    let status = |node: &str| server.get(format!("/v1/health/node/{node}")).json()[0]["Status"].take();
    wait_until("c2 is failed", || status("c2") == "critical");
    assert_eq!(status("c1"), "passing");
}

#[test]
fn a_fourth_server_gets_its_vote_and_leaves_again() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let leader = leading(&servers);
    servers[leader].1.put("/v1/kv/early", "v").status(200);
    let fourth = server("s4", "", &[], &[&servers[leader].1]);
    wait_until("it learns", || has(&fourth.1, "early"));
    wait_until("it votes", || voters(&servers[leader].1).contains(&("s4".to_owned(), true)));
    wait_until("all are healthy", || {
        let health = servers[leader].1.get("/v1/operator/autopilot/health").send();
        health.code == 200 && health.json()["FailureTolerance"] == 1
    });
    let (_home, mut process) = fourth;
    process.put("/v1/agent/leave", "").status(200);
    assert_eq!(process.wait(), 0);
    wait_until("it is out", || voters(&servers[leader].1).len() == 3);
    // The leader leaves, too, and hands over leadership without an election timeout.
    let (_home, mut process) = servers.remove(leader);
    process.put("/v1/agent/leave", "").status(200);
    assert_eq!(process.wait(), 0);
    let leader = leading(&servers);
    wait_until("two are left", || voters(&servers[leader].1).len() == 2);
    servers[leader].1.put("/v1/kv/late", "v").status(200);
}

#[test]
fn a_frozen_leader_is_replaced_and_does_not_answer_for_the_cluster_when_it_thaws() {
    let servers = Fixture::servers(3).start_for_faults();
    let old = leading(&servers);
    servers[old].1.put("/v1/kv/a", "old").status(200);
    servers[old].1.signal(Signal::SIGSTOP);
    let others: Vec<usize> = (0..3).filter(|at| *at != old).collect();
    let mut new = old;
    wait_until("another one leads", || {
        let leads = |at: usize| this(&servers[at].1)["Stats"]["consul"]["leader"] == "true";
        new = others.iter().copied().find(|at| leads(*at)).unwrap_or(old);
        new != old
    });
    servers[new].1.put("/v1/kv/a", "new").status(200);
    servers[old].1.signal(Signal::SIGCONT);
    // It must not answer with the value from before it was frozen.
    let mut judged = 0;
    wait_until("it has answered 50 reads", || {
        let answer = servers[old].1.get("/v1/kv/a?raw").send();
        assert!(answer.code == 500 || answer.text() == "new", "{}", answer.text());

        judged += usize::from(answer.code == 200);
        judged == 50
    });
    all_know_the_leader(&servers);
}

#[test]
fn every_agent_answers_whoever_leads() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let (_home, client) = client("c1", "", &servers);
    wait_until("the client knows servers", || client.put("/v1/kv/from-client", "v").send().code == 200);
    let service = serde_json::json!({"Name": "web", "Port": 80, "Check": {"TTL": "60s", "Status": "passing"}});
    client.put_json("/v1/agent/service/register", &service).status(200);
    wait_until("its service is in the catalog", || {
        servers.iter().all(|(_, server)| {
            server.get("/v1/health/service/web?passing").json().as_array().is_some_and(|found| found.len() == 1)
        })
    });
    // DNS through the client, too.
    wait_until("it is found by name", || client.dig("web.service.consul", "SRV").ask().answer.len() == 1);
    for round in 0..2 {
        for (at, agent) in servers.iter().map(|(_, server)| &**server).chain([&*client]).enumerate() {
            let key = format!("k/{round}/{at}");
            agent.put(format!("/v1/kv/{key}"), "v").expect(200, "true");
            // Reads are linearizable on all agents.
            client.get(format!("/v1/kv/{key}?raw")).expect(200, "v");
            let session = agent.put("/v1/session/create", r#"{"TTL":"30s"}"#).json();
            let id = session["ID"].as_str().expect("an id").to_owned();
            client.put(format!("/v1/kv/lock/{round}/{at}?acquire={id}"), "").expect(200, "true");
            agent.put(format!("/v1/session/renew/{id}"), "").status(200);
            client.put(format!("/v1/session/destroy/{id}"), "").expect(200, "true");
            let index = agent.get(format!("/v1/kv/{key}")).send().index();
            let waiting = {
                let http = client.http;
                let key = key.clone();
                std::thread::spawn(move || {
                    Agent::at(http, None).get(format!("/v1/kv/{key}?raw&wait=20s&index={index}")).send().text()
                })
            };
            agent.put(format!("/v1/kv/{key}"), "w").expect(200, "true");
            assert_eq!(waiting.join().expect("it was answered"), "w");
            agent.get("/v1/operator/raft/configuration").send().contains("Leader");
            agent.get("/v1/operator/autopilot/state").send().status(200).contains("FailureTolerance");
            agent.get("/v1/snapshot").status(200);
            assert!(agent.get("/v1/catalog/nodes").json().as_array().is_some_and(|nodes| nodes.len() >= 3));
        }
        if round == 0 {
            let leader = leading(&servers);
            servers.remove(leader).1.crash();
            leading(&servers);
        }
    }
}

#[test]
fn an_archive_is_restored_through_any_server() {
    let cluster = Fixture::servers(3).start();
    let servers = &cluster.servers;
    let leader = leading(servers);
    let follower = (leader + 1) % 3;
    servers[follower].1.put("/v1/kv/before", "v").expect(200, "true");
    let archive = servers[follower].1.get("/v1/snapshot").send().body;
    servers[follower].1.put("/v1/kv/after", "v").expect(200, "true");
    servers[follower].1.put("/v1/snapshot", &archive).status(200);
    for (_, server) in servers {
        server.get("/v1/kv/before").status(200);
        server.get("/v1/kv/after").status(404);
    }
    servers[leader].1.put("/v1/kv/then", "v").expect(200, "true");
}
