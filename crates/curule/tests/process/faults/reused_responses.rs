//! A client agent reuses responses, and a busy one calls the leader directly. Applications must not notice either.

use std::time::Duration;

use conformance::{Agent, Answer, Value, json};
use nix::sys::signal::Signal;

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters::server;
use crate::faults::servers_away::freeze;
use crate::fixture::{Fixture, Member, client, leading, metric};
use crate::harness::{Process, SeededRng, wait_until};

const TOKEN: &str = "X-Consul-Token";
const VIEW_BYTES: &str = r#"consul_curule_memory_bytes{part="large_responses"}"#;
const ALL: &str =
    r#"key_prefix "" { policy = "read" } node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
/// Each takes something away from `ALL`.
const DENIALS: [&str; 6] = [
    "",
    r#"key_prefix "app/1" { policy = "deny" }"#,
    r#"node "n1" { policy = "deny" }"#,
    r#"service "web" { policy = "deny" }"#,
    r#"service "Web" { policy = "deny" }"#,
    r#"service "unused" { policy = "deny" }"#,
];
const READS: [&str; 18] = [
    "kv/app/1?",
    "kv/app/1?raw",
    "kv/app/?recurse",
    "kv/app/?keys&separator=1",
    "kv/app/?keys&limit=2&after=app/0",
    "health/service/web?",
    "health/service/web?passing",
    "health/service/web?filter=Service.Port==1",
    "health/service/db?tag=t0",
    "health/explain/web?",
    "health/state/critical?",
    "catalog/service/web?",
    "catalog/services?",
    "catalog/services?filter=ServicePort==1",
    "catalog/node/n1?",
    "catalog/nodes?",
    "health/node/n1?",
    "health/checks/web?",
];

/// Values are long, so that some responses are sent in chunks.
fn random_write(rng: &mut SeededRng) -> Value {
    let (node, id) = (format!("n{}", rng.below(3)), format!("s{}", rng.below(8)));
    let (key, padding) = (format!("app/{}", rng.below(14)), format!("{:08}", rng.below(3)).repeat(400));
    let name = ["web", "web", "Web", "db"][rng.below(4) as usize];
    let service = json!({"ID": id, "Service": name, "Port": rng.below(3), "Tags": [format!("t{}", rng.below(2))]});
    let status = ["passing", "passing", "critical"][rng.below(3) as usize];
    let check = json!({"Node": node, "CheckID": id, "ServiceID": id, "Status": status, "Output": padding});
    match rng.below(8) {
        0 => json!([{"KV": {"Verb": "delete", "Key": key}}]),
        1 => json!([{"Service": {"Verb": "delete", "Node": node, "Service": service}}]),
        2..5 => json!([{"KV": {"Verb": "set", "Key": key, "Value": padding}}]),
        _ => {
            json!([{"Service": {"Verb": "set", "Node": node, "Service": service}}, {"Check": {"Verb": "set", "Check": check}}])
        }
    }
}

/// What an application sees of a response.
fn seen(answer: &Answer) -> (u16, [Option<&str>; 3], Vec<u8>) {
    let headers =
        ["X-Consul-Index", "X-Consul-Results-Filtered-By-ACLs", "X-Curule-Next"].map(|name| answer.find(name));
    let body = if answer.find("Content-Encoding").is_some() { answer.gunzip() } else { answer.body.clone() };
    (answer.code, headers, body)
}

/// `?consistent` at the server uses no cache, so it is the reference.
#[test]
fn every_token_gets_what_the_query_returns_after_any_change() {
    let server = server("dc1", "s1", ACL, None);
    let (_home, client) = client("c1", ACL, std::slice::from_ref(&server));
    let server = &server.1;
    let manage = |path: &str, body: &Value| server.put_json(path, body).header(TOKEN, ROOT).status(200);
    wait_until("both agents are in the catalog", || {
        let checks = client.get("/v1/health/state/passing").header(TOKEN, ROOT).send();
        checks.code == 200 && checks.json().as_array().map(Vec::len) == Some(2)
    });
    for node in ["n0", "n1", "n2"] {
        manage("/v1/catalog/register", &json!({"Node": node, "Address": "127.0.0.9"}));
    }
    let mut tokens = ["p0", "p1", "p2", "p3"].map(|name| token(server, name, ALL)).to_vec();
    tokens.extend([ROOT, ""].map(str::to_owned));
    let archive = server.get("/v1/snapshot").header(TOKEN, ROOT).status(200).body;
    let mut rng = SeededRng::new(25);
    for step in 0..150 {
        manage("/v1/txn", &random_write(&mut rng));
        if step % 5 == 0 {
            let name = format!("p{}", rng.below(4));
            let id = server.get(format!("/v1/acl/policy/name/{name}")).header(TOKEN, ROOT).json()["ID"].take();
            let rules = format!("{ALL} {}", DENIALS[rng.below(DENIALS.len() as u64) as usize]);
            manage(&format!("/v1/acl/policy/{}", id.as_str().unwrap()), &json!({"Name": name, "Rules": rules}));
        }
        if step == 120 {
            server.put("/v1/snapshot", &archive).header(TOKEN, ROOT).status(200);
        }
        for _ in 0..3 {
            let (read, mode) =
                (READS[rng.below(READS.len() as u64) as usize], ["", "stale", "index=1&wait=1ms"][step % 3]);
            for token in &tokens {
                let get = |agent: &Agent, mode: &str, encoding| {
                    agent
                        .get(format!("/v1/{read}&{mode}"))
                        .header(TOKEN, token)
                        .header("Accept-Encoding", encoding)
                        .send()
                };
                for (agent, encoding) in [(&client, "gzip"), (&client, "identity"), (server, "gzip")] {
                    // The agents write to the catalog themselves. If that changed the reference, there is none.
                    let reference = || get(server, "consistent", "identity");
                    let (before, found) = (reference(), get(agent, mode, encoding));
                    if seen(&found) == seen(&before) || seen(&reference()) != seen(&before) {
                        continue;
                    }
                    // A busy name follows a moment later, and keeps its index while its content is the same.
                    let may_be_busy = mode == "stale" && agent.http == client.http && !read.starts_with("kv");
                    assert!(
                        may_be_busy,
                        "step {step}: {} has {:?}, not {:?}",
                        found.label, found.headers, before.headers
                    );
                    wait_until(&found.label, || seen(&get(agent, mode, encoding)).2 == seen(&reference()).2);
                }
            }
        }
    }
}

#[test]
fn a_watcher_of_a_large_service_gets_what_its_token_may_see() {
    let server = server("dc1", "s1", ACL, None);
    let (_home, client) = client("c1", ACL, std::slice::from_ref(&server));
    let server = &server.1;
    let register = |id: usize, name: &str, check: Value| {
        let service = json!({"ID": format!("s{id}"), "Service": name});
        let body = json!({"Node": format!("n{}", id % 9), "Address": "127.0.0.9", "Service": service, "Check": check});
        client.put_json("/v1/catalog/register", &body).header(TOKEN, ROOT).send().code == 200
    };
    (0..80).for_each(|id| wait_until("the instance is registered", || register(id, "web", Value::Null)));

    let tokens = [0, 2, 3, 4].map(|at| token(server, &format!("p{at}"), &format!("{ALL} {}", DENIALS[at])));
    let archive = server.get("/v1/snapshot").header(TOKEN, ROOT).status(200).body;
    let get = |agent: &Agent, token: &str, mode: &str| {
        agent.get(format!("/v1/health/service/web?{mode}")).header(TOKEN, token).status(200)
    };

    let changes: [&dyn Fn(); 6] = [
        &|| assert!(register(3, "web", json!({"CheckID": "c", "Status": "passing"}))),
        &|| assert!(register(3, "web", json!({"CheckID": "c", "Status": "critical"}))),
        &|| assert!(register(4, "Web", Value::Null)),
        &|| assert!(register(4, "db", Value::Null)),
        &|| assert!(register(3, "web", json!({"CheckID": "c", "Definition": {"Header": {"Key": ["secret"]}}}))),
        &|| drop(server.put("/v1/snapshot", &archive).header(TOKEN, ROOT).status(200)),
    ];
    for (step, change) in changes.into_iter().enumerate() {
        let blocking = format!("index={}", get(&client, ROOT, "").find("X-Consul-Index").unwrap());
        std::thread::scope(|scope| {
            let watchers = tokens.each_ref().map(|token| scope.spawn(|| get(&client, token, &blocking)));
            change();

            for (watcher, token) in watchers.into_iter().zip(&tokens) {
                assert!(seen(&watcher.join().unwrap()) == seen(&get(server, token, "consistent")), "step {step}");
            }
        });
    }
}

#[test]
fn a_deleted_token_gets_nothing_that_the_agent_holds() {
    let server = server("dc1", "s1", ACL, None);
    let (_home, client) = client("c1", &ACL.replace(r#""0s""#, r#""1h""#), std::slice::from_ref(&server));
    let web = json!({"Node": "a", "Address": "127.0.0.9", "Service": {"Service": "web"}});
    wait_until("the client reaches the leader", || {
        client.put_json("/v1/catalog/register", &web).header(TOKEN, ROOT).send().code == 200
    });
    let reader = token(&server.1, "reader", ALL);
    client.put_json("/v1/agent/token/default", &json!({"Token": reader})).header(TOKEN, ROOT).status(200);
    let finds = || {
        let [default, stale] = ["", "?stale"].map(|mode| client.get(format!("/v1/health/service/web{mode}")).send());
        (default.code, stale.code, client.dig("web.service.consul", "A").ask().answer.len())
    };
    // Two lookups do not make a name busy, so each one asks the server.
    assert_eq!([finds(), finds()], [(200, 200, 1); 2]);
    let accessor = client.get("/v1/acl/token/self").json()["AccessorID"].take();
    server.1.call("DELETE", &format!("/v1/acl/token/{}", accessor.as_str().unwrap())).header(TOKEN, ROOT).status(200);
    assert_eq!(finds(), (403, 403, 0));
}

#[test]
fn dns_replies_follow_a_reload_of_the_settings() {
    let server = server("dc1", "s1", "", None);
    let (home, client) = client("c1", "", std::slice::from_ref(&server));
    let web = json!({"Node": "a", "Address": "127.0.0.9", "Service": {"Service": "web"}});
    wait_until("the client reaches the leader", || client.put_json("/v1/catalog/register", &web).send().code == 200);
    let answer = || client.dig("web.service.consul", "A").ask().answer.concat();
    let before = answer();
    assert!(before.contains(" 0 ") && answer() == before, "{before}");
    home.write("config2.hcl", r#"dns_config { service_ttl { "*" = "77s" } }"#);
    client.put("/v1/agent/reload", "").status(200);
    assert_eq!(answer(), before.replace(" 0 ", " 77 "));
}

/// Gossip notices no failure, and calls outlast the test. Only the agents' own checks of the leader can move them.
#[test]
fn a_busy_client_calls_the_leader_directly_and_leaves_it_when_it_freezes() {
    let blind = r#"gossip_lan { probe_interval = "1h" } telemetry { prometheus_retention_time = "1h" }"#;
    let servers = Fixture::servers(3).config(blind).start_for_faults();
    // Each client picks a server at random, so most of them start with a follower.
    let clients = ["c1", "c2", "c3"].map(|name| client(name, blind, &servers));
    let at = leading(&servers);
    let (leader, followers) = (&servers[at].1, [1, 2].map(|step| &servers[(at + step) % 3].1));
    let calls_at_followers = || followers.map(|follower| counter(follower, "consul_rpc_request")).iter().sum::<f64>();
    let read_often = |agent: &Agent, value| (0..100).for_each(|_| drop(agent.get("/v1/kv/key?raw").expect(200, value)));
    for (_, agent) in &clients {
        wait_until("the agent reaches the leader", || agent.put("/v1/kv/key", "value").send().code == 200);
        wait_until("the reads skip the followers", || {
            let before = calls_at_followers();
            read_often(agent, "value");
            calls_at_followers() - before < 20.0
        });
    }
    std::thread::scope(|scope| {
        for (_, agent) in &clients {
            scope.spawn(|| (0..3).for_each(|_| read_often(agent, "value")));
        }
        read_often(&clients[0].1, "value");
        leader.signal(Signal::SIGSTOP);
    });
    for (_, agent) in &clients {
        read_often(agent, "value");
    }
}

/// Transfers the leadership until the client agent uses a follower, and returns that one.
fn follower_of<'a>(client: &Agent, servers: &'a [Member]) -> &'a Process {
    let calls = || Vec::from_iter(servers.iter().map(|(_, server)| counter(server, "consul_rpc_request")));
    let mut used = 0;

    wait_until("the client agent uses a follower", || {
        let before = calls();
        (0..50).for_each(|_| drop(client.get("/v1/kv/none?stale").send()));
        let after = calls();
        used = (0..servers.len()).find(|&at| after[at] - before[at] >= 50.0).unwrap_or(used);

        let uses_leader = used == leading(servers);
        if uses_leader {
            servers[used].1.post("/v1/operator/raft/transfer-leader", "").send();
        }
        !uses_leader && after[used] - before[used] >= 50.0
    });
    &servers[used].1
}

#[test]
fn a_follower_answers_the_watchers_of_a_large_service_and_misses_no_write() {
    // After the first read, each one exceeds this limit, and so is counted.
    let blind = r#"
        gossip_lan { probe_interval = "1h" }
        telemetry { prometheus_retention_time = "1h", disable_hostname = true }
        limits { request_limits { mode = "permissive", read_rate = 0.0001 } }
    "#;
    let servers = Fixture::servers(3).config(blind).start_for_faults();
    let (_home, client) = &client("c1", blind, &servers);
    let register = |server: &Agent, id: usize| {
        let service = json!({"ID": format!("s{id}"), "Service": "web"});
        let body = json!({"Node": "n", "Address": "127.0.0.9", "Service": service});
        wait_until("the instance is registered", || server.put_json("/v1/catalog/register", &body).send().code == 200);
    };
    let index = |server: &Agent| server.get("/v1/health/service/web?consistent").status(200).index();
    let watch = |index: u64| client.get(format!("/v1/health/service/web?index={index}")).status(200);
    let limited_reads = |server: &Agent| limited_calls(server, "Health.ServiceNodes");
    let instances = |answer: Answer| answer.json().as_array().map_or(0, Vec::len);

    (0..80).for_each(|id| register(&servers[0].1, id));
    let follower = follower_of(client, &servers);
    let leader = &servers[leading(&servers)].1;
    let other = servers.iter().map(|(_, server)| server).find(|it| ![leader.http, follower.http].contains(&it.http));

    // A follower that is behind the watcher would forward its query.
    let index_at_both = || {
        let known = index(leader);
        follower.get(format!("/v1/health/service/web?stale&index={}", known - 1)).status(200);
        known
    };

    let known = index_at_both();
    let reads_before = limited_reads(follower);
    let answer = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| watch(known));
        wait_until("the follower has counted the query", || limited_reads(follower) > reads_before);
        register(leader, 80);
        watcher.join().unwrap()
    });
    assert_eq!((answer.header("X-Consul-Lastcontact"), answer.header("X-Consul-Knownleader")), ("0", "true"));
    assert_eq!((instances(answer), limited_reads(follower) - reads_before), (81, 1));
    assert_eq!([follower, leader].map(|server| limited_calls(server, "Curule.LeaderIndex")), [0, 0]);
    wait_until("the follower has a view", || metric(follower, VIEW_BYTES) > Some(0.0));

    // The follower thaws far behind. Its first change of the service is not the newest one.
    for id in [81, 83, 85] {
        let known = index_at_both();
        freeze(follower);
        register(leader, id);
        (0..8).for_each(|_| drop(leader.put("/v1/kv/large", vec![id as u8; 400_000]).status(200)));
        leader.put("/v1/kv/large", "").status(200);
        register(leader, id + 1);

        std::thread::scope(|scope| {
            let watcher = scope.spawn(|| watch(known));
            std::thread::sleep(Duration::from_millis(100));
            follower.signal(Signal::SIGCONT);
            assert_eq!(instances(watcher.join().unwrap()), id + 2);
        });
    }

    // The watcher also gets a change of the next leader.
    let known = index_at_both();
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| watch(known));
        freeze(leader);
        register(other.unwrap(), 87);
        assert_eq!(instances(watcher.join().unwrap()), 88);
    });
}

/// The calls of this method that have exceeded the rate limit.
fn limited_calls(server: &Agent, method: &str) -> u64 {
    let metrics = server.get("/v1/agent/metrics?format=prometheus").status(200).text();
    let exceeded = metrics.lines().filter(|line| line.starts_with("consul_rpc_rate_limit_exceeded"));
    let calls = exceeded.filter(|line| line.contains(method));
    calls.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok()).sum()
}

fn counter(agent: &Agent, name: &str) -> f64 {
    metric(agent, name).expect("the metric is declared")
}
