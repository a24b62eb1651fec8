//! Streams on followers and client agents, and across datacenters: sharing, ACLs and failures.

use conformance::{Agent, Value, json};

use super::{Stream, delete, put, register};
use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters::{federate, server};
use crate::fixture::{Fixture, all_know_the_leader, client, leading};
use crate::harness::{Home, Process, wait_until};

const METRICS: &str = r#"telemetry { prometheus_retention_time = "1m", disable_hostname = true }"#;

fn wait_for_servers(agent: &Agent, query: &str) {
    let read = || agent.get(format!("/v1/kv/none?{query}")).header("X-Consul-Token", ROOT).send();
    wait_until("the agent reaches a leader", || read().code == 404);
}

pub(super) fn server_and_client(config: &str) -> [(Home, Process); 2] {
    let config = format!("{METRICS}\n{config}");
    let server = server("dc1", "s1", &config, None);
    let client = client("c1", &config, std::slice::from_ref(&server));
    wait_for_servers(&client.1, "");
    [server, client]
}

#[track_caller]
fn wait_for_gauge(agent: &Agent, name: &str, value: usize) {
    let line = format!("curule_watch_{name} {value}\n");
    wait_until(&line, || agent.get("/v1/agent/metrics?format=prometheus").send().text().contains(&line));
}

#[test]
fn streams_that_open_during_writes_share_one_upstream_and_miss_nothing() {
    let [(_server_home, server), (_client_home, client)] = server_and_client("");
    let write = |round: u64| {
        let set = |key| json!({"KV": {"Verb": "set", "Key": format!("k{key}"), "Flags": round}});
        put(&server, "txn", (0..20).map(set).collect::<Value>());
    };
    write(0);
    let mut streams: Vec<_> = std::thread::scope(|scope| {
        scope.spawn(|| (1..200).for_each(write));
        (0..40).map(|number| Stream::open(&client, &format!("key=k{}", number / 2))).collect()
    });
    write(200);
    for stream in &mut streams {
        let first = stream.event()["Record"]["Flags"].as_u64().expect("the key exists");
        stream.expect(&["synced"]);
        (first + 1..=200).for_each(|round| assert_eq!(stream.event()["Record"]["Flags"], round));
    }
    for (open, shared) in [(40, 1), (0, 0)] {
        streams.truncate(open);
        wait_for_gauge(&client, "streams", open);
        wait_for_gauge(&client, "upstreams", shared);
        wait_for_gauge(&server, "downstreams", shared);
    }
}

#[test]
fn ten_thousand_services_take_one_connection() {
    let agents = server_and_client("");
    let server = &agents[0].1;
    let names: Vec<_> = (0..10_000).map(|number| format!("service-{number:05}")).collect();
    register(server, "other", "passing");
    for names in names.chunks(100) {
        let set = |name| json!({"Service": {"Verb": "set", "Node": "n", "Service": {"ID": name, "Service": name}}});
        put(server, "txn", names.iter().map(set).collect::<Value>());
    }
    for ((_, agent), status) in agents.iter().zip(["passing", "critical"]) {
        let mut stream = Stream::request(agent, "", "", &json!({"Services": names}).to_string());
        register(server, "service-07000", status);
        names.iter().for_each(|name| assert_eq!(stream.event()["Service"], **name));
        register(server, "service-00001", status);
        stream.expect(&["synced", "service put service-07000", "service put service-00001"]);
    }
}

#[test]
fn a_stream_follows_the_permissions_of_its_token() {
    let agents = server_and_client(ACL);
    let server = &agents[0].1;
    let rules = |name: &str| {
        ["key", "service"].map(|kind| format!("{kind} {name:?} {{ policy = \"read\" }}\n")).concat()
            + r#"node "n" { policy = "read" }"#
    };
    for ((_, agent), policy) in agents.iter().zip(["first", "second"]) {
        let secret = token(server, policy, &rules("a"));
        let own = server.get("/v1/acl/token/self").header("X-Consul-Token", &secret).json();
        agent.get(format!("/v1/watch?key=b&token={secret}")).status(403);
        agent.get("/v1/watch?prefix=&token=unknown").status(403);
        let query = format!("prefix=&service=*&check=*&token={secret}");
        let mut root = Stream::open(agent, &format!("prefix=&token={ROOT}"));
        let mut named = Stream::open(agent, &format!("key=a&token={secret}"));
        let (mut stream, mut away) = (Stream::open(agent, &query), Stream::open(agent, &query));
        away.expect(&["synced"]);
        for name in ["b", "a"] {
            put(server, &format!("kv/{name}"), 1);
            register(server, name, "passing");
        }
        put(server, "catalog/deregister", json!({"Node": "n"}));
        root.expect(&["synced", "key put b", "key put a"]);
        named.expect(&["synced", "key put a"]);
        stream.expect(&["synced", "key put a", "service put a", "check put a", "service delete a", "check delete a"]);

        let text = |value: &Value| value.as_str().expect("it is an ID").to_owned();
        put(
            server,
            &format!("acl/policy/{}", text(&own["Policies"][0]["ID"])),
            json!({"Name": policy, "Rules": rules("b")}),
        );
        stream.expect(&["reset scope", "key put b", "synced"]);
        away.resume(agent, &query).expect(&["reset scope", "key put b", "synced"]);
        assert_eq!(named.expect(&["error"])["Status"], 403);
        delete(server, "kv/?recurse");
        stream.expect(&["key delete b"]);
        delete(server, &format!("acl/token/{}", text(&own["AccessorID"])));
        assert_eq!(stream.expect(&["error"])["Status"], 403);
        root.expect(&["key delete a", "key delete b"]);
    }
}

#[test]
fn streams_survive_the_loss_of_the_leader() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let (_home, client) = client("c1", "", &servers);
    wait_for_servers(&client, "");
    let (_leader_home, leader) = servers.remove(leading(&servers));
    let mut streams = [&leader, &servers[0].1, &client].map(|agent| Stream::open(agent, "prefix="));
    put(&leader, "kv/a", 1);
    streams.iter_mut().for_each(|stream| drop(stream.expect(&["synced", "key put a"])));
    put(&leader, "kv/b", 1);
    leader.crash();
    delete(&servers[leading(&servers)].1, "kv/a");
    all_know_the_leader(&servers);
    let [on_leader, mut on_follower, mut on_client] = streams;
    on_follower.expect(&["key put b", "key delete a"]);
    on_client.expect(&["key put b", "key delete a"]);
    for agent in [&servers[1].1, &client] {
        Stream::request(agent, "prefix=", &on_leader.last_id, "").expect(&["key put b", "key delete a", "synced"]);
    }
}

#[test]
fn a_client_agent_waits_for_its_server_to_restart() {
    let [(home, server), (_client_home, client)] = server_and_client("");
    let mut stream = Stream::open(&client, "key=a");
    let ports = server.get("/v1/agent/self").json()["DebugConfig"].take();
    put(&server, "kv/a", 1);
    server.crash();
    let home = home
        .flag(format!("-serf-lan-port={}", ports["SerfPortLAN"]))
        .flag(format!("-server-port={}", ports["ServerPort"]));
    let home = home.flag(format!("-retry-join={}", crate::fixture::lan(&client)));
    let server = home.start();
    delete(&server, "kv/a");
    stream.expect(&["synced", "key put a", "key delete a"]);
}

#[test]
fn another_datacenter_can_be_watched() {
    let agents = server_and_client("translate_wan_addrs = true");
    let (_home, other) = server("dc2", "b1", "", None);
    federate(&agents[0].1, &other);
    wait_for_servers(&agents[1].1, "dc=dc2");
    let streams = agents.each_ref().map(|(_, agent)| Stream::open(agent, "service=web&dc=dc2"));
    register(&agents[0].1, "web", "passing");
    let (tagged, service) = (json!({"wan": "10.2.0.1"}), json!({"Service": "web"}));
    put(
        &other,
        "catalog/register",
        json!({"Node": "n", "Address": "10.0.0.1", "TaggedAddresses": tagged, "Service": service}),
    );
    for mut stream in streams {
        assert_eq!(stream.expect(&["synced", "service put web"])["Record"]["Node"]["Address"], "10.2.0.1");
    }
}
