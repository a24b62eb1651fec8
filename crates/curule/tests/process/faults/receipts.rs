//! A write whose response is lost is repeated. It has one effect, and its caller gets the first result.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use conformance::{Agent, Value, cleanup, json};
use nix::sys::signal::Signal;
use state::Level;

use crate::clusters::cluster_acl::{ACL, ROOT};
use crate::faults::servers_away::freeze;
use crate::fixture::{Fixture, Member, client_home, leading, server_home, settle, this};
use crate::harness::{Home, wait_until};
use crate::netns::{Node, in_own_network};

const TOKEN: &str = "X-Consul-Token";

fn start(node: &Node, home: Home) -> Member {
    let home = node.houses(home);
    let process = home.start_alone();
    (home, process)
}

/// An agent, and the hop on which its writes lose their responses.
struct Lossy<'a> {
    agent: &'a Agent,
    caller: &'a Node,
    server: &'a Node,
}

impl Lossy<'_> {
    #[track_caller]
    fn send(&self, method: &str, path: &str, body: Value) -> Value {
        // The agent then has a connection, and an index for its writes.
        self.agent.put("/v1/kv/before?dc=dc1", "").header(TOKEN, ROOT).status(200);
        self.server.lose_responses(self.caller);
        let _unblock = cleanup(|| self.server.unblock_rpc());

        self.agent.call(method, &format!("/v1/{path}")).header(TOKEN, ROOT).body(body.to_string()).status(200).json()
    }

    fn get(&self, path: &str) -> Value {
        self.agent.get(format!("/v1/{path}?dc=dc1")).header(TOKEN, ROOT).status(200).json()
    }

    /// Creates an object, which must then be the only new one in its list.
    #[track_caller]
    fn create(&self, method: &str, path: &str, body: Value, list: &str, field: &str) -> String {
        let ids = || Vec::from_iter(self.get(list).as_array().into_iter().flatten().map(|row| row[field].clone()));
        let before = ids();
        let id = self.send(method, path, body)[field].take();

        assert_eq!(Vec::from_iter(ids().iter().filter(|id| !before.contains(id))), [&id]);
        id.as_str().expect("an ID is a text").to_owned()
    }
}

#[test]
fn each_kind_of_write_has_one_effect_and_its_first_result() {
    in_own_network(|net| {
        let [near, far] = [1, 2].map(|number| net.node(number));
        let (_home, server) = start(&far, server_home("s1", ACL, &["-bootstrap-expect=1"]));
        let (_home, client) = start(&near, client_home("c1", ACL, &[]).flag(format!("-retry-join={}", far.address())));
        settle([&server, &client].into_iter());
        let lossy = Lossy { agent: &client, caller: &near, server: &far };

        assert_eq!(lossy.send("PUT", "kv/a?cas=0", json!(1)), true);
        let results = lossy.send("PUT", "txn", json!([{"KV": {"Verb": "cas", "Key": "b", "Index": 0}}]));
        assert_eq!(results["Results"][0]["KV"]["ModifyIndex"], lossy.get("kv/b")[0]["ModifyIndex"]);

        let session = lossy.create("PUT", "session/create", json!({"NodeChecks": []}), "session/list", "ID");
        for verb in ["acquire", "release"] {
            assert_eq!(lossy.send("PUT", &format!("kv/a?{verb}={session}"), json!(1)), true);
        }

        lossy.create("POST", "query", json!({"Session": session, "Service": {"Service": "web"}}), "query", "ID");
        lossy.create("PUT", "acl/token", json!({}), "acl/tokens", "SecretID");
        lossy.create("PUT", "acl/role", json!({"Name": "role"}), "acl/roles", "ID");
        let policy = lossy.create("PUT", "acl/policy", json!({"Name": "policy"}), "acl/policies", "ID");
        assert_eq!(lossy.send("DELETE", &format!("acl/policy/{policy}"), json!({})), true);

        let intention = json!({"SourceName": "a", "DestinationName": "b", "Action": "allow"});
        lossy.create("POST", "connect/intentions", intention, "connect/intentions", "ID");
        assert_eq!(lossy.send("PUT", "config?cas=0", json!({"Kind": "service-defaults", "Name": "web"})), true);
    });
}

#[test]
fn a_write_for_another_datacenter_has_one_effect() {
    in_own_network(|net| {
        let [near, middle, far] = [1, 2, 3].map(|number| net.node(number));
        let secondary = format!(r#"{ACL} primary_datacenter = "dc1" datacenter = "dc2""#);
        let join = format!("-retry-join-wan={}", far.address());

        let (_home, primary) = start(&far, server_home("s1", ACL, &["-bootstrap-expect=1"]));
        settle([&primary].into_iter());
        let _server = start(&middle, server_home("s2", &secondary, &["-bootstrap-expect=1", &join]));
        let join = format!("-retry-join={}", middle.address());
        let (_home, client) = start(&near, client_home("c1", &secondary, &[]).flag(join));
        wait_until("it writes", || client.put("/v1/kv/a", "").header(TOKEN, ROOT).send().code == 200);

        let lossy = Lossy { agent: &client, caller: &middle, server: &far };
        assert_eq!(lossy.send("PUT", "kv/a?cas=0&dc=dc1", json!(1)), true);

        // These go to the primary without being asked to. Each hop can lose the response.
        for (name, caller, server) in [("a", &middle, &far), ("b", &near, &middle)] {
            let lossy = Lossy { agent: &client, caller, server };
            lossy.create("PUT", "acl/policy", json!({"Name": name}), "acl/policies", "ID");
            assert_eq!(lossy.send("PUT", "config?cas=0", json!({"Kind": "service-defaults", "Name": name})), true);
        }
    });
}

#[test]
fn a_large_write_crosses_a_slow_link_once() {
    in_own_network(|net| {
        let [near, far] = [1, 2].map(|number| net.node(number));
        let (_home, server) = start(&far, server_home("s1", "", &["-bootstrap-expect=1"]));
        let (_home, client) = start(&near, client_home("c1", "", &[]).flag(format!("-retry-join={}", far.address())));
        settle([&server, &client].into_iter());

        // Only the open connections are slow, as with fair queuing.
        near.run("tc qdisc add dev lan root handle 1: htb");
        near.run("tc class add dev lan parent 1: classid 1:1 htb rate 100kbit");
        for port in far.rpc_ports_of(&near) {
            near.run(&format!(
                "tc filter add dev lan parent 1: protocol ip u32 match ip sport {port} 0xffff flowid 1:1"
            ));
        }

        client.put("/v1/kv/large", "x".repeat(80_000)).expect(200, "true");
        let sockets = near.run("ss -HOtni dport :8300");
        let sent =
            sockets.split_whitespace().filter_map(|word| word.strip_prefix("bytes_acked:")?.parse::<usize>().ok());
        assert!((80_000..100_000).contains(&sent.sum::<usize>()), "{sockets}");
    });
}

#[test]
fn a_write_without_an_identity_waits_for_a_frozen_leader() {
    let mut servers = Fixture::servers(3).level(Level::MEMBERS).start_for_faults();
    let (_home, frozen) = servers.remove(leading(&servers));
    let follower = &servers[0].1;
    follower.put("/v1/kv/before", "").status(200);

    freeze(&frozen);
    std::thread::scope(|scope| {
        scope.spawn(|| follower.put("/v1/kv/a?cas=0", "").expect(200, "true"));

        leading(&servers);
        servers[1].1.put("/v1/kv/after", "").status(200);
        frozen.signal(Signal::SIGCONT);
    });
}

#[test]
fn no_write_fails_when_the_leader_freezes_or_dies() {
    let mut servers = Fixture::servers(3).clients(1).start_for_faults();
    let (_home, client) = servers.pop().expect("it is last");
    let stop = AtomicBool::new(false);
    let numbers = AtomicUsize::new(0);

    let write_on = || {
        while !stop.load(Relaxed) {
            client.put(format!("/v1/kv/{}?cas=0", numbers.fetch_add(1, Relaxed)), "").expect(200, "true");
        }
    };
    let await_writes = || {
        let before = numbers.load(Relaxed);
        wait_until("the writes go on", || numbers.load(Relaxed) > before + 50);
    };

    std::thread::scope(|scope| {
        let _stopping = cleanup(|| stop.store(true, Relaxed));
        for _ in 0..4 {
            scope.spawn(write_on);
        }
        await_writes();

        let frozen = &servers[leading(&servers)].1;
        freeze(frozen);
        await_writes();
        frozen.signal(Signal::SIGCONT);
        wait_until("it follows", || this(frozen)["Stats"]["raft"]["state"] == "Follower");

        let (_home, leader) = servers.remove(leading(&servers));
        leader.crash();
        await_writes();
    });
}
