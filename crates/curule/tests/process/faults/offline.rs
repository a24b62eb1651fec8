//! Discovery through a client agent while the servers are down.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use conformance::{Agent, Answer, free_port, json};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::clusters::cluster_acl::{ACL, token};
use crate::faults::servers_away::{LOGS_PINGS, outlast_a_ping};
use crate::fixture::{FAST, Fixture, RECOVERY, all_know_the_leader, client, client_home, leading, server, server_home};
use crate::harness::{Home, Process, wait_until, wait_within};
use crate::wrong_clock::WrongClock;

const WEB: &str = "/v1/health/service/web?stale&passing";
const SERVFAIL: u8 = 2;
/// The option of RFC 8914.
const STALE_ANSWER: [u8; 6] = [0, 15, 0, 2, 0, 3];
const ROOT: &str = "11111111-2222-3333-4444-555555555555";
/// Much gossip goes to the dead servers. These tests should not have to wait for a full sync.
const PERSISTENT: &str = "gossip_lan { retransmit_mult = 12 }";
const SLOW_TO_JUDGE: &str = "gossip_lan { suspicion_mult = 10000 }";

type Node = (Home, Process);

/// A server that has the same ports after each start.
fn lone_server(config: &str) -> Vec<Node> {
    let ports = ["server-port", "serf-lan-port"].map(|flag| format!("-{flag}={}", free_port()));
    let home = server_home("s1", config, &["-bootstrap-expect=1", &ports[0], &ports[1]]);
    let process = home.start();
    vec![(home, process)]
}

/// Kills the servers, and returns their homes.
fn kill(servers: Vec<Node>) -> Vec<Home> {
    servers.into_iter().map(|(home, process)| (home, process.crash()).0).collect()
}

/// A client agent with an instance of `web` at 10.0.0.`number`.
fn host(number: usize, servers: &[Node]) -> Node {
    let service = format!(
        r#"service {{ name = "web" address = "10.0.0.{number}" port = 80 tags = ["v{number}"]
            check {{ id = "up" ttl = "1h" status = "passing" }} }}"#
    );
    let home = client_home(&format!("h{number}"), &service, servers)
        .config(FAST)
        .config(PERSISTENT)
        .flag(format!("-serf-lan-port={}", free_port()));
    let process = home.start_alone();
    (home, process)
}

fn set_check(host: &Node, verdict: &str) {
    host.1.put(format!("/v1/agent/check/{verdict}/up"), "").status(200);
}

/// The last digits of the addresses, in order.
fn digits<'a>(addresses: impl Iterator<Item = &'a str>) -> String {
    let mut digits: Vec<char> = addresses.filter_map(|address| address.chars().last()).collect();
    digits.sort_unstable();
    digits.into_iter().collect()
}

fn of_rows(rows: &Value) -> String {
    digits(rows.as_array().into_iter().flatten().filter_map(|row| row["Service"]["Address"].as_str()))
}

fn by_dns(agent: &Agent, name: &str) -> String {
    let reply = agent.dig(name, "A").ask();
    assert_ne!(reply.code, SERVFAIL, "{name}");
    digits(reply.answer.iter().map(String::as_str))
}

/// Fails if a lookup does.
#[track_caller]
fn await_instances(agent: &Agent, expected: &str) {
    wait_until(&format!("the instances are {expected:?}"), || {
        let found =
            [WEB, "/v1/health/service/web?cached&passing"].map(|path| of_rows(&agent.get(path).status(200).json()));
        found == [expected; 2] && by_dns(agent, "web.service.consul") == expected
    });
}

/// An agent that has looked up `web`, and these hosts.
fn asker_and_hosts<const N: usize>(servers: &[Node]) -> (Node, [Node; N]) {
    let hosts: [Node; N] = std::array::from_fn(|at| host(at + 1, servers));
    let home = client_home("asker", "", servers)
        .config(FAST)
        .config(PERSISTENT)
        .flag(format!("-serf-lan-port={}", free_port()));
    let asker = home.start_alone();
    wait_until("the asker has joined", || asker.get(WEB).send().code == 200);
    await_instances(&asker, &"123456"[..N]);
    await_known_to(&hosts);
    ((home, asker), hosts)
}

/// A host reports only to members that it knows.
fn await_known_to(hosts: &[Node]) {
    wait_until("the hosts know the asker", || {
        hosts.iter().all(|(_, host)| host.get("/v1/agent/members").status(200).text().contains("asker"))
    });
}

/// An answer is saved when the expiry of its token is known.
pub(crate) fn await_saved(home: &Home, answers: usize) {
    wait_until("the answers are saved", || count_saved(home, b"expires") >= answers);
}

/// How often the file with the answers has this text.
pub(crate) fn count_saved(home: &Home, text: &[u8]) -> usize {
    let file = std::fs::read(home.data_dir().join("offline/answers")).unwrap_or_default();
    file.windows(text.len()).filter(|window| *window == text).count()
}

#[test]
fn no_lookup_fails_and_none_keeps_a_dead_instance() {
    let servers = Fixture::servers(3).start_for_faults();
    let ((home, asker), [one, two, three]) = asker_and_hosts(&servers);
    let query = json!({"Name": "find", "Service": {"Service": "web"}});
    asker.call("POST", "/v1/query").body(query.to_string()).status(200);
    let others = [
        "/v1/query/find/execute?stale",
        "/v1/catalog/services?stale",
        "/v1/catalog/nodes?stale",
        "/v1/catalog/node/h1?stale",
    ];
    wait_until("the agent's server has the query", || others.iter().all(|path| asker.get(path).send().code == 200));
    assert_eq!(asker.dig("web.service.consul", "A").edns(1232).ask().options, [0; 0]);
    let is_done = AtomicBool::new(false);
    let _homes = std::thread::scope(|scope| {
        let _stop = conformance::cleanup(|| is_done.store(true, Ordering::Relaxed));
        scope.spawn(|| {
            for _ in (0..100_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                assert!(by_dns(&asker, "web.service.consul").contains('3'));
                assert!(of_rows(&asker.get(WEB).status(200).json()).contains('3'));
            }
        });
        let homes = kill(servers);
        set_check(&one, "fail");
        await_instances(&asker, "23");
        assert_eq!(of_rows(&asker.get(others[0]).status(200).json()["Nodes"]), "23");
        assert_eq!(by_dns(&asker, "find.query.consul"), "23");
        set_check(&one, "pass");
        await_instances(&asker, "123");
        two.1.signal(Signal::SIGSTOP);
        await_instances(&asker, "13");
        two.1.signal(Signal::SIGCONT);
        await_instances(&asker, "123");
        homes
    });
    three.1.put("/v1/agent/service/maintenance/web?enable=true", "").status(200);
    await_instances(&asker, "12");
    one.1
        .put_json("/v1/agent/service/register", &json!({"ID": "new", "Name": "web", "Address": "10.0.0.9"}))
        .status(200);
    one.1.put("/v1/agent/service/deregister/web", "").send();
    set_check(&two, "warn");
    wait_until("only an instance with a warning is left", || {
        by_dns(&asker, "web.service.consul") == "2" && asker.get(WEB).send().code == 500
    });
    set_check(&two, "pass");
    wait_until("it passes again", || asker.get(WEB).send().code == 200);
    await_instances(&asker, "2");

    for path in others {
        assert_eq!(asker.get(path).status(200).header("X-Consul-Knownleader"), "false");
    }
    assert_eq!(by_dns(&asker, "h1.node.consul"), "1");
    assert_ne!(asker.get(WEB).status(200).header("X-Consul-Lastcontact"), "0");
    assert_eq!(asker.dig("web.service.consul", "SRV").edns(1232).tcp().ask().options, STALE_ANSWER);
    assert_eq!(asker.dig("web.service.consul", "A").edns(1232).ask().options, STALE_ANSWER);
    assert_eq!(asker.dig("unknown.service.consul", "A").ask().code, SERVFAIL);
    for refused in ["passing", "passing&consistent", "passing&max_stale=1ms", "stale&filter=Service.Port==1"] {
        asker.get(format!("/v1/health/service/web?{refused}")).status(500);
    }
    home.logged("discovery is answered from what this agent last saw");
    wait_until("the metric is there", || {
        asker.get(WEB).status(200);
        asker.get("/v1/agent/metrics").send().text().contains("curule.offline.answers")
    });
    assert!(asker.get("/v1/operator/doctor").send().text().contains("offline_discovery"));
}

#[test]
fn a_restarted_agent_goes_on_and_finds_the_pool() {
    let servers = lone_server("");
    let ((home, asker), [one, (two_home, two), _three]) = asker_and_hosts(&servers);
    let _homes = kill(servers);
    set_check(&one, "fail");
    two.crash();
    await_instances(&asker, "3");
    wait_until("the agent has saved its peers", || home.data_dir().join("offline/peers.json").exists());
    // It leaves the pool, so its snapshot has no members.
    assert_eq!(asker.end(Signal::SIGTERM), 0);
    let asker = home.start_alone();
    assert_eq!(by_dns(&asker, "web.service.consul"), "3");
    set_check(&one, "pass");
    await_instances(&asker, "13");
    let _two = two_home.start_alone();
    await_instances(&asker, "123");

    asker.crash();
    let file = home.data_dir().join("offline/answers");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let mut bytes = std::fs::read(&file).unwrap();
    let asker = home.start_alone();
    await_instances(&asker, "123");
    asker.crash();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&file, bytes).unwrap();
    assert_eq!(home.start_alone().dig("web.service.consul", "A").ask().code, SERVFAIL);
    home.logged("ignoring the saved answers");
}

#[test]
fn doctor_says_whether_answers_are_saved() {
    let servers = lone_server("");
    let _host = host(1, &servers);
    let (home, asker) = client("asker", r#"offline_discovery { services = ["web"] }"#, &servers);
    let folder = home.data_dir().join("offline");
    let report = |asker: &Agent| asker.get("/v1/operator/doctor").send().json();
    wait_until("doctor shows their age", || report(&asker)["SavedAnswersAgeSeconds"].is_u64());

    asker.crash();
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::write(&folder, "").unwrap();
    let asker = home.start();
    wait_until("doctor names the fault", || report(&asker).to_string().contains("answers_not_saved"));

    asker.crash();
    kill(servers);
    std::fs::remove_file(&folder).unwrap();
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("answers"), "damaged").unwrap();
    let asker = home.start_alone();
    assert_eq!(asker.dig("web.service.consul", "A").ask().code, SERVFAIL);
    wait_until("the file is replaced", || std::fs::read(folder.join("answers")).unwrap() != b"damaged");
    assert!(report(&asker)["SavedAnswersAgeSeconds"].is_null());
}

#[test]
fn saving_answers_again_does_not_make_them_younger() {
    const HOUR_S: i64 = 3600;

    let servers = lone_server("");
    let _host = host(1, &servers);
    let clock = WrongClock::new();
    let home = clock.rules(client_home("asker", r#"offline_discovery { services = ["web"] }"#, &servers));
    let asker = home.start();
    let age = |asker: &Agent| asker.get("/v1/operator/doctor").send().json()["SavedAnswersAgeSeconds"].as_i64();
    wait_until("the answers are saved", || age(&asker).is_some());

    asker.crash();
    kill(servers);
    clock.set_ahead(HOUR_S);
    let file = || std::fs::read(home.data_dir().join("offline/answers")).unwrap();
    let before = file();

    let asker = home.start_alone();
    assert_ne!(asker.dig("web.service.consul", "A").ask().code, SERVFAIL);
    assert!(age(&asker) >= Some(HOUR_S), "{:?} after loading", age(&asker));

    wait_until("they are saved again", || file() != before);
    assert!(age(&asker) >= Some(HOUR_S), "{:?} after saving", age(&asker));
}

/// Waits for an answer with another index.
fn next(agent: &Agent, path: &str, known: &Answer) -> Answer {
    let answer = agent.get(format!("{path}&index={}&wait=18s", known.index())).status(200);
    assert!(answer.index() > known.index(), "{path}: {} after {}", answer.index(), known.index());
    answer
}

#[test]
fn a_cached_read_repeats_the_servers_empty_answer() {
    let servers = lone_server("");
    let ((_home, asker), [_host]) = asker_and_hosts(&servers);
    let paths = ["health/service/none?cached", "health/service/web?cached&tag=canary", "catalog/service/none?cached"];
    let indexes = paths.map(|path| asker.get(format!("/v1/{path}")).status(200).index());

    let _homes = kill(servers);
    await_instances(&asker, "1");
    asker.get("/v1/health/service/none?stale").status(500);

    for (path, index) in paths.iter().zip(indexes) {
        for blocking in [String::new(), format!("&index={index}&wait=200ms")] {
            let answer = asker.get(format!("/v1/{path}{blocking}")).status(200);
            assert_eq!((answer.json(), answer.index()), (json!([]), index), "{path}{blocking}");
        }
    }
}

#[test]
fn a_watcher_misses_no_change_during_or_after_an_outage() {
    let servers = lone_server("");
    let ((_home, asker), [one, two]) = asker_and_hosts(&servers);
    let paths = [WEB, "/v1/health/service/web?cached&passing"];
    let mut known = paths.map(|path| asker.get(path).status(200));
    let mut watch = |expected: &str, change: &mut dyn FnMut()| {
        std::thread::scope(|scope| {
            for (path, known) in paths.iter().zip(&mut known) {
                let asker = &asker;
                scope.spawn(move || {
                    let mut has_it = || {
                        *known = next(asker, path, known);
                        of_rows(&known.json()) == expected
                    };
                    assert!((0..10).any(|_| has_it()), "{path} has not shown {expected:?}");
                });
            }
            change();
        });
    };
    let (mut servers, mut homes) = (Some(servers), Vec::new());
    watch("2", &mut || {
        homes = kill(servers.take().unwrap());
        set_check(&one, "fail");
    });
    for _ in 0..10 {
        watch("12", &mut || set_check(&one, "pass"));
        watch("2", &mut || set_check(&one, "fail"));
    }
    let server = homes[0].start();
    let external = json!({"Node": "x", "Address": "10.0.0.9", "Service": {"Service": "web", "Address": "10.0.0.9"}});
    watch("29", &mut || drop(server.put_json("/v1/catalog/register", &external).status(200)));
    watch("9", &mut || set_check(&two, "fail"));
    wait_until("the servers answer again", || asker.get(WEB).send().header("X-Consul-Knownleader") == "true");
    watch("19", &mut || set_check(&one, "pass"));
}

#[test]
fn frozen_servers_and_servers_without_a_leader_are_down_too() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let ((_home, asker), [one, two]) = asker_and_hosts(&servers);
    servers.iter().for_each(|(_, server)| server.signal(Signal::SIGSTOP));
    assert_eq!(by_dns(&asker, "web.service.consul"), "12");
    servers.iter().for_each(|(_, server)| server.signal(Signal::SIGCONT));
    wait_until("the servers answer again", || asker.get(WEB).send().find("X-Consul-Knownleader") == Some("true"));

    let leader = leading(&servers);
    let survivor = servers.remove((leader + 1) % 3);
    let _homes = kill(servers);
    set_check(&one, "fail");
    await_instances(&asker, "2");
    assert_eq!(of_rows(&survivor.1.get(WEB).status(200).json()), "12");

    set_check(&two, "fail");
    wait_until("the survivor's dead instances are not served", || asker.get(WEB).send().code == 500);
    assert_eq!(asker.dig("web.service.consul", "A").ask().code, SERVFAIL);
    set_check(&one, "pass");
    wait_until("one is back", || asker.get(WEB).send().code == 200);
    await_instances(&asker, "1");
}

#[test]
fn dns_waits_out_a_short_pause_of_the_servers_and_fails_early_in_a_long_one() {
    let servers = lone_server(SLOW_TO_JUDGE);
    let (home, asker) = client("asker", &format!("{SLOW_TO_JUDGE} {LOGS_PINGS}"), &servers);
    wait_until("the asker has joined", || asker.get("/v1/catalog/nodes").send().text().contains("s1"));

    let ask_patiently = |name| asker.dig(name, "A").patience(Duration::from_secs(120)).ask();

    servers[0].1.signal(Signal::SIGSTOP);
    std::thread::scope(|scope| {
        let reply = scope.spawn(|| ask_patiently("asker.node.consul"));
        outlast_a_ping(&home);
        servers[0].1.signal(Signal::SIGCONT);
        assert_eq!(reply.join().unwrap().answer.len(), 1);
    });

    servers[0].1.signal(Signal::SIGSTOP);
    let stopped = Instant::now();
    while stopped.elapsed() < Duration::from_secs(32) {
        assert_eq!(ask_patiently("early.service.consul").code, SERVFAIL);
    }
    for name in ["consul.service.consul", "s1.node.consul", "any.query.consul"] {
        assert_eq!(asker.dig(name, "A").ask().code, SERVFAIL, "{name}");
    }

    servers[0].1.signal(Signal::SIGCONT);
    wait_until("it answers again", || asker.dig("consul.service.consul", "A").ask().answer.len() == 1);
}

#[test]
fn a_slow_lookup_leaves_a_frozen_server_that_gossip_has_not_noticed() {
    let mut servers = lone_server(SLOW_TO_JUDGE);
    // It stays with the server that it has known first.
    let (home, asker) = client("asker", SLOW_TO_JUDGE, &servers);
    let path = "/v1/health/service/consul?stale";
    wait_until("the asker has joined", || asker.get(path).send().code == 200);
    for name in ["s2", "s3"] {
        servers.push(server(name, SLOW_TO_JUDGE, &[], &[&servers[0].1]));
    }
    let first = &servers[0].1;
    wait_until("all vote", || {
        first.get("/v1/operator/raft/configuration").send().text().matches(r#""Voter":true"#).count() == 3
    });
    wait_until("another server leads", || {
        first.post("/v1/operator/raft/transfer-leader", "").send();
        leading(&servers) != 0
    });
    all_know_the_leader(&servers);
    wait_until("the asker knows all", || asker.get("/v1/agent/members").json().as_array().unwrap().len() == 4);
    // After an election, it probes its server anyway. That probe must be over.
    home.logged(&format!("New leader elected: payload=s{}", leading(&servers) + 1));
    std::thread::sleep(Duration::from_secs(1));
    first.signal(Signal::SIGSTOP);
    assert_eq!(by_dns(&asker, "consul.service.consul"), "1");
    assert_eq!(asker.get(path).status(200).header("X-Consul-Knownleader"), "true");
}

#[test]
fn a_second_outage_starts_from_what_the_servers_said_after_the_first() {
    let servers = lone_server("");
    let ((_home, asker), [one, _two]) = asker_and_hosts(&servers);
    let all = || of_rows(&asker.get("/v1/health/service/web?stale").status(200).json());
    assert_eq!(all(), "12");
    let homes = kill(servers);
    set_check(&one, "fail");
    await_instances(&asker, "2");
    let server = homes[0].start();
    wait_until("the servers have the failure", || {
        of_rows(&server.get("/v1/health/service/web?passing").send().json()) == "2"
    });
    wait_until("the servers answer again", || asker.get(WEB).send().header("X-Consul-Knownleader") == "true");
    await_instances(&asker, "2");
    assert_eq!(all(), "12");
    server.crash();
    set_check(&one, "pass");
    await_instances(&asker, "12");
}

#[test]
fn an_answer_does_not_get_younger_when_gossip_gives_up_on_a_frozen_server() {
    let servers = lone_server("");
    let _host = host(1, &servers);
    let (home, asker) = client("asker", r#"offline_discovery { services = ["web"] }"#, &servers);
    await_saved(&home, 1);
    servers[0].1.signal(Signal::SIGSTOP);
    let frozen_at = Instant::now();
    home.logged("EventMemberFailed: s1");
    // The server's last response may have arrived just after the freeze.
    let least = frozen_at.elapsed() / 2;
    for _ in 0..20 {
        let age = asker.get(WEB).status(200).header("X-Consul-Lastcontact").parse().unwrap();
        assert!(Duration::from_millis(age) >= least, "{age} ms");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn an_agent_registers_again_at_a_server_that_returns_without_its_data() {
    let servers = lone_server("");
    let config = format!(r#"{SLOW_TO_JUDGE} service {{ name = "web" address = "10.0.0.1" }}"#);
    let (home, asker) = client("asker", &config, &servers);
    wait_until("it is registered", || {
        Some(asker.get(WEB).send()).is_some_and(|own| own.code == 200 && of_rows(&own.json()) == "1")
    });
    await_instances(&asker, "1");
    await_saved(&home, 1);
    // The agent compares the catalog within 3 s after it has found a server. That comparison must be over.
    std::thread::sleep(Duration::from_secs(3));
    let homes = kill(servers);
    await_instances(&asker, "1");
    std::fs::remove_dir_all(homes[0].data_dir()).unwrap();
    let server = homes[0].start();
    wait_until("it is registered again", || of_rows(&server.get(WEB).status(200).json()) == "1");
}

#[test]
fn an_agent_that_is_cut_off_keeps_its_answers() {
    let servers = lone_server("");
    let ((_home, asker), hosts) = asker_and_hosts::<2>(&servers);
    let _homes = [kill(servers), kill(hosts.into())];
    wait_until("it has lost all peers", || {
        asker.get("/v1/agent/members").json().as_array().unwrap().iter().filter(|member| member["Status"] == 1).count()
            == 1
    });
    await_instances(&asker, "12");
}

#[test]
fn listed_services_are_kept_whole_and_the_feature_can_be_turned_off() {
    let servers = lone_server("");
    let hosts = [host(1, &servers), host(2, &servers)];
    let (_off_home, off) = client("off", "offline_discovery { enabled = false }", &servers);
    wait_until("both are registered", || {
        Some(off.get(WEB).send()).is_some_and(|own| own.code == 200 && of_rows(&own.json()) == "12")
    });
    set_check(&hosts[0], "fail");
    wait_until("one has failed", || of_rows(&servers[0].1.get(WEB).json()) == "2");
    let (home, asker) = client("asker", r#"offline_discovery { services = ["Web"] }"#, &servers);
    await_saved(&home, 1);
    await_known_to(&hosts);
    let _homes = kill(servers);
    await_instances(&asker, "2");
    set_check(&hosts[0], "pass");
    await_instances(&asker, "12");
    assert_eq!(by_dns(&asker, "v1.WEB.service.consul"), "1");
    off.get(WEB).status(500);
}

#[test]
fn an_answer_goes_only_to_a_valid_token_that_was_given_it() {
    let acl = |more: &str| {
        format!(
            r#"acl {{ enabled = true default_policy = "deny" {more} tokens {{ agent = "{ROOT}" initial_management = "{ROOT}" agent_recovery = "{RECOVERY}" }} }}"#
        )
    };
    let servers = lone_server(&acl(""));
    let server = &servers[0].1;
    let put = |path: &str, body: Value| server.put_json(path, &body).header("X-Consul-Token", ROOT).status(200).json();
    put(
        "/v1/catalog/register",
        json!({"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "web", "Address": "10.0.0.1"}}),
    );
    let token =
        |ttl: Value| put("/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": "app"}], "ExpirationTTL": ttl}));
    let [given, deleted, other, expiring] = [Value::Null, Value::Null, Value::Null, json!("1h")].map(token);
    let ask = |agent: &Agent, token: &Value| {
        agent.get(WEB).header("X-Consul-Token", token["SecretID"].as_str().unwrap()).send()
    };
    let clock = WrongClock::new();
    let home = clock.rules(client_home("c1", &acl(""), &servers));
    let (agent, (strict_home, strict)) = (home.start_alone(), client("c2", &acl(r#"down_policy = "deny""#), &servers));
    for (agent, token) in [(&agent, &deleted), (&agent, &expiring), (&strict, &given), (&agent, &given)] {
        wait_until("the token is given the answer", || ask(agent, token).code == 200);
    }
    await_saved(&home, 3);
    await_saved(&strict_home, 1);
    let path = format!("/v1/acl/token/{}", deleted["AccessorID"].as_str().unwrap());
    server.call("DELETE", &path).header("X-Consul-Token", ROOT).status(200);
    assert_eq!(agent.get("/v1/kv/a").header("X-Consul-Token", deleted["SecretID"].as_str().unwrap()).send().code, 403);
    let file = home.data_dir().join("offline/answers");
    let _homes = kill(servers);
    assert_eq!([&given, &expiring, &deleted, &other].map(|token| ask(&agent, token).code), [200, 200, 500, 500]);
    assert_eq!(ask(&strict, &given).code, 403);
    assert_eq!(agent.end(Signal::SIGTERM), 0);
    assert!(!String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains(given["SecretID"].as_str().unwrap()));
    let agent = home.start_alone();
    assert_eq!([&given, &expiring, &deleted, &other].map(|token| ask(&agent, token).code), [200, 200, 500, 500]);
    clock.set_ahead(7200);
    assert_eq!([&given, &expiring].map(|token| ask(&agent, token).code), [200, 403]);
}

#[test]
fn what_a_server_has_taken_away_does_not_come_back_in_another_form() {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ agent = "{ROOT}" dns = "{ROOT}" initial_management = "{ROOT}" agent_recovery = "{RECOVERY}" }} }}"#
    );
    let servers = lone_server(&acl);
    let server = &servers[0].1;
    let put = |path: &str, body: Value| server.put_json(path, &body).header("X-Consul-Token", ROOT).status(200).json();
    for address in ["10.0.0.1", "10.0.0.2"] {
        let service = json!({"ID": address, "Service": "web", "Address": address, "Tags": ["a"]});
        put("/v1/catalog/register", json!({"Node": "x", "Address": "10.0.0.9", "Service": service}));
    }
    let token = put("/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": "app"}]}));
    let secret = token["SecretID"].as_str().unwrap();
    let ask = |agent: &Agent, token: &str, form: &str| {
        let answer = agent.get(format!("/v1/health/service/web?{form}")).header("X-Consul-Token", token).send();
        (answer.code == 200).then(|| of_rows(&answer.json()))
    };
    let (home, agent) = client("c1", &acl, &servers);
    let old_forms = ["stale", "cached", "stale&tag=a"];
    for (token, form) in [ROOT, secret].into_iter().flat_map(|token| old_forms.map(|form| (token, form))) {
        wait_until("both are found", || ask(&agent, token, form).as_deref() == Some("12"));
    }
    await_saved(&home, 4);
    put(&format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), json!({"ServiceIdentities": []}));
    assert_eq!(ask(&agent, secret, "stale&passing").as_deref(), Some(""));
    put("/v1/catalog/deregister", json!({"Node": "x", "ServiceID": "10.0.0.2"}));
    assert_eq!(by_dns(&agent, "web.service.consul"), "1");
    assert_eq!(agent.end(Signal::SIGTERM), 0);
    let _homes = kill(servers);
    let agent = home.start_alone();
    for form in old_forms.into_iter().chain(["stale&passing"]) {
        assert_eq!([ROOT, secret].map(|token| ask(&agent, token, form)), [Some("1".into()), None], "{form}");
    }
}

/// Also returns the ACL configuration. "web" runs on the nodes "x" and "y".
fn server_with_two_guarded_instances() -> (String, Vec<Node>) {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" token_ttl = "1s" tokens {{ agent = "{ROOT}" initial_management = "{ROOT}" agent_recovery = "{RECOVERY}" }} }}"#
    );
    let servers = lone_server(&acl);

    for (node, address) in [("x", "10.0.0.1"), ("y", "10.0.0.2")] {
        let service = json!({"Service": "web", "Address": address});
        let body = json!({"Node": node, "Address": address, "Service": service});
        servers[0].1.put_json("/v1/catalog/register", &body).header("X-Consul-Token", ROOT).status(200);
    }
    (acl, servers)
}

#[test]
fn saved_answers_follow_their_tokens_without_a_lookup() {
    let (acl, servers) = server_with_two_guarded_instances();
    let server = &servers[0].1;
    let put = |path: &str, body: Value| server.put_json(path, &body).header("X-Consul-Token", ROOT).status(200).json();

    let policy = |name: &str, nodes: &str| {
        let rules = format!(r#"service "web" {{ policy = "read" }} node_prefix "{nodes}" {{ policy = "read" }}"#);
        json!({"Name": name, "Rules": rules})
    };
    let [_, edited] = ["fixed", "edited"].map(|name| put("/v1/acl/policy", policy(name, "")));
    let linked = |name: &str| json!({"Policies": [{"Name": name}]});
    let tokens = ["fixed", "fixed", "fixed", "edited"].map(|name| put("/v1/acl/token", linked(name)));
    let anonymous = format!("/v1/acl/token/{}", state::acl::ANONYMOUS_ID);
    put(&anonymous, linked("fixed"));

    let [same, stripped, deleted, narrowed] = tokens.each_ref().map(|token| token["SecretID"].as_str().unwrap());
    let secrets = [same, stripped, deleted, narrowed, ""];
    let ask = |agent: &Agent, secret: &str| {
        let answer = agent.get("/v1/health/service/web?stale").header("X-Consul-Token", secret).send();
        if answer.code == 200 { of_rows(&answer.json()) } else { answer.code.to_string() }
    };
    let (home, agent) = client("c1", &acl, &servers);
    for secret in secrets {
        wait_until("both are found", || ask(&agent, secret) == "12");
    }
    await_saved(&home, secrets.len());

    let path = |token: &Value| format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap());
    put(&path(&tokens[1]), json!({"Policies": []}));
    server.call("DELETE", &path(&tokens[2])).header("X-Consul-Token", ROOT).status(200);
    put(&format!("/v1/acl/policy/{}", edited["ID"].as_str().unwrap()), policy("edited", "x"));
    put("/v1/acl/policy", policy("second", "y"));
    put(&anonymous, linked("second"));
    wait_until("four tokens have saved answers, each with another response", || {
        [&b"expires"[..], b"Nodes"].map(|text| count_saved(&home, text)) == [4, 4]
    });

    let _homes = kill(servers);
    let expected = ["12", "500", "500", "1", "2"];
    assert_eq!(secrets.map(|secret| ask(&agent, secret)), expected);
    agent.crash();
    let agent = home.start_alone();
    assert_eq!(secrets.map(|secret| ask(&agent, secret)), expected);
}

#[test]
fn a_restarted_agent_rereads_its_own_token_without_a_lookup() {
    let (acl, servers) = server_with_two_guarded_instances();
    let server = &servers[0].1;
    let put = |path: &str, body: Value| server.put_json(path, &body).header("X-Consul-Token", ROOT).status(200).json();

    let allow_nodes = |prefix: &str| {
        let rules = format!(r#"service "web" {{ policy = "read" }} node_prefix "{prefix}" {{ policy = "read" }}"#);
        let policy = put("/v1/acl/policy", json!({"Name": format!("nodes{prefix}"), "Rules": rules}));
        put(&format!("/v1/acl/token/{}", state::acl::ANONYMOUS_ID), json!({"Policies": [{"ID": policy["ID"]}]}));
    };
    allow_nodes("");
    let (home, agent) = client("c1", &acl, &servers);
    wait_until("it has joined", || agent.get("/v1/status/leader").send().code == 200);
    wait_until("both are found", || by_dns(&agent, "web.service.consul") == "12");
    await_saved(&home, 1);

    agent.crash();
    allow_nodes("x");
    let agent = home.start();
    wait_until("the saved answer is narrower", || count_saved(&home, b"10.0.0.2") == 0);

    let _homes = kill(servers);
    assert_eq!(by_dns(&agent, "web.service.consul"), "1");
}

#[test]
fn a_dead_node_and_an_old_port_stay_hidden_when_a_restarted_server_lists_them() {
    let servers = lone_server("");
    let ((_home, asker), [one, (_two_home, two), _three]) = asker_and_hosts(&servers);
    let homes = kill(servers);
    two.crash();
    let moved = json!({"Name": "web", "Address": "10.0.0.1", "Port": 81});
    one.1.put_json("/v1/agent/service/register", &moved).status(200);
    await_instances(&asker, "3");
    let server = homes[0].start();
    await_instances(&asker, "13");
    // The server does not know the member any more, and waits for it to join.
    wait_within(Duration::from_secs(100), "the server has removed the node", || {
        assert!(!by_dns(&asker, "web.service.consul").contains('2'));
        std::thread::sleep(Duration::from_millis(200));
        !of_rows(&server.get(WEB).json()).contains('2')
    });
}

#[test]
fn a_deployment_never_empties_a_service_and_default_reads_can_fall_back() {
    let servers = lone_server("");
    let hosts = [host(1, &servers)];
    let (home, asker) = client("asker", "offline_discovery { default_reads = true }", &servers);
    wait_until("the asker has joined", || asker.get(WEB).send().code == 200);
    await_instances(&asker, "1");
    await_saved(&home, 1);
    await_known_to(&hosts);
    let _homes = kill(servers);

    let deploy = |id: &str, port: u16| {
        let service = json!({"ID": id, "Name": "web", "Address": "10.0.0.1", "Port": port});
        hosts[0].1.put_json("/v1/agent/service/register", &service).status(200);
    };
    deploy("web", 81);
    wait_until("the asker cannot know", || asker.dig("web.service.consul", "A").ask().code == SERVFAIL);
    asker.get(WEB).status(500).contains("knows no current instance");

    deploy("new", 80);
    wait_until("the endpoint serves again", || asker.get(WEB).send().code == 200);
    let answer = asker.get("/v1/health/service/web?passing").status(200);
    assert_eq!((&*of_rows(&answer.json()), answer.header("X-Consul-Knownleader")), ("1", "false"));
    for strict in ["leader", "consistent"] {
        asker.get(format!("/v1/health/service/web?passing&{strict}")).status(500);
    }
}

#[test]
fn a_lookup_of_all_instances_lists_the_last_one_as_failing() {
    let servers = lone_server("");
    let ((home, asker), [one]) = asker_and_hosts(&servers);
    let all = "/v1/health/service/web?stale";
    asker.get(all).status(200);
    await_saved(&home, 1);

    let _homes = kill(servers);
    set_check(&one, "fail");
    wait_until("no instance passes", || asker.get(WEB).send().code == 500);
    asker.get(all).status(200).contains("_reported_by_agent");
}

#[test]
fn a_default_read_of_all_instances_keeps_the_last_one_with_a_warning() {
    let servers = lone_server("");
    let hosts = [host(1, &servers)];
    let (home, asker) = client("asker", "offline_discovery { default_reads = true }", &servers);
    let statuses = || {
        let rows = asker.get("/v1/health/service/web").status(200).json();
        let checks = rows[0]["Checks"].as_array().into_iter().flatten();
        Vec::from_iter(checks.filter_map(|check| check["Status"].as_str())).join(" ")
    };
    wait_until("the asker has joined", || asker.get(WEB).send().code == 200);
    wait_until("the instance passes", || statuses() == "passing passing");
    // The first answer may have been empty, and such a one is not saved.
    wait_until("it is found", || of_rows(&asker.get(WEB).status(200).json()) == "1");
    await_saved(&home, 2);
    await_known_to(&hosts);
    let _homes = kill(servers);

    set_check(&hosts[0], "fail");
    wait_until("it has a warning", || statuses() == "passing passing warning");
    asker.get("/v1/health/service/web?passing").status(500);

    // A blocking query outlasts the time without an instance.
    std::thread::scope(|scope| {
        let blocking = scope.spawn(|| asker.get(format!("{WEB}&index=1&wait=1m")).status(200));
        asker.get(format!("{WEB}&index=1&wait=500ms")).status(500);
        set_check(&hosts[0], "pass");
        assert_eq!(of_rows(&blocking.join().unwrap().json()), "1");
    });
    wait_until("it has recovered", || statuses() == "passing passing");

    hosts[0].1.put("/v1/agent/service/deregister/web", "").status(200);
    wait_until("it has a warning again", || statuses() == "passing passing warning");
    asker.get("/v1/health/service/web?stale").status(500);
}

#[test]
fn a_default_read_stays_corrected_while_a_restarted_server_lists_a_dead_node() {
    let servers = lone_server("");
    let [_one, (_two_home, two)] = [host(1, &servers), host(2, &servers)];
    let config = format!("{FAST} offline_discovery {{ default_reads = true }}");
    let (home, asker) = client("asker", &config, &servers);
    let read = || asker.get("/v1/health/service/web?passing").send();
    wait_until("both are found", || Some(read()).is_some_and(|it| it.code == 200 && of_rows(&it.json()) == "12"));
    await_saved(&home, 1);

    let homes = kill(servers);
    two.crash();
    wait_until("the dead node is hidden", || of_rows(&read().status(200).json()) == "1");
    let _server = homes[0].start();
    home.logged("a leader can be reached again");

    let answer = read().status(200);
    assert_eq!((&*of_rows(&answer.json()), answer.header("X-Consul-Knownleader")), ("1", "false"));
}

#[test]
fn only_a_query_for_passing_instances_loses_one_with_a_warning() {
    let servers = lone_server("");
    let ((home, asker), [one, _two]) = asker_and_hosts(&servers);
    for (name, only_passing) in [("strict", true), ("lenient", false)] {
        let query = json!({"Name": name, "Service": {"Service": "web", "OnlyPassing": only_passing}});
        asker.call("POST", "/v1/query").body(query.to_string()).status(200);
        assert_eq!(by_dns(&asker, &format!("{name}.query.consul")), "12");
    }
    await_saved(&home, 1);
    let _homes = kill(servers);

    set_check(&one, "warn");
    wait_until("the strict query has lost it", || by_dns(&asker, "strict.query.consul") == "2");
    assert_eq!(by_dns(&asker, "lenient.query.consul"), "12");
}

#[test]
fn heartbeats_go_on_beside_a_frozen_server_and_after_a_restart() {
    for policy in ["extend-cache", "async-cache"] {
        let servers = lone_server(ACL);
        let config = format!(
            r#"{SLOW_TO_JUDGE} acl {{ token_ttl = "1ms" down_policy = "{policy}" }} limits {{ rpc_client_timeout = "1h" }}"#
        );
        let home = client_home("c1", ACL, &servers).config(&config);
        let agent = home.start();
        let secret = token(&servers[0].1, "web", r#"service "web" { policy = "write" }"#);
        let service = json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}});
        agent.put_json("/v1/agent/service/register", &service).header("X-Consul-Token", &secret).status(200);

        let order = |agent: &Agent, verb: &str, secret: &str| {
            agent.put(format!("/v1/agent/check/{verb}/service:web"), "").header("X-Consul-Token", secret).send().code
        };
        servers[0].1.signal(Signal::SIGSTOP);
        assert_eq!([(); 20].map(|()| order(&agent, "pass", &secret)), [200; 20]);

        let _homes = kill(servers);
        agent.crash();
        let agent = home.start_alone();
        let orders = [("pass", &*secret), ("pass", "other"), ("deregister", &secret)];
        assert_eq!(orders.map(|(verb, secret)| order(&agent, verb, secret)), [200, 403, 403]);
    }
}
