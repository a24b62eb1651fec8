//! The operator's `remove-peer` and `join` win over the automation, and client agents wait for their own servers.

use std::fs;

use conformance::Agent;

use crate::faults::discarding::await_cause;
use crate::faults::upkeep::{Server, home_on, three, voters, writes};
use crate::fixture::{FAST, Fixture, Member, client, lan, leading, server, this};
use crate::harness::{Home, wait_until};
use crate::netns::{Node, in_own_network};

const REFUSAL: &str = "it was removed with remove-peer";
/// Gossip alone never notices that a server is gone.
const NO_PROBES: &str = r#"gossip_lan { probe_interval = "1h" }"#;

fn has(agent: &Agent, key: &str) -> bool {
    agent.get(format!("/v1/kv/{key}?stale")).send().code == 200
}

/// A client agent that has saved that it has three servers. They all have the key `kept`.
fn client_of_three(node: &Node, servers: &[Server], config: &str) -> Member {
    let home = Home::bare().config(r#"performance { rpc_hold_timeout = "1s" }"#).config(config).flag("-node=c1");
    let home = home.flag(format!("-retry-join={}", servers[0].node.address())).flag("-retry-interval=1s");
    let data = format!("-data-dir={}", home.data_dir().display());
    let home = node.houses(home.flag(data));

    let agent = home.start_alone();
    wait_until("all have the key", || writes(&agent, "kept") && servers.iter().all(|it| has(&it.process, "kept")));

    let saved = home.data_dir().join("serf/cluster.json");
    wait_until("it has saved them", || fs::read_to_string(&saved).is_ok_and(|text| text.contains(r#""voters":3"#)));
    (home, agent)
}

#[test]
fn a_removed_server_stays_out_under_the_next_leader_until_it_restarts() {
    in_own_network(|net| {
        let mut servers = three(net);
        let latest = format!("is now {}", state::Level::LATEST);
        wait_until("the cluster has its level", || servers.iter().all(|server| server.home.log().contains(&latest)));

        let Server { node: _node, home, process } = servers.remove(0);
        let id = fs::read_to_string(home.data_dir().join("node-id")).expect("the server has run");
        let asked = &servers[0].process;
        asked.delete(format!("/v1/operator/raft/peer?id={id}")).status(200);

        wait_until("each of the others has refused it as the leader", || {
            asked.post("/v1/operator/raft/transfer-leader", "").send();
            std::thread::sleep(std::time::Duration::from_secs(1));
            servers.iter().all(|server| server.home.log().contains(REFUSAL))
        });
        wait_until("it tells client agents to stay away", || this(&process)["Member"]["Tags"]["curule_side"] == "out");
        wait_until("two servers vote", || voters(asked).len() == 2);
        wait_until("doctor says why", || asked.get("/v1/operator/doctor").send().text().contains(REFUSAL));

        process.crash();
        let _process = home.start_alone();
        wait_until("it votes again", || voters(asked).len() == 3);
    });
}

#[test]
fn a_join_wins_once_the_own_cluster_has_no_leader() {
    let mut old = Fixture::servers(3).start_for_faults();
    let (_home, agent) = client("c1", FAST, &old);
    wait_until("the old cluster has a write", || writes(&agent, "old"));

    let (_new_home, new) = server("new", FAST, &["-bootstrap-expect=1"], &[]);
    wait_until("the new cluster has an ID", || {
        writes(&new, "new") && this(&new)["Member"]["Tags"]["curule_cluster"].is_string()
    });
    let join = format!("/v1/agent/join/{}", lan(&new));
    agent.put(join.clone(), "").status(500).contains("refusing to merge two clusters");

    let (_last_home, last) = old.remove((leading(&old) + 1) % 3);
    drop(old);
    wait_until("the last server has no leader", || last.get("/v1/status/leader").json() == "");

    agent.put(join.clone(), "").status(200);
    wait_until("the client agent uses the new server", || has(&agent, "new"));

    let report = agent.get("/v1/operator/doctor").send().text();
    assert!(report.contains("Findings") && !report.contains("declared it failed"), "{report}");

    // A server keeps its files, and waits for a further order.
    last.put(join, "").status(200);
    wait_until("doctor names both histories", || {
        new.get("/v1/operator/doctor").send().text().contains("histories_differ")
    });
    assert!(has(&last, "old") && has(&agent, "new"));
}

#[test]
fn a_client_agent_does_not_write_to_an_empty_server_that_stands_in_for_three() {
    in_own_network(|net| {
        let servers = three(net);
        let node = net.node(9);
        let (home, agent) = client_of_three(&node, &servers, "");

        agent.crash();
        let mut stopped = Vec::new();
        for Server { node, home, process } in servers {
            process.crash();
            stopped.push((node, home));
        }

        let (_first_node, first) = stopped.remove(0);
        fs::remove_dir_all(first.data_dir()).expect("the directory is ours");
        let first = first.flag("-bootstrap-expect=1");
        let stand_in = first.start();
        let agent = home.start_alone();
        home.logged("an empty server leads alone");
        assert!(!writes(&agent, "lost"));
        await_cause(&agent, "", "awaiting_history", "an empty one leads alone");

        let _others: Vec<_> = stopped.iter().map(|(_, home)| home.start_alone()).collect();
        wait_until("all have the old data", || has(&agent, "kept") && has(&stand_in, "kept"));
    });
}

#[test]
fn a_running_client_agent_uses_a_stand_in_with_a_new_name_at_an_old_address_only_after_a_write() {
    in_own_network(|net| {
        let servers = three(net);
        let node = net.node(9);
        let (home, agent) = client_of_three(&node, &servers, NO_PROBES);

        let nodes: Vec<_> = servers.into_iter().map(|server| server.node).collect();
        let empty = home_on(&nodes[0], "empty", &[]).config(NO_PROBES).flag("-server").flag("-bootstrap-expect=1");
        let stand_in = empty.start();
        wait_until("it does not take itself for the dead server at its address", || {
            assert!(!writes(&agent, "lost"));
            empty.log().contains("not adding server s0")
        });

        assert!(!writes(&agent, "lost") && !writes(&agent, "lost"));
        await_cause(&agent, "", "awaiting_history", "an empty one leads alone");

        assert!(writes(&stand_in, "restored"));
        wait_until("it follows, although gossip lists its old servers as live", || writes(&agent, "later"));
        home.logged("no longer waits for its own servers");
    });
}

#[test]
fn doctor_finds_a_moved_server_before_gossip_has_its_address() {
    in_own_network(|net| {
        let mut servers = three(net);
        let [node, new_node] = [9, 4].map(|number| net.node(number));
        let (_home, agent) = client_of_three(&node, &servers, NO_PROBES);

        node.run("ip rule add dport 8301 blackhole");
        for sender in servers.iter().map(|server| &server.node).chain([&new_node]) {
            sender.run(&format!("ip rule add to {} dport 8301 blackhole", node.address()));
        }

        let Server { node: _old_node, home, process } = servers.remove(2);
        process.crash();
        let home = new_node.houses(home);
        let _moved = home.start_alone();

        let cause = format!("but it answers at {}:8300", new_node.address());
        wait_until("doctor has called it there", || agent.get("/v1/operator/doctor").send().text().contains(&cause));
    });
}
