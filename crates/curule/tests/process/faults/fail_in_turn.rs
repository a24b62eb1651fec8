//! Servers fail one after another while clients write. Any two of three keep working, however soon the next one fails,
//! and no acknowledged write is lost.
//!
//! New servers must wait an hour to become voters here. So the cluster loses quorum if a restarted server is treated as
//! new or was demoted.

use std::thread::sleep;
use std::time::Duration;

use crate::faults::ledger::assert_no_write_is_lost;
use crate::faults::upkeep::{Server, three, voters, writes};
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
fn kill_in_turn(net: &Net, pause: Duration) {
    let mut servers = three(net);
    let (_node, _home, client) = client(net, &servers);

    assert_no_write_is_lost(&[&client], |await_writes| {
        let mut down: Option<(Node, Home)> = None;
        for _ in 0..3 {
            let Server { node, home, process } = servers.remove(0);
            process.crash();
            if let Some((node, home)) = down.replace((node, home)) {
                let process = home.start_alone();
                servers.push(Server { node, home, process });
            }
            await_writes();
            sleep(pause);
        }
    });
    assert_eq!(voters(&servers[0].process).len(), 3, "no server has lost its vote");
}

#[test]
fn with_a_second_between() {
    in_own_network(|net| kill_in_turn(net, Duration::from_secs(1)));
}

#[test]
fn with_five_seconds_between() {
    in_own_network(|net| kill_in_turn(net, Duration::from_secs(5)));
}

#[test]
fn with_fifteen_seconds_between() {
    in_own_network(|net| kill_in_turn(net, Duration::from_secs(15)));
}
