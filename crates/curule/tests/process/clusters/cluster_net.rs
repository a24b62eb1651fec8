//! Clusters whose servers have separate network namespaces: a leader that is cut off, links that lose packets.

use conformance::Agent;

use crate::faults::upkeep::{Server, three_with};
use crate::harness::wait_until;
use crate::netns::in_own_network;

const CONFIG: &str = r#"
performance { rpc_hold_timeout = "2s" }
autopilot { cleanup_dead_servers = false, server_stabilization_time = "10s" }
"#;

fn leads(agent: &Agent) -> bool {
    agent.get("/v1/agent/self").json()["Stats"]["consul"]["leader"] == "true"
}

/// The index of the leader.
fn leading(servers: &[&Server]) -> usize {
    let mut found = 0;
    wait_until("one of them leads", || {
        let place = servers.iter().position(|server| leads(&server.process));
        found = place.unwrap_or_default();
        place.is_some()
    });
    found
}

fn write(agent: &Agent, key: &str, value: &str) -> bool {
    agent.put(format!("/v1/kv/{key}"), value).send().code == 200
}

#[test]
fn a_follower_that_is_cut_off_ends_its_blocking_queries() {
    in_own_network(|net| {
        let servers = three_with(net, CONFIG);
        let all: Vec<&Server> = servers.iter().collect();
        let follower = all[(leading(&all) + 1) % 3];
        wait_until("it has a connection to the leader", || write(&follower.process, "a", "v"));

        // That connection would last for 40 s, which is longer than this call waits.
        follower.node.cut();
        follower.process.get("/v1/kv/a?index=1000000&wait=1s").expect(500, "No cluster leader");
    });
}

#[test]
fn a_leader_that_is_cut_off_speaks_for_nobody() {
    in_own_network(|net| {
        let servers = three_with(net, CONFIG);
        let all: Vec<&Server> = servers.iter().collect();
        let old = leading(&all);
        assert!(write(&all[old].process, "a", "old"));
        all[old].node.cut();
        let others: Vec<&Server> = all.iter().copied().filter(|server| !std::ptr::eq(*server, all[old])).collect();
        let new = leading(&others);
        wait_until("the majority writes on", || write(&others[new].process, "a", "new"));
        // The old leader may not know yet that it was replaced, but it must not return old values or accept writes.
        for _ in 0..2 {
            let answer = all[old].process.get("/v1/kv/a?raw").send();
            assert!(answer.code != 200, "{}", answer.text());
            assert!(!write(&all[old].process, "lost", "never"));
        }
        // A stale read returns the old value, and says how old it is.
        let stale = all[old].process.get("/v1/kv/a?raw&stale").send();
        assert_eq!((stale.code, stale.text().as_str()), (200, "old"));
        let ago: u64 = stale.header("X-Consul-Lastcontact").parse().expect("a number");
        assert!(ago > 0 || stale.header("X-Consul-Knownleader") == "false");
        all[old].node.heal();
        wait_until("it has caught up", || all[old].process.get("/v1/kv/a?raw").send().text() == "new");
        for server in &all {
            server.process.get("/v1/kv/lost").status(404);
            wait_until("every agent accepts writes", || write(&server.process, "after", "v"));
        }
    });
}

#[test]
fn a_leader_behind_a_firewall_passes_its_writes_on_to_the_next_one() {
    in_own_network(|net| {
        let servers = three_with(net, r#"performance { rpc_hold_timeout = "30s" }"#);
        let mut others: Vec<&Server> = servers.iter().collect();
        let old = others.remove(leading(&others));
        for other in &others {
            other.node.block_rpc(&old.node.address().to_string());
        }

        // This write enters its log, and only the next leader commits it.
        old.process.put("/v1/kv/early?cas=0", "once").expect(200, "true");

        leading(&others);
        old.process.put("/v1/kv/a", "new").expect(200, "true");
        old.process.get("/v1/kv/a?raw").expect(200, "new");
        old.process.get("/v1/kv/a?stale").status(404);
    });
}

#[test]
fn lost_packets_lose_no_writes() {
    in_own_network(|net| {
        let servers = three_with(net, CONFIG);
        let all: Vec<&Server> = servers.iter().collect();
        for server in &all {
            server.node.lose(5);
        }
        let mut written = Vec::new();
        for at in 0..60 {
            let key = format!("k/{at}");
            if write(&all[at % 3].process, &key, "v") {
                written.push(key);
            }
        }
        assert!(written.len() > 30, "{}", written.len());
        for server in &all {
            server.node.heal();
        }
        for key in &written {
            wait_until("what was acknowledged is there", || {
                all[0].process.get(format!("/v1/kv/{key}?raw")).send().text() == "v"
            });
        }
    });
}
