//! The cluster runs the checks of services without an agent.

use std::time::Duration;

use conformance::{Agent, Value, json};
use state::Level;

use crate::clusters::cluster_acl::{ACL, token};
use crate::clusters::streams::Stream;
use crate::fixture::{Fixture, client, leading, server};
use crate::harness::{Home, Process, wait_until, wait_within};
use crate::netns::{self, in_own_network};
use crate::single::commands::run;
use crate::target::{OK, Target};

const CHECKER: &str = r#"external_checks { enabled = true allowed_cidrs = ["127.0.0.1/32"] }"#;
const ROOT: &str = "11111111-2222-3333-4444-555555555555";
const PATIENCE: Duration = Duration::from_secs(90);

fn register(agent: &Agent, id: &str, status: &str, definition: &Value) {
    let request = json!({
        "Node": "far", "Address": "127.0.0.1", "NodeMeta": {"external-node": "true"},
        "Service": {"ID": id, "Service": id},
        "Check": {"CheckID": id, "Name": id, "ServiceID": id, "Status": status, "Definition": definition},
    });
    wait_until("it is registered", || {
        agent.put_json("/v1/catalog/register", &request).header("X-Consul-Token", ROOT).send().code == 200
    });
}

/// Empty while there is no leader.
fn checks(agent: &Agent, node: &str) -> Vec<Value> {
    let answer = agent.get(format!("/v1/health/node/{node}")).header("X-Consul-Token", ROOT).send();
    if answer.code == 200 { answer.json().as_array().expect("a list").clone() } else { Vec::new() }
}

fn says(check: &Value, status: &str, text: &str) -> bool {
    check["Status"] == status && check["Output"].as_str().is_some_and(|output| output.contains(text))
}

#[track_caller]
fn await_check(agent: &Agent, id: &str, status: &str, text: &str) {
    wait_within(PATIENCE, &format!("{id} is {status} with {text:?}"), || {
        checks(agent, "far").iter().any(|check| check["CheckID"] == id && says(check, status, text))
    });
}

#[test]
fn checks_move_when_the_leader_dies_and_a_failure_is_confirmed() {
    let (mut servers, target) =
        (Fixture::servers(3).config(CHECKER).start_for_faults(), Target::start("127.0.0.1", OK));
    let (_home, asker) = client("c1", "", &servers);
    (0..30).for_each(|number| register(&asker, &format!("web{number}"), "", &target.check()));
    let count = |status, text: &str| checks(&asker, "far").iter().filter(|check| says(check, status, text)).count();
    wait_within(PATIENCE, "each server has some checks", || {
        count("passing", "") == 30 && (1..=3).all(|number| count("passing", &format!("Checked by s{number}")) > 0)
    });
    wait_within(PATIENCE, "two rounds write nothing, although the output changes", || {
        let (before, calls) = (checks(&asker, "far"), target.calls());
        wait_until("the checks run", || target.calls() > calls + 60);
        checks(&asker, "far") == before
    });

    let leader = leading(&servers);
    let (_dead_home, dead) = servers.remove(leader);
    dead.crash();
    wait_within(PATIENCE, "its checks have moved", || {
        assert_eq!(count("critical", ""), 0);
        count("passing", "") == 30 && count("passing", &format!("by s{}", leader + 1)) == 0
    });
    "503 Down".clone_into(&mut target.head.lock().unwrap());
    wait_within(PATIENCE, "all have failed", || count("critical", ", confirmed by s") == 30);
}

#[test]
fn only_the_allowed_networks_are_reached() {
    let home = Home::dev().config(CHECKER);
    let (agent, outside) = (home.start(), Target::start("127.0.0.2", OK));
    let redirecting = Target::start("127.0.0.1", &format!("302 Found\r\nLocation: http://{}/", outside.address));
    let (socket, port) = (home.path().join("socket"), outside.address.port());
    let unix = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let refusal = "No agent may run this check";
    let cases = [
        ("http", outside.check(), refusal),
        ("tcp", json!({"TCP": format!("[::ffff:127.0.0.2]:{port}")}), refusal),
        ("grpc", json!({"GRPC": format!("{}/web", outside.address)}), refusal),
        ("udp", json!({"UDP": outside.address}), refusal),
        ("h2ping", json!({"H2PING": outside.address}), refusal),
        ("redirect", redirecting.check(), "outside the allowed networks"),
        ("unix", json!({"HTTP": format!("unix://{}", socket.display())}), ""),
    ];
    let marker = home.path().join("ran");
    register(&agent, "script", "", &json!({"ScriptArgs": ["touch", marker], "Interval": "1s"}));
    for (id, definition, _) in &cases {
        register(&agent, id, "passing", definition);
    }
    for (id, _, text) in &cases {
        await_check(&agent, id, "critical", text);
    }
    wait_until("doctor names the refused checks and the script", || {
        run(&agent, "", &["doctor"]).1.contains("no agent runs: 7")
    });
    unix.set_nonblocking(true).unwrap();
    assert_eq!((outside.calls(), unix.accept().is_ok(), marker.exists()), (0, false, false));
}

#[test]
fn a_ttl_is_renewed_through_any_agent_without_a_write() {
    let servers = [server("s1", CHECKER, &["-bootstrap-expect=1"], &[])];
    let (_home, agent) = client("c1", "", &servers);
    register(&agent, "job", "", &json!({"TTL": "1h"}));
    let beat = |query: &str| agent.put(format!("/v1/catalog/heartbeat/{query}"), "");
    wait_until("the server is in the catalog", || !checks(&agent, "s1").is_empty());
    beat("JOB?node=Far&note=done").status(200);
    let before = checks(&agent, "far");
    assert!(says(&before[0], "passing", "done"));
    beat("job?node=far&note=done").status(200);
    for (query, status) in
        [("job", 400), ("job?node=far&status=up", 400), ("job?node=far&dry-run", 400), ("other?node=far", 404)]
    {
        beat(query).status(status);
    }
    beat("serfHealth?node=s1").status(400);
    assert_eq!(checks(&agent, "far"), before);

    register(&agent, "job", "passing", &json!({"TTL": "1s"}));
    await_check(&agent, "job", "critical", "TTL expired");
    register(&agent, "job", "passing", &json!({"TTL": "1s", "DeregisterCriticalServiceAfter": "1s"}));
    wait_until("the service is gone", || agent.get("/v1/catalog/service/job").json() == json!([]));
}

#[test]
fn an_agent_runs_only_what_its_token_may_write() {
    let acl = format!(r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" }} }}"#);
    let home = Home::dev().config(CHECKER).config(&acl).flag("-node=own");
    let (agent, allowed, denied) = (home.start(), Target::start("127.0.0.1", OK), Target::start("127.0.0.1", OK));
    register(&agent, "web", "", &allowed.check());
    register(&agent, "db", "", &denied.check());
    register(&agent, "job", "", &json!({"TTL": "1h"}));
    agent.put("/v1/catalog/heartbeat/job?node=far", "").status(403);
    home.logged("the leader gives this agent no external checks");
    let token = json!({"NodeIdentities": [{"NodeName": "own", "Datacenter": "dc1"}], "ServiceIdentities": [{"ServiceName": "web"}]});
    let token = agent.put_json("/v1/acl/token", &token).header("X-Consul-Token", ROOT).json();
    assert_eq!(run(&agent, ROOT, &["acl", "set-agent-token", "agent", token["SecretID"].as_str().unwrap()]).0, 0);
    await_check(&agent, "web", "passing", "Checked by own");
    wait_until("doctor names the others", || run(&agent, ROOT, &["doctor"]).1.contains("no agent runs: 2, such as"));
    assert_eq!(denied.calls(), 0);
}

fn services(agent: &Process, words: &[&str]) -> (i32, String) {
    run(agent, "", &[&["services"], words].concat())
}

#[test]
fn a_definition_file_is_registered_without_an_agent() {
    let home = Home::dev().config(CHECKER).flag("-node=own");
    let (agent, target) = (home.start(), Target::start("127.0.0.1", OK));
    let file = |checks: &str| {
        let text =
            format!(r#"service {{ name = "db" address = "127.0.0.1" port = 5432 tags = ["a"] checks = [{checks}] }}"#);
        home.write("db.hcl", &text).display().to_string()
    };
    let tcp = format!(r#"{{ id = "tcp" tcp = "{}" interval = "1s" }}"#, target.address);
    let both = file(&format!(r#"{tcp}, {{ ttl = "1h" status = "passing" }}"#));
    assert_eq!(services(&agent, &["register", "-external", &both]).0, 0);
    wait_until("it is found", || !agent.dig("a.db.service.consul", "A").ask().answer.is_empty());

    let before = checks(&agent, "external-db").pop().unwrap();
    assert_eq!(services(&agent, &["register", "-external", &file(&tcp)]).0, 0);
    assert_eq!(checks(&agent, "external-db"), [before], "the status stays, and the other check is gone");

    wait_until("the agent is in the catalog", || !checks(&agent, "own").is_empty());
    for (flag, check, cause) in [
        ("-node=OWN", &*tcp, "has an agent"),
        ("-node=far", r#"{ tcp = "127.0.0.1" interval = "1s" }"#, "missing port"),
        ("-node=far", r#"{ id = "x" ttl = "1s" }, { id = "X" ttl = "1s" }"#, "two checks"),
        ("-node=far", r#"{ args = ["true"] interval = "1s" }"#, "no scripts"),
        ("-node=far", r#"{ alias_service = "web" }"#, "not supported yet"),
    ] {
        let (code, text) = services(&agent, &["register", "-external", flag, &file(check)]);
        assert!(code == 1 && text.contains(cause), "{text}");
    }
    assert_eq!(services(&agent, &["deregister", "-external", "-id=db"]).0, 0);
    assert_eq!(agent.get("/v1/catalog/nodes").json().as_array().unwrap().len(), 1);
}

#[test]
fn a_node_is_pinged_if_it_asks_for_that() {
    let home = Home::dev().config(CHECKER);
    let agent = home.start();
    let node =
        json!({"Node": "far", "Address": "127.0.0.1", "NodeMeta": {"external-node": "true", "external-probe": "true"}});
    agent.put_json("/v1/catalog/register", &node).status(200);
    wait_within(PATIENCE, "it has a result", || !checks(&agent, "far").is_empty());
    let check = &checks(&agent, "far")[0];
    if says(check, "critical", "ping_group_range") {
        return conformance::skipped(conformance::Missing::Other(
            "this user may not ping; run `sudo sysctl net.ipv4.ping_group_range='0 2147483647'`",
        ));
    }
    assert!(check["CheckID"] == "externalNodeHealth" && says(check, "passing", "the node answers"), "{check}");
}

#[test]
fn thresholds_apply_to_each_kind_once_all_servers_know_them() {
    let options = r#"interval = "1s" status = "passing" failures_before_warning = 1 failures_before_critical = 9999"#;
    let checks =
        ["tcp", "udp", "h2ping"].map(|kind| format!(r#"{{ id = "{kind}" {kind} = "127.0.0.1:1" {options} }}"#));
    let service = format!(r#"service {{ name = "db" address = "127.0.0.1" checks = [{}] }}"#, checks.join(","));
    let register = |(home, agent): &(Home, Process)| {
        services(agent, &["register", "-external", "-node=far", home.write("db.hcl", &service).to_str().unwrap()])
    };

    let held_back = Fixture::servers(1).clients(1).level(Level::REPAIR).start();
    let (code, text) = register(&held_back.clients[0]);
    assert!(code == 1 && text.contains("feature level 10"), "{text}");

    let cluster = Fixture::servers(1).clients(1).config(CHECKER).start();
    assert_eq!(register(&cluster.clients[0]).0, 0);
    for kind in ["tcp", "udp", "h2ping"] {
        await_check(&cluster.clients[0].1, kind, "warning", "connection refused");
    }
}

#[test]
fn only_a_token_that_may_write_a_check_sees_its_headers() {
    let cluster = Fixture::servers(1).clients(1).config(ACL).start();
    let server = &cluster.servers[0].1;
    let definition = json!({"HTTP": "http://127.0.0.1:1/", "Header": {"Authorization": ["hunter2"]}});
    let [writer, reader] = ["write", "read"].map(|access| {
        token(server, access, &format!(r#"service "db" {{ policy = "{access}" }} node "far" {{ policy = "read" }}"#))
    });
    let query = json!({"Name": "db", "Service": {"Service": "db"}});
    server.post("/v1/query", query.to_string()).header("X-Consul-Token", ROOT).status(200);

    for (_, agent) in cluster.servers.iter().chain(&cluster.clients) {
        for (secret, expected) in [(&writer, "hunter2"), (&reader, "hidden")] {
            let check = |place: &str, body: Value| assert!(body.to_string().contains(expected), "{place}: {body}");
            register(server, "db", "passing", &definition);

            for route in [
                "health/node/far",
                "health/checks/db",
                "health/state/any",
                "health/service/db",
                "health/service/db?cached",
                "query/db/execute",
                "internal/ui/node/far",
                "internal/ui/nodes",
            ] {
                check(route, agent.get(format!("/v1/{route}")).header("X-Consul-Token", secret).json());
            }
            let get = json!([{"Check": {"Verb": "get", "Check": {"Node": "far", "CheckID": "db"}}}]);
            check("txn", agent.put_json("/v1/txn", &get).header("X-Consul-Token", secret).json());

            let mut stream = Stream::request(agent, &format!("service=db&token={secret}"), "", "");
            let first: Value = (0..9).map(|_| stream.event()).take_while(|event| event["Event"] != "synced").collect();
            check("a stream's start", first);
            register(server, "db", "warning", &definition);
            check("a stream's change", stream.event());
        }
    }
}

#[test]
fn an_agent_without_a_route_is_no_witness() {
    in_own_network(|_| {
        let home = Home::dev().config(r#"external_checks { enabled = true allowed_cidrs = ["10.9.0.0/24"] }"#);
        let agent = home.start();
        for (number, route) in (1..).zip(["unreachable", "blackhole", "prohibit"]) {
            netns::run(&format!("ip route add {route} 10.9.0.{number}"));
            for (kind, scheme) in [("HTTP", "http://"), ("TCP", ""), ("UDP", "")] {
                register(&agent, &format!("{route}-{kind}"), "", &json!({kind: format!("{scheme}10.9.0.{number}:80")}));
            }
        }

        wait_within(PATIENCE, "each check says so", || {
            checks(&agent, "far").iter().filter(|check| says(check, "critical", "No agent could find out")).count() == 9
        });
    });
}
