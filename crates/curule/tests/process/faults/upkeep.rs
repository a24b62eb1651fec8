//! Servers on separate machines fail, move and are reinstalled, one after another. The others keep working, and each
//! returning server is needed for quorum immediately.
//!
//! New servers must wait an hour to become voters here, so the tests fail if a returning server is treated as new.

use std::fs;
use std::time::Duration;

use conformance::{Agent, Value};
use nix::sys::signal::Signal;

use crate::fixture::{FAST, settle};
use crate::harness::{Home, Process, wait_until, wait_within};
use crate::netns::{Net, Node, in_own_network};

const CONFIG: &str = r#"
performance { rpc_hold_timeout = "1s" }
autopilot { server_stabilization_time = "1h" }
"#;
pub(crate) const FAILED: i64 = 4;

pub(crate) struct Server {
    pub node: Node,
    pub home: Home,
    pub process: Process,
}

pub(crate) fn home_on(node: &Node, name: &str, others: &[&Node]) -> Home {
    let home = Home::bare().config(FAST).flag(format!("-node={name}"));
    let data = home.data_dir();
    let mut home = home.flag(format!("-data-dir={}", data.display())).flag("-retry-interval=1s");
    for other in others {
        home = home.flag(format!("-retry-join={}", other.address()));
    }
    node.houses(home)
}

fn home(node: &Node, name: &str, others: &[&Node]) -> Home {
    home_on(node, name, others).config(CONFIG).flag("-server").flag("-bootstrap-expect=3")
}

pub(crate) fn three(net: &Net) -> Vec<Server> {
    three_with(net, "")
}

/// Three servers that also have this in their configuration.
pub(crate) fn three_with(net: &Net, config: &str) -> Vec<Server> {
    let nodes: Vec<Node> = (1..=3).map(|number| net.node(number)).collect();
    let homes: Vec<Home> = ["s0", "s1", "s2"]
        .iter()
        .zip(&nodes)
        .map(|(name, node)| home(node, name, &nodes.iter().collect::<Vec<_>>()).config(config))
        .collect();
    let servers = nodes.into_iter().zip(homes).map(|(node, home)| {
        let process = home.start_alone();
        Server { node, home, process }
    });
    let servers: Vec<Server> = servers.collect();
    settle(servers.iter().map(|server| &server.process));
    servers
}

pub(crate) fn writes(agent: &Agent, key: &str) -> bool {
    agent.put(format!("/v1/kv/{key}"), "v").send().code == 200
}

pub(crate) fn has(agent: &Agent, key: &str) -> bool {
    agent.get(format!("/v1/kv/{key}?stale")).send().code == 200
}

/// The ids and addresses of the voters, as the leader sees it.
pub(crate) fn voters(agent: &Agent) -> Vec<(String, String)> {
    let answer = agent.get("/v1/operator/raft/configuration").send();
    let servers = if answer.code == 200 { answer.json()["Servers"].clone() } else { Value::Null };
    let voters = servers.as_array().into_iter().flatten().filter(|server| server["Voter"] == true);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    voters.map(|server| (text(&server["ID"]), text(&server["Address"]))).collect()
}

pub(crate) fn status(agent: &Agent, name: &str) -> i64 {
    let members = agent.get("/v1/agent/members").json();
    let member = members.as_array().into_iter().flatten().find(|member| member["Name"] == name);
    member.and_then(|member| member["Status"].as_i64()).unwrap_or_default()
}

#[test]
fn each_server_is_killed_in_turn_and_the_others_go_on() {
    in_own_network(|net| {
        let mut servers = three(net);
        for at in 0..3 {
            let Server { node, home, process } = servers.remove(0);
            process.crash();
            let name = format!("s{at}");
            wait_until("its failure is known", || status(&servers[0].process, &name) == FAILED);
            wait_until("the others go on", || writes(&servers[1].process, &name));
            assert_eq!(voters(&servers[0].process).len(), 3, "it keeps its vote");
            assert_eq!(status(&servers[0].process, &name), FAILED, "and is a failed member, not one that left");
            let process = home.start_alone();
            wait_until("it has caught up", || has(&process, &name));
            servers.push(Server { node, home, process });
        }
    });
}

#[test]
fn servers_are_installed_again_one_after_the_other() {
    in_own_network(|net| {
        let mut servers = three(net);
        assert!(writes(&servers[0].process, "kept"));
        for _ in 0..3 {
            let Server { node, home, process } = servers.remove(0);
            process.crash();
            fs::remove_dir_all(home.data_dir()).expect("it is ours");
            let process = home.start_alone();
            wait_until("its new self votes in the place of the old one", || {
                let id = fs::read_to_string(home.data_dir().join("node-id")).unwrap_or_default();
                let voters = voters(&servers[0].process);
                voters.len() == 3 && voters.iter().any(|(voter, _)| voter == id.trim())
            });
            servers.push(Server { node, home, process });
        }
        for server in &servers {
            wait_until("nothing is lost", || has(&server.process, "kept"));
        }
    });
}

#[test]
fn a_copy_of_a_running_server_has_no_vote_until_it_replaces_that_one() {
    in_own_network(|net| {
        let mut servers = three(net);
        let Server { node, home: original_home, process } = servers.remove(2);
        process.crash();
        let copy_node = net.node(4);
        let copy_home = home(&copy_node, "s2", &[&servers[0].node]);
        crate::faults::repairs::copy(&original_home.data_dir().join("."), &copy_home.data_dir());

        let original = original_home.start_alone();
        wait_until("a write succeeds", || writes(&servers[0].process, "later"));
        wait_until("the original has it", || has(&original, "later"));
        let copy = copy_home.start_alone();
        let cause = format!("is a copy: the server at {}:8300", node.address());
        wait_until("the copy knows what it is", || copy_home.log().contains(&cause));

        original.crash();
        // It first waits 30 s for its original.
        wait_within(Duration::from_secs(60), "the copy is repaired", || {
            copy_home.log().contains("repaired from its peers")
        });
        wait_until("it has the write", || has(&copy, "later"));
    });
}

#[test]
fn every_view_shows_the_new_addresses() {
    in_own_network(|net| {
        let servers = three(net);
        let mut homes = Vec::new();
        for Server { home, process, .. } in servers {
            process.end(Signal::SIGTERM);
            homes.push(home);
        }
        let nodes: Vec<Node> = (4..=6).map(|number| net.node(number)).collect();
        let first = nodes[0].address();
        let moved = homes.into_iter().zip(&nodes).map(|(home, node)| {
            let home = node.houses(home.flag(format!("-retry-join={first}")));
            let process = home.start_alone();
            (home, process)
        });
        let moved: Vec<(Home, Process)> = moved.collect();
        let mut expected: Vec<String> = nodes.iter().map(|node| format!("{}:8300", node.address())).collect();
        expected.sort();
        for (_, process) in &moved {
            wait_until("raft's configuration has the new addresses", || {
                let mut addresses: Vec<String> = voters(process).into_iter().map(|(_, address)| address).collect();
                addresses.sort();
                addresses == expected
            });
            wait_until("and so has the list of peers", || {
                let peers = process.get("/v1/status/peers").json();
                let mut peers: Vec<&str> = peers.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
                peers.sort_unstable();
                peers == expected
            });
        }
    });
}
