//! Removals of members that overlap each other, or another change of the servers.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use conformance::json;
use nix::sys::signal::Signal;

use super::{Founder, Host, await_server, curule};

impl Founder {
    /// The command would also wait for the new gossip key, so this uses the route.
    fn expel(&self, name: &str) {
        let request = self.agent.post("/v1/operator/cluster/expel", json!({"Node": name}).to_string());
        assert_eq!(request.header("X-Consul-Token", &self.token).status(200).json()["Nodes"], json!([name]));
    }
}

#[test]
fn copies_of_an_expulsion_all_succeed_and_expel_once() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let _second = founder.add("s2", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 2);

    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| founder.expel("s2"));
        }
    });

    // The log is written in order, so this later line shows that all earlier ones are there.
    let _last = founder.add("last", &[]);
    founder.host.home.logged("EventMemberJoin: last");
    assert_eq!(founder.host.home.log().matches("agent.server.cluster: expelled").count(), 1);
}

#[test]
fn an_expulsion_succeeds_if_remove_peer_comes_first() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let [(_second, s2), (third, _s3), _fourth] = ["s2", "s3", "s4"].map(|name| founder.add(name, &["-server"]));
    founder.await_healthy_voters(&founder.agent, 4);
    let id = fs::read_to_string(third.home.data_dir().join("node-id")).unwrap();

    // The expulsion lists the servers, and then waits for an answer from this one.
    s2.signal(Signal::SIGSTOP);
    std::thread::scope(|scope| {
        scope.spawn(|| founder.expel("s3"));

        let address = format!("-http-addr={}", founder.host.http);
        let removed =
            curule(&["operator", "raft", "remove-peer", &address, "-token", &founder.token, "-id", id.trim()]);
        // On a busy machine, the expulsion may be first.
        assert!(removed.as_ref().err().is_none_or(|error| error.contains("was not found")), "{removed:?}");
    });

    assert_eq!(founder.member(&founder.agent, "s3"), None);
}

#[test]
fn a_command_stops_waiting_if_its_own_agent_is_expelled() {
    let [server, asked, frozen, retired] = ["s1", "c1", "c2", "c3"].map(Host::new);
    for host in [&server, &asked, &frozen] {
        host.home.write("etc/slow.hcl", r#"gossip_lan { probe_interval = "1h" }"#);
    }
    let founder = Founder::new(server, &[]);
    for host in [&asked, &frozen, &retired] {
        host.set_up("join", &[&founder.invite(&[])]).unwrap();
    }

    // Gossip does not notice that c2 is frozen, so the next key rotation waits for c2.
    let [c1, c2] = [&asked, &frozen].map(Host::start);
    await_server(&c1);
    founder.await_current(&founder.agent, "c2");
    c2.signal(Signal::SIGSTOP);

    let mut retire = Command::new(env!("CARGO_BIN_EXE_curule"));
    retire.args(["cluster", "retire", &format!("-http-addr={}", asked.http), "-token", &founder.token, "c3"]);
    let mut waiting = retire.stdout(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(waiting.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(said.next().as_deref(), Some("Retired c3."));

    founder.expel("c1");
    assert!(said.last().unwrap().starts_with("This agent is out"));
    assert!(waiting.wait().unwrap().success());
    assert_eq!(retire.output().unwrap().status.code(), Some(1), "trying again does not help");
}
