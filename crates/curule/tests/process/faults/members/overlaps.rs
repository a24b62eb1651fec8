//! Removals of members that overlap each other, or another change of the servers.

use std::fs;

use conformance::json;
use nix::sys::signal::Signal;

use super::{Founder, Host, curule};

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
