//! Servers that leave, for good or to come back: the others keep their majority.

use nix::sys::signal::Signal;

use crate::faults::upkeep::{Server, three, three_with, voters, writes};
use crate::fixture::this;
use crate::harness::wait_until;
use crate::netns::in_own_network;

/// Like a systemd restart with `leave_on_terminate`.
#[test]
fn each_server_leaves_in_turn_and_returns() {
    in_own_network(|net| {
        let mut servers = three_with(net, "leave_on_terminate = true");
        for _ in 0..3 {
            let Server { node, home, process } = servers.remove(0);
            assert_eq!(process.end(Signal::SIGTERM), 0);
            wait_until("it is out", || voters(&servers[0].process).len() == 2);
            let process = home.start_alone();
            wait_until("it has its vote again", || voters(&servers[0].process).len() == 3);
            servers.push(Server { node, home, process });
        }
        assert!(servers.iter().all(|server| writes(&server.process, "on")));
    });
}

#[test]
fn a_server_that_leaves_while_another_one_is_down_is_needed_again() {
    in_own_network(|net| {
        let mut servers = three(net);
        let failed = servers.remove(0);
        failed.process.crash();
        wait_until("two go on", || writes(&servers[0].process, "two"));
        let Server { node: _node, home, mut process } = servers.remove(0);
        process.put("/v1/agent/leave", "").status(200);
        assert_eq!(process.wait(), 0);
        let process = home.start_alone();
        wait_until("two of three are a majority", || writes(&process, "again"));
        assert_eq!(voters(&process).len(), 3);
    });
}

#[test]
fn a_crashed_server_loses_its_vote_when_it_is_pruned() {
    in_own_network(|net| {
        let mut servers = three_with(net, "autopilot { cleanup_dead_servers = false }");
        let Server { node: _node, home: _home, process } = servers.remove(0);
        let name = this(&process)["Member"]["Name"].as_str().unwrap().to_owned();
        process.crash();

        let asked = &servers[0].process;
        let failed = || asked.get("/v1/agent/members?filter=Status==4").json();
        wait_until("its crash is known", || failed()[0]["Name"] == name);
        wait_until("two go on", || writes(asked, "two"));

        asked.put(format!("/v1/agent/force-leave/{name}?prune"), "").status(200);
        wait_until("it is out", || voters(asked).len() == 2);
    });
}

#[test]
fn two_leave_at_the_same_time_and_the_last_one_goes_on() {
    in_own_network(|net| {
        let mut servers = three_with(net, "leave_on_terminate = true");
        let mut leaving = servers.split_off(1);
        for server in &leaving {
            server.process.signal(Signal::SIGTERM);
        }
        for server in &mut leaving {
            assert_eq!(server.process.wait(), 0);
        }
        wait_until("one is left", || voters(&servers[0].process).len() == 1);
        assert!(writes(&servers[0].process, "alone"));
    });
}
