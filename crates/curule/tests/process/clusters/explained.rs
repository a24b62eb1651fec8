//! The health summary and explain routes agree with health queries.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use conformance::{Value, json};
use nix::sys::signal::Signal;
use wire::time::GoTime;

use crate::clusters::cluster_acl::ROOT;
use crate::faults::servers_away::freeze;
use crate::fixture::Fixture;
use crate::harness::{Home, Process, wait_until};

const QUERIES: [&str; 6] =
    ["", "?passing", "?tag=v2", "?tag=v1&tag=v2", "?passing&node-meta=rack:1", "?filter=Service.Port==81"];

fn fill(agent: &Process) {
    for (number, status, tags, rack) in [
        (0, "passing", json!(["v1"]), "1"),
        (1, "warning", json!(["v2"]), "1"),
        (2, "critical", json!(["v1", "v2"]), "2"),
        (3, "passing", json!([]), "2"),
    ] {
        let body = json!({
            "Node": format!("n{number}"), "Address": "10.0.0.1", "NodeMeta": {"rack": rack},
            "Service": {"ID": format!("web-{number}"), "Service": "web", "Port": 80 + number, "Tags": tags},
            "Check": {"CheckID": format!("c{number}"), "Name": "http", "Status": status, "ServiceID": format!("web-{number}")},
        });
        agent.put("/v1/catalog/register", body.to_string()).expect(200, "true");
    }
    let maintenance = json!({"Node": "n3", "Address": "10.0.0.1", "NodeMeta": {"rack": "2"},
        "Check": {"CheckID": "_node_maintenance", "Name": "x", "Notes": "new disk", "Status": "critical"}});
    agent.put("/v1/catalog/register", maintenance.to_string()).expect(200, "true");
}

fn ids(rows: &Value, keep: impl Fn(&Value) -> bool) -> Vec<String> {
    let rows = rows.as_array().expect("a list").iter().filter(|row| keep(row));
    let mut ids: Vec<String> = rows.map(|row| row["Service"]["ID"].to_string()).collect();
    ids.sort();
    ids
}

#[test]
fn explanations_match_query_results() {
    let agent = Home::dev().start();
    fill(&agent);
    for query in QUERIES {
        let explained = agent.get(format!("/v1/health/explain/web{query}")).status(200).json();
        let returned = agent.get(format!("/v1/health/service/web{query}")).status(200).json();
        assert_eq!(ids(&explained, |_| true).len(), 4, "{query}");
        assert_eq!(ids(&explained, |row| row["Returned"] == true), ids(&returned, |_| true), "{query}");
        for row in explained.as_array().into_iter().flatten() {
            assert!(row["Reasons"].as_array().is_some_and(|reasons| !reasons.is_empty()), "{query}: {row}");
        }
    }
    let reasons = agent.get("/v1/health/explain/web?passing").json();
    let of = |id: &str| reasons.as_array().into_iter().flatten().find(|row| row["Service"]["ID"] == id).cloned();
    assert_eq!(of("web-2").map(|row| row["Reasons"].clone()), Some(json!(["check \"http\" is critical"])));
    assert_eq!(
        of("web-3").map(|row| row["Reasons"].clone()),
        Some(json!(["its node is in maintenance mode: new disk"]))
    );
}

#[test]
fn summaries_count_every_instance_once() {
    let agent = Home::dev().start();
    fill(&agent);
    let answer = agent.get("/v1/health/summary/services").status(200);
    let web = answer.json().as_array().and_then(|rows| rows.iter().find(|row| row["Name"] == "web").cloned());
    let expect = json!({"Name": "web", "Kind": "", "Tags": ["v1", "v2"], "Meta": {}, "Instances": 4, "Passing": 1,
        "Warning": 1, "Critical": 1, "Maintenance": 1});
    assert_eq!(web, Some(expect));
    let nodes = agent.get("/v1/health/summary/nodes").status(200).json();
    let third =
        nodes.as_array().and_then(|rows| rows.iter().find(|row| row["Node"] == "n3").cloned()).unwrap_or_default();
    assert_eq!(
        (&third["Maintenance"], &third["Services"], &third["Meta"]),
        (&json!(true), &json!(1), &json!({"rack": "2"}))
    );

    // It supports blocking queries like other reads.
    let index = answer.index();
    let waiting = std::thread::scope(|scope| {
        let path = format!("/v1/health/summary/services?index={index}&wait=60s");
        let waiting = scope.spawn(|| agent.get(path).send());
        agent.put("/v1/catalog/deregister", r#"{"Node": "n2"}"#).expect(200, "true");
        waiting.join().expect("it was answered")
    });
    assert!(waiting.index() > index);
    assert!(waiting.text().contains("\"Critical\": 0"), "{}", waiting.text());
}

#[test]
fn changes_have_times() {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_secs();
    let before = now();
    let agent = Home::dev().start();
    agent.put("/v1/kv/a", "1").expect(200, "true");
    let index = agent.get("/v1/kv/a").json()[0]["ModifyIndex"].as_u64().expect("an index");
    let times = agent.get(format!("/v1/status/changes?of={index}&of=99999999")).status(200).json();
    assert_eq!(times.as_object().map(|times| times.len()), Some(1), "{times}");
    let time = times[index.to_string()].as_str().expect("it is known");
    let time = GoTime::parse(time).expect("it is a time").unix_nanos() / 1_000_000_000;
    assert!((before..=now()).contains(&time.unsigned_abs()), "{time}");
    agent.get("/v1/status/changes?of=x").status(400);
}

#[test]
fn the_command_shows_the_current_outputs_of_all_hosts() {
    let cluster = Fixture::servers(1).clients(2).acls().start();
    let hosts = [&cluster.servers[0].1, &cluster.clients[0].1, &cluster.clients[1].1];
    let report = |note: &str| {
        for host in hosts {
            host.put(format!("/v1/agent/check/warn/service:web?note={note}"), "")
                .header("X-Consul-Token", ROOT)
                .status(200);
        }
    };
    for host in hosts {
        let service = json!({"Name": "web", "Check": {"TTL": "1h"}});
        host.put_json("/v1/agent/service/register", &service).header("X-Consul-Token", ROOT).status(200);
    }
    report("former");
    report("latest");
    hosts[1].get("/v1/health/explain/web").header("X-Consul-Token", ROOT).status(200).contains("former");

    let explain = || {
        let address = format!("-http-addr={}", hosts[1].http);
        let words = ["catalog", "explain", &address, "-token", ROOT, "web"];
        let output = Command::new(env!("CARGO_BIN_EXE_curule")).args(words).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        said.split("\nLast changes").next().unwrap().to_owned()
    };
    let line = "web: \"Service 'web' check\" says \"latest\"\n";
    let dns = "DNS also returns instances with a warning, unless dns_config.only_passing is set.\n";
    wait_until("all hosts answer within a second", || explain() == line.repeat(3) + dns);

    hosts[2].signal(Signal::SIGSTOP);
    assert!(explain().ends_with(&format!("these can be minutes old.\nAt this agent, web is registered.\n{line}")));
}

#[test]
fn the_command_says_what_is_known_without_a_leader() {
    let mut members =
        Fixture::servers(3).clients(1).config(r#"performance { rpc_hold_timeout = "1s" }"#).start_for_faults();
    let (_home, client) = members.remove(3);
    client
        .put_json("/v1/agent/service/register", &json!({"Name": "web", "Check": {"Name": "db", "TTL": "1h"}}))
        .status(200);
    let explain = |agent: &Process, flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
        command.args(["catalog", "explain", &format!("-http-addr={}", agent.http)]).args(flags).arg("web");
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };

    let (_home, survivor) = members.remove(0);
    wait_until("the survivor has the instance", || explain(&survivor, &["-stale"]).0 == Some(2));
    let _homes: Vec<_> = members.into_iter().map(|(home, server)| (home, server.crash())).collect();
    wait_until("there is no leader", || survivor.get("/v1/status/leader").json() == "");
    client.put("/v1/agent/check/fail/service:web?note=down", "").status(200);

    let no_leader = "No leader can be reached. This answer may be old, and lacks instances that are new.\n";
    assert_eq!(explain(&survivor, &[]), (Some(2), no_leader.to_owned()));
    assert_eq!(explain(&survivor, &["-stale", "-format=json"]), (Some(2), no_leader.to_owned()));

    let own = "At this agent, web is registered.\nweb: \"db\" says \"down\"\n";
    assert!(explain(&client, &[]).1.starts_with(&format!("{own}{no_leader}")));
}

#[test]
fn an_explanation_does_not_wait_for_silent_servers() {
    let cluster = Fixture::servers(1).clients(1).config("gossip_lan { suspicion_mult = 5000 }").start();
    let server = &cluster.servers[0].1;

    freeze(server);
    cluster.clients[0].1.get("/v1/health/explain/web?refresh").status(500).contains("no server answers this agent");
    server.signal(Signal::SIGCONT);
}

#[test]
fn a_mistake_at_a_client_agent_is_in_its_log_and_is_explained_at_another_agent() {
    let members = Fixture::servers(1).clients(1).start_all();
    let [(_, server), (home, client)] = &members[..] else { panic!("there are two agents") };
    let check = json!({"HTTP": format!("http://localhost:{}/", conformance::free_port()), "Interval": "1h"});
    let body = json!({"Name": "web", "Address": "192.0.2.7", "Checks": [check, {"TTL": 30}]});
    client.put_json("/v1/agent/service/register", &body).status(200);

    let explain = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
        let output = command.args(["catalog", "explain", &format!("-http-addr={}", server.http), "web"]).output();
        String::from_utf8(output.unwrap().stderr).unwrap()
    };
    for warning in ["\"service:web:1\" asks localhost", "\"service:web:2\" is 30ns"] {
        wait_until(warning, || explain().contains(warning) && home.log().contains(warning));
    }
}
