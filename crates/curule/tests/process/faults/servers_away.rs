//! A client agent whose servers are down: it answers `?cached` and DNS from its cache, refuses everything else at once,
//! and uses a server as soon as it is back.

use std::time::Duration;

use conformance::{Agent, Answer, free_port, json};
use nix::sys::signal::Signal;

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::fixture::{FAST, Fixture, RECOVERY, client, client_home, leading, server_home, settle};
use crate::harness::{Home, Process, WAIT_TIMEOUT, wait_until};
use crate::netns::in_own_network;

/// With this, a call that waits for a server does not end, and its test fails.
const NO_HURRY: &str = r#"performance { rpc_hold_timeout = "1h" }"#;
pub(crate) const SERVFAIL: u8 = 2;
pub(crate) const LOGS_PINGS: &str = r#"log_level = "debug""#;
const CACHED_DNS: &str = "dns_config { use_cache = true }";

/// A server that has the same ports after each start.
fn server() -> Home {
    let port = |flag: &str| format!("-{flag}={}", free_port());
    Home::durable().config("performance { raft_multiplier = 1 }").flag(port("server-port")).flag(port("serf-lan-port"))
}

/// Registers an instance that no agent manages.
fn register(agent: &Agent, node: &str) {
    let node = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80}});
    agent.put_json("/v1/catalog/register", &node).status(200);
}

fn rows(answer: &Answer) -> usize {
    answer.json().as_array().map_or(0, Vec::len)
}

fn age(answer: &Answer) -> Option<u64> {
    answer.find("Age").map(|age| age.parse().expect("an age is a number"))
}

/// A server and a client agent joined to it.
fn pair(config: &str) -> (Home, Process, (Home, Process)) {
    let home = server();
    let process = home.start();
    let server = [(home, process)];
    let client = client("c1", config, &server);
    wait_until("the client knows its server", || client.1.get("/v1/catalog/nodes").send().code == 200);
    let [(home, process)] = server;
    (home, process, client)
}

#[test]
fn cached_answers_outlive_the_servers() {
    let (_home, server, (_client_home, client)) = pair(&format!("{NO_HURRY}\n{CACHED_DNS}"));
    register(&server, "a");
    let query = json!({"Name": "find-web", "Service": {"Service": "web"}});
    server.call("POST", "/v1/query").body(query.to_string()).status(200);
    let refreshed = ["/v1/health/service/web", "/v1/catalog/service/web", "/v1/catalog/services"];
    for path in refreshed {
        let first = client.get(format!("{path}?cached")).status(200);
        assert_eq!((first.header("X-Cache"), age(&first)), ("MISS", None), "{path}");
        let second = client.get(format!("{path}?cached")).status(200);
        assert_eq!((second.header("X-Cache"), age(&second)), ("HIT", Some(0)), "{path}");
        assert_eq!((first.text(), first.index()), (second.text(), second.index()));
        assert_eq!(client.get(path).status(200).find("X-Cache"), None);
    }
    let executed = "/v1/query/find-web/execute?cached";
    assert_eq!(client.get(executed).status(200).header("X-Cache"), "MISS");
    assert_eq!(client.get(executed).status(200).header("X-Cache"), "HIT");
    assert_eq!(client.get(executed).header("Cache-Control", "max-age=0").status(200).header("X-Cache"), "MISS");
    assert_eq!(client.dig("web.service.consul", "A").ask().answer.len(), 1);

    // A query with a filter is cached separately.
    let filtered = "/v1/health/service/web?cached&filter=Service.Port==81";
    assert_eq!(client.get(filtered).status(200).header("X-Cache"), "MISS");
    assert_eq!(rows(&client.get(filtered).status(200)), 0);

    server.crash();
    wait_until("the client has noticed", || {
        let answer = client.get("/v1/health/service/web?cached").status(200);
        assert_eq!((answer.header("X-Cache"), rows(&answer)), ("HIT", 1));
        age(&answer) > Some(0)
    });
    for path in refreshed {
        assert_eq!(client.get(format!("{path}?cached")).status(200).header("X-Cache"), "HIT");
        client.get(path).status(500);
    }
    assert_eq!(client.get(executed).status(200).header("X-Cache"), "HIT");
    client.get(executed).header("Cache-Control", "must-revalidate").status(500);
    let tolerant = client.get(executed).header("Cache-Control", "max-age=0, stale-if-error=3600").status(200);
    assert_eq!(tolerant.header("X-Cache"), "HIT");
    client.get("/v1/health/service/never-asked?cached").status(500);
    assert_eq!(client.dig("web.service.consul", "A").ask().answer.len(), 1);
    assert_eq!(client.dig("never-asked.service.consul", "A").ask().code, SERVFAIL);
}

#[test]
fn cache_max_age_limits_the_age_of_prepared_queries_in_dns() {
    let instances_after_a_change = |age| {
        let config = format!("dns_config {{ use_cache = true, cache_max_age = {age:?} }}");
        let (_home, server, (_client_home, client)) = pair(&config);
        let found = |name| client.dig(name, "SRV").ask().answer.len();
        register(&server, "a");
        server.post("/v1/query", r#"{"Name": "find-web", "Service": {"Service": "web"}}"#).status(200);
        assert_eq!(["find-web.query.consul", "web.service.consul"].map(found), [1, 1]);

        register(&server, "b");
        wait_until("the cached service follows", || found("web.service.consul") == 2);
        found("find-web.query.consul")
    };

    assert_eq!(["1h", "1ns"].map(instances_after_a_change), [1, 2]);
}

#[test]
fn without_a_server_everything_else_fails_at_once() {
    let (_home, server, (_client_home, client)) = pair(NO_HURRY);
    server.crash();
    for path in ["/v1/kv/a", "/v1/health/service/web?stale", "/v1/catalog/nodes", "/v1/status/leader"] {
        client.get(path).status(500);
    }
    client.put("/v1/kv/a", "v").status(500);
    assert_eq!(client.dig("web.service.consul", "A").ask().code, SERVFAIL);
}

/// A signal takes a moment to reach the threads that run on other cores.
fn is_stopped(process: &Process) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{}/task", process.pid)).expect("the process is there");
    threads.flatten().all(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The state follows the name, which may contain parentheses.
        stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'))
    })
}

pub(crate) fn freeze(server: &Process) {
    server.signal(Signal::SIGSTOP);
    wait_until("every thread of the server has stopped", || is_stopped(server));
}

/// Waits until a client agent with [`LOGS_PINGS`] has given up a ping, and has had time to act on that. The hold of a call
/// and the grace of a watch are shorter.
pub(crate) fn outlast_a_ping(client: &Home) {
    client.logged("a ping has timed out");
    std::thread::sleep(Duration::from_secs(2));
}

/// Returns when the calls that have begun earlier have passed `rpc_hold_timeout`. A blocking query is never held longer.
pub(crate) fn outlast_the_hold(agent: &Agent) {
    agent.get("/v1/catalog/nodes?consistent&index=1&wait=1s").patience(3 * WAIT_TIMEOUT).status(500);
}

fn has_lost_servers(client: &Agent) -> bool {
    let own = client.get("/v1/agent/self").header("X-Consul-Token", RECOVERY).json();
    own["Stats"]["consul"]["known_servers"] == "0"
}

#[test]
fn a_server_that_is_frozen_holds_nobody_up_for_long() {
    let config = format!(r#"{NO_HURRY} limits {{ rpc_client_timeout = "5s" }}"#);
    let (_home, server, (_client_home, client)) = pair(&config);
    let index = client.get("/v1/catalog/nodes").status(200).index();
    std::thread::scope(|scope| {
        // One query that already waits for the server, and a new one.
        let watch = scope.spawn(|| client.get(format!("/v1/catalog/nodes?index={}&wait=3s", index + 100)).send().code);
        freeze(&server);
        assert_eq!(client.get("/v1/kv/a").send().code, 500);
        assert_eq!(watch.join().expect("the watch was answered"), 500);
    });
}

#[test]
fn a_watch_fails_soon_if_its_agent_is_cut_off() {
    in_own_network(|net| {
        let [near, far] = [1, 2].map(|number| net.node(number));
        let server_home = near.houses(server_home("s1", FAST, &["-bootstrap-expect=1"]));
        let server = server_home.start();
        let client_home = far.houses(client_home("c1", FAST, &[]).flag(format!("-retry-join={}", near.address())));
        let client = client_home.start_alone();
        settle([&server, &client].into_iter());

        // The connection would last for 40 s, which is longer than this call waits.
        far.cut();
        client.get("/v1/kv/lock?index=1000000").status(500);
    });
}

#[test]
fn running_requests_outlast_a_pause_of_all_servers() {
    let servers = Fixture::servers(3).acls().start_all();
    // It must give them up long before the keep-alive ends its connection.
    let gossip = r#"gossip_lan { probe_interval = "400ms", probe_timeout = "200ms", suspicion_mult = 2 }"#;
    let (home, client) = &client("c1", &format!("{ACL} {gossip} {LOGS_PINGS}"), &servers);
    settle(servers.iter().map(|(_, server)| server).chain([client]));

    let put = |path, body, token| client.put(path, body).header("X-Consul-Token", token);
    let get = |path| client.get(path).header("X-Consul-Token", ROOT);

    let unseen = token(&servers[0].1, "db", r#"service "db" { policy = "write" }"#);
    put("/v1/agent/service/register", r#"{"Name": "db", "Check": {"TTL": "1h"}}"#, ROOT).status(200);
    put("/v1/kv/a", "1", ROOT).status(200);

    servers.iter().for_each(|(_, server)| freeze(server));
    let requests = [
        get("/v1/health/service/unseen?stale"),
        get("/v1/kv/a?stale&index=1000000&wait=1s"),
        put("/v1/agent/check/pass/service:db", "", &unseen),
        put("/v1/agent/service/register", r#"{"Name": "db", "ID": "db-2"}"#, &unseen),
    ];

    let codes = std::thread::scope(|scope| {
        let running = requests.map(|request| scope.spawn(|| request.patience(3 * WAIT_TIMEOUT).send().code));
        wait_until("gossip gives the servers up", || has_lost_servers(client));
        // If their ports were silent, the watch would end after 7 s.
        outlast_a_ping(home);

        servers.iter().for_each(|(_, server)| server.signal(Signal::SIGCONT));
        running.map(|request| request.join().expect("it was answered"))
    });
    assert_eq!(codes, [200; 4]);
}

#[test]
fn a_request_at_a_client_agent_outlasts_a_short_silence_of_the_majority() {
    let config = r#"performance { rpc_hold_timeout = "6s" raft_multiplier = 1 } gossip_lan { probe_interval = "1h" }"#;
    let servers = Fixture::servers(3).config(config).start_for_faults();
    let (_home, client) = &client("c1", config, &servers);
    settle(servers.iter().map(|(_, server)| server).chain([client]));

    let survivor = &servers[(leading(&servers) + 1) % 3].1;
    let majority = || servers.iter().map(|(_, server)| server).filter(|server| server.http != survivor.http);
    majority().for_each(freeze);
    wait_until("the survivor has no leader", || survivor.get("/v1/status/leader").json() == "");

    std::thread::scope(|scope| {
        let read = scope.spawn(|| client.get("/v1/catalog/nodes?consistent").patience(3 * WAIT_TIMEOUT).send());
        outlast_the_hold(client);
        std::thread::sleep(Duration::from_secs(3));
        majority().for_each(|server| server.signal(Signal::SIGCONT));

        let answer = read.join().expect("it was answered");
        assert_eq!(answer.code, 200, "{}", answer.text());
    });
}

#[test]
fn writes_outlast_a_pause_of_the_only_server() {
    let (_home, server, (client_home, client)) = pair(LOGS_PINGS);
    freeze(&server);

    let put = |key| client.put(format!("/v1/kv/{key}"), "v").patience(3 * WAIT_TIMEOUT).expect(200, "true");
    std::thread::scope(|scope| {
        scope.spawn(|| put("first"));
        std::thread::sleep(Duration::from_secs(1));
        scope.spawn(|| put("second"));

        wait_until("gossip gives the server up", || has_lost_servers(&client));
        outlast_a_ping(&client_home);
        server.signal(Signal::SIGCONT);
    });
}

#[test]
fn a_write_of_the_agent_does_not_reset_the_connection_to_the_only_server() {
    let (_home, server, (client_home, client)) = pair(LOGS_PINGS);
    client.put("/v1/agent/check/register", r#"{"Name": "a", "TTL": "1h"}"#).status(200);
    freeze(&server);

    std::thread::scope(|scope| {
        let read = scope.spawn(|| client.get("/v1/catalog/nodes").patience(3 * WAIT_TIMEOUT).send().code);
        client.put("/v1/agent/check/pass/a", "").status(200);
        wait_until("gossip gives the server up", || has_lost_servers(&client));

        outlast_a_ping(&client_home);
        server.signal(Signal::SIGCONT);
        assert_eq!(read.join().expect("it was answered"), 200);
    });
}

#[test]
fn a_heartbeat_does_not_wait_for_a_server_that_gossip_has_given_up() {
    let mut cluster = Fixture::servers(1).clients(1).acls().start();
    let (home, client) = cluster.clients.remove(0);
    let server = &cluster.servers[0].1;
    let owner = token(server, "web", r#"service "web" { policy = "write" }"#);
    let service = json!({"Name": "web", "Check": {"TTL": "1h"}});
    client.put_json("/v1/agent/service/register", &service).header("X-Consul-Token", &owner).status(200);

    // The agent stores no permissions.
    client.crash();
    let client = home.start_alone();
    wait_until("it has a server", || client.get("/v1/status/leader").send().code == 200);
    freeze(server);

    let put = |path| client.put(path, "").header("X-Consul-Token", &owner).patience(3 * WAIT_TIMEOUT).send().code;
    std::thread::scope(|scope| {
        // It shares the lookup of the token. If the heartbeat waits until that has failed, this request fails too.
        let removal = scope.spawn(|| put("/v1/agent/service/deregister/web"));
        assert_eq!(put("/v1/agent/check/pass/service:web"), 200);

        server.signal(Signal::SIGCONT);
        assert_eq!(removal.join().expect("it was answered"), 200);
    });
}

#[test]
fn a_cached_watch_goes_on_when_the_server_is_back() {
    let (home, server, (_client_home, client)) = pair(NO_HURRY);
    register(&server, "a");
    let path = "/v1/health/service/web?cached";
    let index = client.get(path).status(200).index();
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| client.get(format!("{path}&index={index}&wait=60s")).status(200));
        server.crash();
        wait_until("the client has noticed", || age(&client.get(path).status(200)) > Some(0));
        let server = home.start();
        register(&server, "b");
        let news = watch.join().expect("the watch was answered");
        assert!(news.index() > index);
        assert_eq!(rows(&news), 2);
        wait_until("the client is up to date", || age(&client.get(path).status(200)) == Some(0));
        client.get("/v1/health/service/web").status(200);
    });
}

#[test]
fn the_cache_forgets_what_a_token_may_no_longer_see() {
    change_permissions_of_cached_reads("0s");
}

#[test]
fn the_cache_follows_permissions_before_the_cached_token_expires() {
    change_permissions_of_cached_reads("1h");
}

fn change_permissions_of_cached_reads(ttl: &str) {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" token_ttl = "{ttl}" policy_ttl = "{ttl}" role_ttl = "{ttl}"
            tokens {{
                initial_management = "{ROOT}" agent = "{ROOT}" default = "{ROOT}" agent_recovery = "{RECOVERY}"
            }} }}"#
    );
    let home = server().config(&acl);
    let process = home.start();
    let servers = [(home, process)];
    let server = &servers[0].1;
    let (_home, client) = client("c1", &format!("{NO_HURRY}\n{acl}"), &servers);
    wait_until("the client knows its server", || client.get("/v1/catalog/nodes").send().code == 200);
    register(server, "a");
    let policy = |verb: &str, path: &str, rules: &str| {
        let body = json!({"Name": "reader", "Rules": rules}).to_string();
        server.call(verb, path).body(body).status(200).json()["ID"].as_str().expect("an id").to_owned()
    };
    let seeing = r#"node_prefix "" { policy = "read" } service "web" { policy = "read" }"#;
    let id = policy("PUT", "/v1/acl/policy", seeing);
    let token = server.put_json("/v1/acl/token", &json!({"Policies": [{"ID": id}]})).json();
    let text = |field: &str| token[field].as_str().expect("a token has both").to_owned();
    let (secret, accessor) = (text("SecretID"), text("AccessorID"));
    let paths = ["/v1/health/service/web?cached", "/v1/catalog/service/web?cached"];
    let ask = |path: &str, secret: &str| client.get(path).header("X-Consul-Token", secret).send();
    for path in paths {
        assert_eq!(rows(&ask(path, &secret)), 1);
        assert_eq!(rows(&ask(path, &secret)), 1);
        assert_eq!(ask(path, "unknown").code, 403, "it has no part in what others may see");
    }
    policy("PUT", &format!("/v1/acl/policy/{id}"), r#"node_prefix "" { policy = "read" }"#);
    for path in paths {
        wait_until("the client has heard of the new rules", || rows(&ask(path, &secret)) == 0);
    }
    policy("PUT", &format!("/v1/acl/policy/{id}"), seeing);
    wait_until("and of the old ones", || rows(&ask(paths[0], &secret)) == 1);
    server.delete(format!("/v1/acl/token/{accessor}")).status(200);
    for path in paths {
        wait_until("the token is gone", || ask(path, &secret).code == 403);
    }

    server.post("/v1/query", json!({"Name": "web", "Service": {"Service": "web"}}).to_string()).status(200);
    assert_eq!(ask("/v1/query/web/execute?cached", &secret).code, 403);
}
