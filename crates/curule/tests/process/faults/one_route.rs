//! A request takes one route, whichever agent receives it: the result is the same, and dead servers are left behind.

use conformance::{Agent, Answer, json};
use nix::sys::signal::Signal;

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters::{federate, server};
use crate::fixture::{FAST, Fixture, client, leading};
use crate::harness::{Home, wait_until};

const TOKEN: &str = "X-Consul-Token";
const NO_ID: &str = "99999999-0000-0000-0000-000000000000";

/// The token, the request, its body, and the status with a part of the text. `ID` stands for an unknown ID.
const REQUESTS: &[(&str, &str, &str, u16, &str)] = &[
    // Reads.
    ("root", "GET /v1/kv/a?raw", "", 200, "1"),
    ("root", "GET /v1/kv/a?raw&consistent", "", 200, "1"),
    ("root", "GET /v1/kv/a?raw&index=1&wait=1s", "", 200, "1"),
    ("root", "GET /v1/kv/missing", "", 404, ""),
    ("root", "GET /v1/health/service/web?passing", "", 200, "10.0.0.1"),
    ("root", "GET /v1/catalog/services", "", 200, "web"),
    ("root", "GET /v1/operator/autopilot/configuration", "", 200, "CleanupDeadServers"),
    ("root", "GET /v1/acl/policy/name/some", "", 200, "some"),
    ("root", "GET /v1/status/peers", "", 200, "127.0.0.1"),
    ("some", "GET /v1/kv/?keys", "", 200, r#"["a"]"#),
    ("some", "GET /v1/acl/explain?resource=key&segment=a&access=read", "", 200, r#""Allowed":true"#),
    // Writes.
    ("root", "PUT /v1/kv/b", "2", 200, "true"),
    ("root", "PUT /v1/kv/b?cas=0", "3", 200, "false"),
    ("root", "DELETE /v1/kv/c", "", 200, "true"),
    ("root", "PUT /v1/txn", r#"[{"KV": {"Verb": "delete", "Key": "c"}}]"#, 200, "Results"),
    ("root", "PUT /v1/catalog/deregister", r#"{"Datacenter": "dc1", "Node": "none"}"#, 200, "true"),
    ("root", "PUT /v1/config", r#"{"Kind": "service-defaults", "Name": "web"}"#, 200, "true"),
    // Bad requests.
    ("root", "GET /v1/acl/explain?resource=nothing&access=read", "", 400, "Invalid ACL resource"),
    ("root", "GET /v1/acl/explain?resource=node&access=list", "", 400, "Invalid access level"),
    ("root", "GET /v1/connect/intentions/match?by=destination&MANY", "", 400, "cannot match more than"),
    ("root", "GET /v1/connect/intentions/x", "", 400, "UUID"),
    ("root", "PUT /v1/connect/ca/configuration", r#"{"Provider": "consul", "State": {"a": "b"}}"#, 400, "read-only"),
    // Missing objects.
    ("root", "GET /v1/connect/intentions/ID", "", 404, "Intention not found"),
    ("root", "GET /v1/query/ID", "", 404, "Query not found"),
    ("root", "GET /v1/query/none/execute", "", 404, "Query not found"),
    ("root", "PUT /v1/session/renew/ID", "", 404, "not found"),
    ("root", "DELETE /v1/acl/policy/ID", "", 404, "Cannot find policy to delete"),
    ("root", "GET /v1/acl/explain?resource=acl&access=read&accessor=ID", "", 404, "token does not exist"),
    // Permissions.
    ("some", "GET /v1/kv/b", "", 403, "lacks permission 'key:read'"),
    ("some", "PUT /v1/kv/a", "", 403, "lacks permission 'key:write'"),
    ("some", "GET /v1/operator/raft/configuration", "", 403, "lacks permission 'operator:read'"),
    ("some", "POST /v1/operator/raft/transfer-leader", "", 403, "lacks permission 'operator:write'"),
    ("some", "GET /v1/snapshot", "", 403, "lacks permission 'acl:write'"),
    ("", "PUT /v1/kv/a", "", 403, "anonymous token"),
    ("unknown", "GET /v1/kv/a", "", 403, "ACL not found"),
    ("allow", "GET /v1/kv/a", "", 403, "Cannot resolve root ACL"),
    ("root", "GET /v1/acl/token/ID", "", 403, "token does not exist"),
    ("", "PUT /v1/acl/bootstrap", "", 403, "ACL bootstrap no longer allowed"),
    ("", "POST /v1/acl/login", r#"{"AuthMethod": "none", "BearerToken": "x"}"#, 403, "not found"),
    // Requests that the leader cannot execute.
    ("root", "PUT /v1/kv/a?acquire=ID", "", 500, "invalid session"),
    ("root", "PUT /v1/session/create", r#"{"Node": "Permission denied"}"#, 500, "Missing node"),
    ("root", "PUT /v1/txn", r#"[{"KV": {"Verb": "check-index", "Key": "a", "Index": 1}}]"#, 409, "index"),
    ("root", "PUT /v1/acl/policy", r#"{"Name": "some"}"#, 500, "already exists"),
    ("root", "POST /v1/operator/raft/transfer-leader?id=ID", "", 500, "Could not find"),
    ("root", "PUT /v1/snapshot", "no archive", 500, "snapshot"),
];

fn send(agent: &Agent, token: &str, request: &str, body: &str, datacenter: &str) -> Answer {
    let (method, path) = request.split_once(' ').expect("a request has a method");
    let path = path.replace("/ID", &format!("/{NO_ID}")).replace("=ID", &format!("={NO_ID}"));
    let path = path.replace("&MANY", &"&name=a".repeat(1100));
    let separator = if path.contains('?') { '&' } else { '?' };
    agent.call(method, &format!("{path}{separator}dc={datacenter}")).header(TOKEN, token).body(body).send()
}

#[test]
fn every_agent_returns_the_same_status_and_text() {
    let cluster = Fixture::servers(3).config(&format!("{ACL} primary_datacenter = \"dc1\"")).start();
    let servers = &cluster.servers;
    let (_home, near_client) = client("c1", ACL, servers);
    let secondary = [server("dc2", "b1", &format!("{ACL} primary_datacenter = \"dc1\""), None)];
    federate(&secondary[0].1, &servers[0].1);
    let (_home, remote_client) = client("c2", &format!("{ACL} datacenter = \"dc2\""), &secondary);
    let first = leading(servers);
    let (leader, follower) = (&servers[first].1, &servers[(first + 1) % 3].1);
    let others =
        [("follower", follower), ("client", &near_client), ("dc2", &secondary[0].1), ("dc2 client", &remote_client)];
    for (name, agent) in others {
        wait_until(name, || send(agent, ROOT, "PUT /v1/kv/a", "1", "dc1").code == 200);
    }
    let some = token(leader, "some", r#"key "a" { policy = "read" }"#);
    let web = json!({"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "web"}});
    leader.put_json("/v1/catalog/register", &web).header(TOKEN, ROOT).status(200);
    for (_, server) in servers {
        wait_until("all servers know the token", || send(server, &some, "GET /v1/kv/a?stale", "", "dc1").code == 200);
    }

    let mut wrong = Vec::new();
    for &(token, request, body, status, part) in REQUESTS {
        let token =
            [("root", ROOT), ("some", &some)].iter().find(|(name, _)| *name == token).map_or(token, |found| found.1);
        let result = |agent| Some(send(agent, token, request, body, "dc1")).map(|answer| (answer.code, answer.text()));
        let expected = result(leader).filter(|(code, text)| *code == status && text.contains(part));
        for (name, agent) in [("leader", leader)].into_iter().chain(others) {
            let found = result(agent);
            if found != expected {
                wrong.push(format!("{request} at the {name}: {found:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    for (name, agent) in others {
        for request in ["GET /v1/kv/a", "GET /v1/connect/ca/configuration", "PUT /v1/connect/ca/configuration"] {
            let unknown = send(agent, ROOT, request, "{}", "dc9");
            assert_eq!((unknown.code, &*unknown.text()), (500, "No path to datacenter"), "{request} at the {name}");
        }
    }
}

/// Gossip notices no failure, and calls and connections outlast the test. Only the router can move the watchers.
#[test]
fn watchers_leave_a_frozen_leader() {
    // With the default number of transmissions, gossip now and then misses an agent when it announces the new leader.
    let blind = r#"gossip_lan { probe_interval = "1h" retransmit_mult = 12 }"#;
    let servers = Fixture::servers(3).config(blind).start_for_faults();
    // Each client picks a server at random, so some of them are connected to the leader itself.
    let clients = ["c1", "c2", "c3", "c4"].map(|name| client(name, blind, &servers));
    for (_, agent) in servers.iter().chain(&clients) {
        wait_until("the agent reaches the leader", || agent.put("/v1/kv/watched", "old").send().code == 200);
    }
    let leader = &servers[leading(&servers)].1;
    let others: Vec<_> =
        servers.iter().chain(&clients).map(|(_, agent)| agent).filter(|agent| agent.pid != leader.pid).collect();
    let query = &format!("/v1/kv/watched?raw&index={}", leader.get("/v1/kv/watched").status(200).index());
    let old = leader.get("/v1/status/leader").json();
    std::thread::scope(|scope| {
        let watchers: Vec<_> = others.iter().map(|agent| scope.spawn(|| agent.get(query).send().text())).collect();
        // By the end of this query, the others are parked.
        others[0].get(format!("{query}&wait=500ms")).status(200);
        leader.signal(Signal::SIGSTOP);
        wait_until("there is a new leader", || {
            ![json!(""), old.clone()].contains(&others[0].get("/v1/status/leader").json())
        });
        others[0].put("/v1/kv/watched", "new").status(200);
        watchers.into_iter().for_each(|watcher| assert_eq!(watcher.join().unwrap(), "new"));
    });
}

/// A frozen server accepts connections and never answers, so asking it would outlast the test.
#[test]
fn failover_skips_a_datacenter_that_is_down() {
    for (gossip_notices, config) in [(true, FAST), (false, r#"gossip_wan { probe_interval = "1h" }"#)] {
        let [(_one, here), (_two, down), (_three, spare)] =
            ["dc1", "dc2", "dc3"].map(|name| server(name, name, config, None));
        federate(&here, &down);
        federate(&here, &spare);
        for name in ["dc1", "dc2", "dc3"] {
            let web = json!({"Datacenter": name, "Node": "x", "Address": "10.0.0.1", "Service": {"Service": if name == "dc1" { "db" } else { "web" }}});
            wait_until(name, || here.put_json("/v1/catalog/register", &web).send().code == 200);
        }
        let query = json!({"Name": "web", "Service": {"Service": "web", "Failover": {"Datacenters": ["dc2", "dc3"]}}});
        here.post("/v1/query", query.to_string()).status(200);
        let found_in = || here.get("/v1/query/web/execute").json()["Datacenter"].take();
        wait_until("the first choice is known", || found_in() == "dc2");

        down.signal(Signal::SIGSTOP);
        if gossip_notices {
            wait_until("gossip has noticed", || {
                here.get("/v1/agent/members?wan=1&filter=Status==4").json() != json!([])
            });
            wait_until("the failed server is skipped", || {
                here.get("/v1/kv/a?dc=dc2").send().text() == "Remote DC has no server currently reachable"
            });
        }
        assert_eq!([found_in(), found_in()], ["dc3", "dc3"]);
        down.signal(Signal::SIGCONT);
        wait_until("it is used again", || found_in() == "dc2");
    }
}

#[test]
fn all_connections_between_servers_come_from_the_bind_address() {
    let start = |node: &str, address: &str, join: Option<&Agent>| {
        let home = Home::durable().flag("-bootstrap-expect=2");
        let home = home.flag(format!("-node={node}")).flag(format!("-bind={address}"));
        let home = home.config(&format!("retry_join = {:?}", Vec::from_iter(join.map(crate::fixture::lan))));
        let process = home.start_alone();
        (home, process)
    };
    let one = start("s1", "127.0.0.2", None);
    let two = start("s2", "127.0.0.3", Some(&one.1));
    for (_, server) in [&one, &two] {
        wait_until("both servers write", || server.put("/v1/kv/a", "1").send().code == 200);
    }
    let peers = one.1.get("/v1/status/peers").json();
    // The table of the kernel has addresses in hex, with the bytes of the IP in reverse order.
    let in_table = |peer: &conformance::Value| {
        let address: std::net::SocketAddrV4 = peer.as_str().unwrap().parse().unwrap();
        format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port())
    };
    let ports: Vec<String> = peers.as_array().unwrap().iter().map(in_table).collect();
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let sources: Vec<_> = rows.filter(|row| ports.iter().any(|port| port == row[2])).map(|row| &row[1][..8]).collect();
    assert!(
        sources.len() >= 2 && sources.iter().all(|source| ports.iter().any(|port| port.starts_with(source))),
        "{sources:?}"
    );
}
