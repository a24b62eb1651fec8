//! Servers fail one after another while clients write. Any two of three keep working, however soon the next one fails,
//! and no acknowledged write is lost.
//!
//! New servers must wait an hour to become voters here. So the cluster loses quorum if a restarted server is treated as
//! new or was demoted.

use conformance::{Agent, Value};

use crate::faults::ledger::assert_no_write_is_lost;
use crate::faults::upkeep::{FAILED, Server, status, three, voters, writes};
use crate::harness::{Home, Process, wait_until};
use crate::netns::{Net, Node, in_own_network};

/// A client agent on a machine that stays up.
fn client(net: &Net, servers: &[Server]) -> (Node, Home, Process) {
    let node = net.node(9);
    let home =
        Home::bare().config(r#"performance { rpc_hold_timeout = "1s" }"#).flag("-node=c1").flag("-retry-interval=1s");
    let data = home.data_dir();
    let mut home = home.flag(format!("-data-dir={}", data.display()));
    for server in servers {
        home = home.flag(format!("-retry-join={}", server.node.address()));
    }
    let home = node.houses(home);
    let process = home.start_alone();
    wait_until("the client knows servers", || writes(&process, "first"));
    (node, home, process)
}

/// Kills one server after the other. Each stays down until the next one is killed, so that it is needed at once.
/// `is_time` tells from a survivor and the name of the dead server whether the next one is due.
fn kill_in_turn(net: &Net, is_time: fn(&Agent, &str) -> bool) {
    let mut servers = three(net);
    let (_node, _home, client) = client(net, &servers);

    assert_no_write_is_lost(&[&client], |await_writes| {
        let mut down: Option<(Node, Home)> = None;
        for dead in ["s0", "s1", "s2"] {
            let Server { node, home, process } = servers.remove(0);
            process.crash();
            if let Some((node, home)) = down.replace((node, home)) {
                let process = home.start_alone();
                servers.push(Server { node, home, process });
            }
            await_writes();
            wait_until("the next server is due", || is_time(&servers[0].process, dead));
        }
    });
    assert_eq!(voters(&servers[0].process).len(), 3, "no server has lost its vote");
}

#[test]
fn as_soon_as_writes_succeed_again() {
    in_own_network(|net| kill_in_turn(net, |_, _| true));
}

#[test]
fn after_gossip_has_noticed() {
    in_own_network(|net| kill_in_turn(net, |survivor, dead| status(survivor, dead) == FAILED));
}

#[test]
fn after_autopilot_has_noticed() {
    in_own_network(|net| kill_in_turn(net, is_the_only_unhealthy_server));
}

fn is_the_only_unhealthy_server(survivor: &Agent, dead: &str) -> bool {
    let answer = survivor.get("/v1/operator/autopilot/state").send();
    let state = if answer.code == 200 { answer.json() } else { return false };

    let is_noticed = |server: &Value| match server["Name"] == dead {
        true => server["Healthy"] == false && server["NodeStatus"] == "failed",
        false => server["Healthy"] == true,
    };
    state["Servers"].as_object().is_some_and(|servers| servers.values().all(is_noticed))
}
