//! Copies of all servers start while their originals are off, and so count as moved. Then the originals return.

use std::fs;

use conformance::{Agent, Value};

use crate::faults::discarding::{await_cause, await_end};
use crate::faults::repairs::copy;
use crate::faults::upkeep::{Server, has, home_on, three, voters, writes};
use crate::fixture::this;
use crate::harness::{Home, WAIT_TIMEOUT, wait_until, wait_within};
use crate::netns::{Net, Node, in_own_network};

const DIFFER: &str = "histories_differ";

/// Returns the originals and the copies. Only the copies have the key `copies`.
fn side_by_side(net: &Net, originals: Vec<Server>, clients: &[&Agent]) -> [Vec<Server>; 2] {
    assert!(writes(&originals[0].process, "both"));
    let stop = |Server { node, home, process }| {
        process.crash();
        (node, home)
    };
    let originals: Vec<(Node, Home)> = originals.into_iter().map(stop).collect();

    let nodes: Vec<Node> = (4..).take(originals.len()).map(|number| net.node(number)).collect();
    let copy_of = |(at, (_, original)): (usize, &(Node, Home))| {
        // Gossip passes no refused address on. A copy that joined only one other would hear of the third after a minute.
        let home = home_on(&nodes[at], &format!("s{at}"), &Vec::from_iter(&nodes)).flag("-server");
        copy(&original.data_dir().join("."), &home.data_dir());
        home
    };
    let homes: Vec<Home> = originals.iter().enumerate().map(copy_of).collect();

    let start = |(node, home): (Node, Home)| Server { process: home.start_alone(), node, home };
    let copies: Vec<Server> = nodes.into_iter().zip(homes).map(start).collect();
    wait_until("the copies serve", || writes(&copies[0].process, "copies"));
    wait_until("all have moved", || {
        let voters = voters(&copies[0].process);
        let is_listed = |server: &Server| voters.iter().any(|it| it.1 == format!("{}:8300", server.node.address()));
        copies.iter().all(is_listed)
    });

    // A client agent that still lists an original would meet it, and later wait five minutes for stopped copies.
    let follows = |client: &&Agent| has(client, "copies") && copies.iter().all(|it| lists_server_at(client, &it.node));
    wait_within(2 * WAIT_TIMEOUT, "client agents follow", || clients.iter().all(follows));

    let originals: Vec<Server> = originals.into_iter().map(start).collect();
    wait_until("the originals serve", || writes(&originals[0].process, "originals"));
    assert_ne!(history_of(&originals[0].process), history_of(&copies[0].process));
    [originals, copies]
}

fn restarted(servers: Vec<Server>) -> Vec<Server> {
    let restart = |Server { node, home, process }| {
        process.crash();
        Server { process: home.start_alone(), node, home }
    };

    let servers: Vec<Server> = servers.into_iter().map(restart).collect();
    wait_until("they serve again", || writes(&servers[0].process, "restarted"));
    servers
}

fn history_of(agent: &Agent) -> Value {
    this(agent)["Member"]["Tags"]["curule_side"].take()
}

fn lists_server_at(client: &Agent, node: &Node) -> bool {
    let members = client.get("/v1/agent/members").json();
    members.as_array().into_iter().flatten().any(|it| it["Addr"] == node.address().to_string() && it["Status"] == 1)
}

#[test]
fn the_returned_original_of_a_sole_voter_is_reported_and_takes_no_client_agent() {
    in_own_network(|net| {
        let node = net.node(1);
        let home = home_on(&node, "s0", &[&node]).flag("-server").flag("-bootstrap-expect=1");
        let process = home.start();

        let client_node = net.node(9);
        let client_home = home_on(&client_node, "c1", &[&node]);
        let client = client_home.start_alone();
        let saved = home.data_dir().join("serf/local.snapshot");
        wait_until("the disk names the client", || fs::read_to_string(&saved).is_ok_and(|text| text.contains("c1")));

        let [originals, copies] = side_by_side(net, vec![Server { node, home, process }], &[&client]);
        let copies = restarted(copies);

        await_cause(&copies[0].process, "", DIFFER, "10.7.0.4:8300 and 10.7.0.1:8300 have the same node ID");
        originals[0].process.put(format!("/v1/agent/join/{}", client_node.address()), "").send();
        await_cause(&client, "", DIFFER, "have the same node ID");
        assert!(has(&client, "copies"));

        drop(originals);
        await_end(&copies[0].process, DIFFER);
    });
}

#[test]
fn a_client_agent_stays_with_a_copy_although_gossip_never_gave_up_the_original() {
    in_own_network(|net| {
        let nodes = [1, 4, 9].map(|number| net.node(number));
        let home = |at: usize, name, join: usize| {
            home_on(&nodes[at], name, &[&nodes[join]]).config("gossip_lan { suspicion_mult = 10000 }")
        };

        let original_home = home(0, "s0", 0).flag("-server").flag("-bootstrap-expect=1");
        let original = original_home.start();
        let client_home = home(2, "c1", 0);
        let client = client_home.start_alone();
        wait_until("the original serves", || writes(&client, "both"));
        let old = history_of(&original);
        original.crash();

        // With another name, gossip lists both.
        let copy_home = home(1, "s1", 2).flag("-server");
        copy(&original_home.data_dir().join("."), &copy_home.data_dir());
        let moved = copy_home.start_alone();
        wait_until("the copy serves", || writes(&client, "copies"));
        wait_until("it has the new ID", || history_of(&moved) != old && history_of(&client) == history_of(&moved));
        assert!(lists_server_at(&client, &nodes[0]));

        let original = original_home.start();
        wait_until("the original serves again", || writes(&original, "originals"));
        await_cause(&moved, "", DIFFER, "have the same node ID");
        assert!(writes(&client, "later") && has(&moved, "later") && has(&client, "copies"));
    });
}

#[test]
fn a_client_agent_of_the_copies_uses_no_original() {
    in_own_network(|net| {
        let [originals, copies] = side_by_side(net, three(net), &[]);
        let mut copies = restarted(copies);

        // Its original takes the free name.
        copies.remove(2).process.crash();
        let join = format!("/v1/agent/join/{}", copies[0].node.address());
        wait_within(2 * WAIT_TIMEOUT, "gossip has the original", || {
            originals[2].process.put(&join, "").send();
            lists_server_at(&copies[0].process, &originals[2].node)
        });

        let node = net.node(9);
        let home = home_on(&node, "c1", &[&copies[0].node]);
        let client = home.start_alone();
        home.logged(r#"using only these: servers="s0,s1""#);
        wait_until("it uses the copies", || has(&client, "copies"));

        for server in [&originals[2], &copies[0]] {
            await_cause(&server.process, "", DIFFER, "have the same node ID");
        }
    });
}

#[test]
fn a_client_agent_returns_to_the_originals_once_the_copies_have_stopped() {
    in_own_network(|net| {
        let originals = three(net);
        let node = net.node(9);
        let home = home_on(&node, "c1", &[&originals[0].node]);
        let client = home.start_alone();

        let saved = |server: &Server| fs::read_to_string(server.home.data_dir().join("serf/local.snapshot"));
        let names_client = |server| saved(server).is_ok_and(|text| text.contains("c1"));
        wait_until("the disks name the client", || originals.iter().all(names_client));

        let [originals, copies] = side_by_side(net, originals, &[&client]);
        wait_until("it has the new ID", || history_of(&client) == history_of(&copies[0].process));
        assert!(has(&client, "copies"));
        drop(copies);

        let join = format!("/v1/agent/join/{}", node.address());
        wait_within(2 * WAIT_TIMEOUT, "gossip has an original", || {
            originals[0].process.put(&join, "").send();
            lists_server_at(&client, &originals[0].node)
        });
        wait_until("it uses the originals", || has(&client, "originals"));
    });
}
