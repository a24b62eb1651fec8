//! Gossip membership: joining, failing, leaving and rejoining, and the effects on the catalog.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command};

use conformance::{Agent, Missing, free_port, skipped};
use nix::sys::signal::Signal;

use crate::fixture::FAST;
use crate::harness::{Home, Process, wait_until};

fn lan(agent: &Agent) -> String {
    let own = &agent.get("/v1/agent/members").json()[0];
    format!("127.0.0.1:{}", own["Port"])
}

/// The status of a node's `serfHealth` check, `None` without one.
fn health(agent: &Agent, node: &str) -> Option<String> {
    let checks = agent.get(format!("/v1/health/node/{node}")).json();
    let checks = checks.as_array()?.iter();
    let mut serf = checks.filter(|check| check["CheckID"] == "serfHealth");
    Some(serf.next()?["Status"].as_str()?.to_owned())
}

fn is_health(agent: &Agent, node: &str, status: Option<&str>) -> bool {
    health(agent, node).as_deref() == status
}

fn joins(home: Home, node: &str, other: &Agent) -> (Home, Process) {
    let home = home.config(FAST).flag(format!("-node={node}")).flag(format!("-retry-join={}", lan(other)));
    let process = home.start();
    (home, process)
}

#[test]
fn the_catalog_tracks_joins_and_failures() {
    let first = Home::dev().config(FAST).flag("-node=first").start();
    let (_home, second) = joins(Home::durable(), "second", &first);
    wait_until("the second is registered", || is_health(&first, "second", Some("passing")));
    wait_until("and knows the first", || is_health(&second, "first", Some("passing")));
    second.crash();
    wait_until("its crash is known", || is_health(&first, "second", Some("critical")));
}

#[test]
fn a_member_that_leaves_is_deregistered() {
    let first = Home::dev().config(FAST).flag("-node=first").start();
    let (home, mut second) = joins(Home::durable(), "second", &first);
    wait_until("the second is registered", || is_health(&first, "second", Some("passing")));
    wait_until("and knows whom to tell", || is_health(&second, "first", Some("passing")));
    second.put("/v1/agent/leave", "").status(200);
    assert_eq!(second.wait(), 0);
    wait_until("it is out of the catalog", || is_health(&first, "second", None));
    let members = first.get("/v1/agent/members?filter=Name==second").json();
    assert_eq!(members[0]["Status"], 3, "{members}");
    // A member that left may rejoin immediately, even with another address.
    let second = home.start();
    wait_until("it is registered again", || is_health(&first, "second", Some("passing")));
    wait_until("and knows the first", || is_health(&second, "first", Some("passing")));
}

#[test]
fn a_frozen_agent_fails_and_refutes_once_it_is_thawed() {
    let first = Home::dev().config(FAST).flag("-node=first").start();
    let (_home, second) = joins(Home::durable(), "second", &first);
    wait_until("the second is registered", || is_health(&first, "second", Some("passing")));
    second.signal(Signal::SIGSTOP);
    wait_until("it is taken for failed", || is_health(&first, "second", Some("critical")));
    second.signal(Signal::SIGCONT);
    wait_until("it says that it is alive", || is_health(&first, "second", Some("passing")));
}

#[test]
fn events_reach_all_members_once() {
    let first = Home::dev().config(FAST).flag("-node=first").start();
    let (_home, second) = joins(Home::durable(), "second", &first);
    wait_until("the second is registered", || is_health(&first, "second", Some("passing")));
    second.put("/v1/event/fire/deploy", "now").status(200);
    for agent in [&*first, &*second] {
        wait_until("the event is here", || agent.get("/v1/event/list?name=deploy").json()[0]["Payload"] == "bm93");
    }
    second.put("/v1/event/fire/elsewhere?node=^second$", "").status(200);
    second.put("/v1/event/fire/last", "").status(200);
    wait_until("a later event is here", || {
        first.get("/v1/event/list?name=last").json().as_array().map(Vec::len) == Some(1)
    });
    assert_eq!(first.get("/v1/event/list?name=elsewhere").json().as_array().map(Vec::len), Some(0));
    assert_eq!(first.get("/v1/event/list?name=deploy").json().as_array().map(Vec::len), Some(1));
}

#[test]
fn the_agent_exits_when_join_attempts_are_exhausted() {
    let home = Home::dev().config(r#"retry_max = 1 retry_interval = "50ms""#).flag("-retry-join=127.0.0.1:1");
    let said = home.refused();
    assert!(said.contains("max join retry exhausted"), "{said}");
}

#[test]
fn port_in_use_errors_match_consul() {
    let first = Home::dev().start();
    let address = lan(&first);
    let port = address.rsplit(':').next().expect("it has a port").to_owned();
    let said = Home::dev().flag(format!("-serf-lan-port={port}")).refused();
    let expected = format!(
        "Failed to start Consul server: Failed to start LAN Serf: Failed to create memberlist: Could not set up network \
         transport: failed to obtain an address: Failed to start TCP listener on \\\"127.0.0.1\\\" port {port}: listen tcp \
         {address}: bind: address already in use"
    );
    assert!(said.contains(&expected), "{said}");

    let said = crate::fixture::client_home("c1", "", &[]).flag(format!("-serf-lan-port={port}")).refused();
    assert!(said.contains("Failed to start Consul client: Failed to start lan serf: Failed to create"), "{said}");
}

/// A service on another node survives a restart of the server.
#[test]
fn a_restart_takes_no_member_out() {
    let home = Home::durable().config(FAST).flag("-node=first");
    let first = home.start();
    let (_home, _second) = joins(Home::durable(), "second", &first);
    wait_until("the second is registered", || is_health(&first, "second", Some("passing")));
    let known = first.get("/v1/catalog/node/second").json();
    let address = known["Node"]["Address"].as_str().expect("a node has an address").to_owned();
    let service = serde_json::json!({
        "Node": "second", "Address": address, "SkipNodeUpdate": true, "Service": { "Service": "kept" }
    });
    first.put("/v1/catalog/register", service.to_string()).status(200);
    let created = |agent: &Agent| agent.get("/v1/catalog/node/second").json()["Node"]["CreateIndex"].clone();
    let before = created(&first);
    first.crash();
    let first = home.start();
    wait_until("it has met the second again", || {
        let members = first.get("/v1/agent/members?filter=Name==second").json();
        members[0]["Status"] == 1 && is_health(&first, "second", Some("passing"))
    });
    assert_eq!(created(&first), before);
    assert_eq!(first.get("/v1/catalog/service/kept").json().as_array().map(Vec::len), Some(1));
}

/// Rotates the key through one of three agents. The third restarts with only its keyring file and can rejoin.
#[test]
fn changed_keys_outlive_a_restart() {
    const OLD: &str = "cg8StVXbQJ0gPvMd9o7yrg==";
    const NEW: &str = "AAECAwQFBgcICQoLDA0ODw==";
    let encrypted = |home: Home| home.flag(format!("-encrypt={OLD}"));
    let first = encrypted(Home::dev()).config(FAST).flag("-node=first").start();
    let (_second_home, second) = joins(encrypted(Home::durable()), "second", &first);
    let (third_home, mut third) = joins(encrypted(Home::durable()), "third", &second);
    for node in ["second", "third"] {
        wait_until("all three are registered", || is_health(&first, node, Some("passing")));
    }
    let key = |key: &str| serde_json::json!({ "Key": key }).to_string();
    // A member that joins the WAN pool after the new key was installed would lack it.
    for agent in [&first, &second, &third] {
        let members = || agent.get("/v1/agent/members?wan=1").json().as_array().map_or(0, Vec::len);
        wait_until("the WAN pools have merged", || members() == 3);
    }
    first.post("/v1/operator/keyring", key(NEW)).status(200);
    first.put("/v1/operator/keyring", key(NEW)).status(200);
    first.delete("/v1/operator/keyring").body(key(OLD)).status(200);
    let file = third_home.data_dir().join("serf/local.keyring");
    let kept: Vec<String> = serde_json::from_slice(&fs::read(&file).expect("there is a keyring")).expect("it is JSON");
    assert_eq!(kept, [NEW]);
    assert_eq!(fs::metadata(&file).expect("there is a keyring").permissions().mode() & 0o777, 0o600);
    // Leave instead of crashing: a failed member's name cannot be reused immediately with another address.
    third.put("/v1/agent/leave", "").status(200);
    assert_eq!(third.wait(), 0);
    wait_until("it is out of the catalog", || is_health(&first, "third", None));
    let _third = third_home.start();
    third_home.logged("keyring doesn't include key provided with -encrypt, using keyring");
    wait_until("it is back", || is_health(&first, "third", Some("passing")));
    let listed = first.get("/v1/operator/keyring").json();
    let lan = listed.as_array().and_then(|pools| pools.iter().find(|pool| pool["WAN"] == false));
    assert_eq!(lan.map(|pool| &pool["Keys"]), Some(&serde_json::json!({ NEW: 3 })), "{listed}");
}

/// Tests against Debian's `serf`, an independent implementation. With Consul client tags it becomes a catalog node;
/// otherwise it is only a pool member.
#[test]
fn the_serf_program_is_a_member() {
    if Command::new("serf").arg("version").output().is_err() {
        return skipped(Missing::Package("serf"));
    }
    let first = Home::dev().config(FAST).flag("-node=first").start();
    let start = |node: &str, tags: &[&str]| {
        let [port, rpc] = std::array::from_fn(|_| SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())));
        let serf = Command::new("serf")
            .args(["agent", &format!("-node={node}")])
            .args(tags.iter().map(|tag| format!("-tag={tag}")))
            .args([format!("-bind={port}"), format!("-rpc-addr={rpc}"), format!("-join={}", lan(&first))])
            .stdout(std::process::Stdio::null())
            .spawn();
        Serf(serf.expect("it was just asked for its version"))
    };
    let _plain = start("plain", &["role=foo"]);
    wait_until("the plain one is a member", || {
        first.get("/v1/agent/members?filter=Name==plain").json()[0]["Status"] == 1
    });
    let id = "id=6f1dd2a6-3d71-4ad9-9d4c-3ac7d5a1f4b2";
    let serf =
        start("stranger", &["role=node", "dc=dc1", "vsn=2", "vsn_min=2", "vsn_max=3", id, "build=1.22.0:", "segment="]);
    wait_until("the stranger is registered", || is_health(&first, "stranger", Some("passing")));
    let nodes = first.get("/v1/catalog/nodes").json();
    let names: Vec<&str> = nodes.as_array().into_iter().flatten().filter_map(|node| node["Node"].as_str()).collect();
    assert_eq!(names, ["first", "stranger"]);
    first.put("/v1/event/fire/hello", "").status(200);
    drop(serf);
    wait_until("its death is known", || is_health(&first, "stranger", Some("critical")));
    first.put("/v1/agent/force-leave/stranger?prune", "").status(200);
    wait_until("it is forgotten", || is_health(&first, "stranger", None));
}

/// Kills the process when dropped.
struct Serf(Child);

impl Drop for Serf {
    fn drop(&mut self) {
        // An error means that it has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
