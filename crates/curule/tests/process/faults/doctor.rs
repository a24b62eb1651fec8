//! `doctor` is silent on healthy clusters and names each fault. `/v1/status/ready` follows the same faults.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use conformance::{Agent, Value, free_port, json};
use nix::sys::signal::Signal;

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters;
use crate::clusters::tls::{Authority, STRICT};
use crate::faults::peering;
use crate::fixture::{FAST, Fixture, RECOVERY, client, client_home, leading};
use crate::harness::{Home, Process, wait_until};
use crate::netns::in_own_network;
use crate::single::commands::run;
use crate::wrong_clock::WrongClock;

const TOKEN: &str = "X-Consul-Token";
const KEEPS_DEAD_SERVERS: &str = "autopilot { cleanup_dead_servers = false }";
const TELEMETRY: &str = r#"telemetry { prometheus_retention_time = "5m" disable_hostname = true }"#;

/// Waits until the findings are exactly these, each written as `code` or `code@node`. Returns the report.
#[track_caller]
pub(crate) fn await_findings(agent: &Agent, expected: &[&str]) -> Value {
    await_report(agent, "/v1/operator/doctor", ROOT, expected)
}

#[track_caller]
fn await_report(agent: &Agent, path: &str, token: &str, expected: &[&str]) -> Value {
    let (began, expected) = (std::time::Instant::now(), BTreeSet::from_iter(expected.iter().map(|it| it.to_string())));
    loop {
        let answer = agent.get(path).header(TOKEN, token).send();
        let report = if answer.code == 200 { answer.json() } else { Value::Null };
        let short =
            |it: &Value| format!("{}@{}", text(&it["Code"]), text(&it["Node"])).trim_end_matches('@').to_owned();
        if report["Findings"].as_array().is_some_and(|all| all.iter().map(short).collect::<BTreeSet<_>>() == expected) {
            return report;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "expected {expected:?}, but got {}", answer.text());
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[track_caller]
fn await_silence(agent: &Agent) {
    wait_until("everything is checked", || await_findings(agent, &[])["Status"] == "ok");
}

fn text(value: &Value) -> &str {
    value.as_str().expect("it is text")
}

fn name(agent: &Agent) -> String {
    text(&agent.get("/v1/agent/self").header(TOKEN, RECOVERY).json()["Config"]["NodeName"]).to_owned()
}

#[track_caller]
fn await_readiness(agent: &Agent, query: &str, code: u16) {
    wait_until("the readiness has changed", || agent.get(format!("/v1/status/ready{query}")).send().code == code);
}

fn has_metric(agent: &Agent, line: &str) -> bool {
    agent.get("/v1/agent/metrics?format=prometheus").header(TOKEN, ROOT).send().text().contains(line)
}

#[test]
fn every_trouble_is_a_finding_and_every_finding_is_in_the_manual() {
    for kind in server::TroubleKind::ALL {
        assert!(doctor::kinds::find(text(&json!(kind))).is_some(), "{kind:?} needs a row in doctor/src/kinds.rs");
    }
    let read = |page: &str| fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page)).unwrap();
    for kind in doctor::kinds::ALL {
        assert!(read("docs/operate/doctor.md").contains(&format!("`{}`", kind.code)), "{} is missing", kind.code);
        let (page, anchor) = kind.manual.split_once('#').unwrap();
        let as_anchor = |heading: &str| heading.to_lowercase().replace([',', '?'], "").replace(' ', "-");
        let has_heading =
            read(page).lines().filter_map(|line| line.split_once("# ")).any(|it| as_anchor(it.1) == anchor);
        assert!(has_heading, "{} does not exist", kind.manual);
    }
}

#[test]
fn a_dev_agent_is_healthy_and_errors_have_their_own_exit_code() {
    let home = Home::dev();
    let agent = home.start();
    await_silence(&agent);
    assert_eq!(run(&agent, "", &["doctor"]), (0, "OK: no findings in dc1\n".to_owned()));
    let (code, said) = run(&agent, "", &["doctor", "-format=json"]);
    let expected =
        json!({"Status": "ok", "Datacenter": "dc1", "Node": "n1", "Findings": [], "Unchecked": [], "Backups": []});
    assert_eq!((code, serde_json::from_str::<Value>(&said).unwrap()), (0, expected));
    for wrong in ["-format=xml", "-typo", "extra", "-datacenter=other"] {
        assert_eq!(run(&agent, "", &["doctor", wrong]).0, 3, "{wrong}");
    }
    agent.get("/v1/status/ready").expect(200, "ready\n");
    agent.get("/v1/status/ready?dc=other").status(400);
}

#[test]
fn a_secure_cluster_is_silent_until_its_servers_fail() {
    let authority = Authority::new();
    let mut servers = Fixture::servers(3).acls().tls(&authority).config(KEEPS_DEAD_SERVERS).start_for_faults();
    let (_home, client) = client("c1", &format!("{ACL}\n{}", authority.config("client", STRICT)), &servers);
    for agent in servers.iter().map(|(_, server)| server).chain([&client]) {
        await_silence(agent);
        await_readiness(agent, "", 200);
    }

    let leader = &servers[leading(&servers)].1;
    let (operator, other) = (token(leader, "o", r#"operator = "read""#), token(leader, "k", r#"keyring = "read""#));
    wait_until("operator:read is enough", || run(&client, &operator, &["doctor"]).0 == 0);
    for refused in ["", "unknown", &other] {
        client.get("/v1/operator/doctor").header(TOKEN, refused).status(403);
        leader.get("/v1/operator/doctor").header(TOKEN, refused).status(403);
    }
    let (code, said) = run(&client, RECOVERY, &["doctor"]);
    assert!(code == 3 && said.contains("s1: disk, certificates and tokens: the token lacks operator:read"), "{said}");

    let paused = name(leader);
    leader.signal(Signal::SIGSTOP);
    await_findings(&client, &[&format!("server_down@{paused}")]);
    leader.signal(Signal::SIGCONT);
    await_silence(&client);

    let down = [1, 2].map(|at| format!("server_down@{}", name(&servers[at].1)));
    servers.pop();
    await_findings(&client, &[&down[1]]);
    let (code, said) = run(&client, ROOT, &["doctor"]);
    assert!(
        code == 1 && said.contains("[warning] s3: A server is down") && said.contains("Remedy: Start it"),
        "{said}"
    );

    servers.pop();
    for agent in [&servers[0].1, &client] {
        await_findings(agent, &["quorum_lost", &down[0], &down[1]]);
        assert_eq!(run(agent, ROOT, &["doctor"]).0, 2);
        await_readiness(agent, "", 503);
        await_readiness(agent, "?stale", 200);
    }
    servers[0].0.logged("Too few servers answer to elect a leader");

    servers.pop();
    await_report(&client, "/v1/operator/doctor", RECOVERY, &["no_servers", "server_down@s1", &down[0], &down[1]]);
    await_readiness(&client, "?stale", 503);
}

#[test]
fn a_server_that_was_removed_is_still_named() {
    let mut servers = Fixture::servers(3).config(KEEPS_DEAD_SERVERS).start_for_faults();
    await_silence(&servers[0].1);
    servers.pop();
    await_findings(&servers[0].1, &["server_down@s3"]);
    servers[0].1.put("/v1/agent/force-leave/s3", "").status(200);
    let report = await_findings(&servers[0].1, &["too_few_servers"]);
    assert!(text(&report["Findings"][0]["Cause"]).ends_with("s3"), "{report}");
}

#[test]
fn closed_ports_are_named() {
    in_own_network(|net| {
        let nodes = [1, 2].map(|number| net.node(number));
        let home = nodes[0].houses(Home::durable().config(FAST).flag("-node=s"));
        let servers = [{
            let server = home.start();
            (home, server)
        }];
        let home = nodes[1].houses(client_home("c", FAST, &servers));
        let client = home.start_alone();
        await_silence(&client);

        nodes[0].run("ip rule add ipproto tcp sport 8300 blackhole");
        let report = await_findings(&client, &["no_servers", "server_unreachable@s"]);
        assert!(text(&report["Findings"][1]["Cause"]).contains(":8300"), "{report}");
        nodes[0].run("ip rule del ipproto tcp sport 8300 blackhole");
        await_silence(&client);

        nodes.iter().for_each(|node| drop(node.run("ip rule add dport 8301 blackhole")));
        await_findings(&client, &["gossip_blocked@s"]);
        await_findings(&servers[0].1, &["clients_failed"]);
    });
}

#[test]
fn a_wrong_clock_is_named_by_every_agent() {
    let (mut servers, clock) = (Fixture::servers(3).config(TELEMETRY).start_for_faults(), WrongClock::new());
    let home = clock.rules(client_home("s4", "", &servers).flag("-server"));
    let fourth = home.start_alone();
    servers.push((home, fourth));
    let home = clock.rules(client_home("c1", "", &servers));
    let client = home.start_alone();
    await_silence(&client);
    clock.set_ahead(-20);
    await_findings(&client, &["clock_skew@s4", "clock_skew@c1"]);
    wait_until("there is a gauge", || has_metric(&servers[0].1, r#"curule_doctor_findings{code="clock_skew"} 1"#));
    servers[0].0.logged("its clock is 20s behind");
    clock.set_ahead(0);
    wait_until("the gauge falls", || has_metric(&servers[0].1, r#"curule_doctor_findings{code="clock_skew"} 0"#));
}

#[test]
fn the_bad_token_of_a_client_agent_is_seen_from_the_servers() {
    let home = Home::durable().config(ACL);
    let server = home.start_alone();
    await_silence(&server);
    let (weak, operator) = (token(&server, "k", r#"keyring = "read""#), token(&server, "o", r#"operator = "read""#));
    let servers = [(home, server)];
    let (home, client) = client("c1", &ACL.replace("tokens {", "tokens {\ndns = \"deleted\""), &servers);
    let report = await_findings(&client, &["token_rejected@c1"]);
    assert_eq!(report["Findings"][0]["Cause"], "acl.tokens.dns does not exist, or has expired");

    let cause =
        |token| await_report(&servers[0].1, "/v1/operator/doctor", token, &["clients_report"])["Findings"][0].take();
    assert!(text(&cause(ROOT)["Cause"]).ends_with("on 1 client agent: c1"));
    assert!(text(&cause(&operator)["Cause"]).ends_with("on 1 client agent"), "the name needs node:read");
    home.logged("A token of an agent is not valid");

    let set = |which: &str, secret: &str| {
        client.put_json(format!("/v1/agent/token/{which}"), &json!({"Token": secret})).header(TOKEN, ROOT).status(200)
    };
    set("dns", &weak);
    set("agent", &weak);
    await_findings(&client, &["token_lacks_permission@c1"]);
    // A reload restores the configured tokens, and brings the next round forward.
    client.put("/v1/agent/reload", "").header(TOKEN, ROOT).status(200);
    set("dns", &weak);
    await_silence(&servers[0].1);
}

/// Writes a certificate, its intermediate and their root, which expire at the start of these years.
fn chain(files: &Home, years: [i32; 3]) -> String {
    let [root, intermediate, leaf] = [("root", 2), ("intermediate", 1), ("leaf", 0)].map(|(name, at)| {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(years[at], 1, 1);
        if at > 0 {
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        }
        (params, rcgen::KeyPair::generate().expect("a key can be made"))
    });
    let signed = |(params, key): &(rcgen::CertificateParams, rcgen::KeyPair), by: &(_, rcgen::KeyPair)| {
        params.signed_by(key, &rcgen::Issuer::from_params(&by.0, &by.1)).expect("it can be signed").pem()
    };
    let ca = files.write("ca.pem", &signed(&root, &root));
    let cert = files.write("chain.pem", &(signed(&leaf, &intermediate) + &signed(&intermediate, &root)));
    let key = files.write("key.pem", &leaf.1.serialize_pem());
    format!("tls {{ defaults {{ ca_file = {ca:?} cert_file = {cert:?} key_file = {key:?} }} }}")
}

#[test]
fn each_expired_certificate_of_a_chain_is_named() {
    let files = Home::bare();
    let home = Home::dev().config(TELEMETRY).config(&chain(&files, [2200; 3]));
    let agent = home.start();
    await_silence(&agent);
    for (years, name) in [
        ([2020, 2200, 2200], "certificate 'CN=leaf' in tls.internal_rpc.cert_file"),
        ([2200, 2020, 2200], "intermediate 'CN=intermediate' in tls.internal_rpc.cert_file"),
        ([2200, 2200, 2020], "authority 'CN=root' in tls.internal_rpc.ca_file"),
    ] {
        chain(&files, years);
        agent.put("/v1/agent/reload", "").status(200);
        let cause = || await_findings(&agent, &["certificate_expired@n1"])["Findings"][0]["Cause"].take();
        wait_until(name, || cause() == format!("{name} expired at 2020-01-01T00:00:00Z"));
        if let Some((role, _)) = name.split_once(' ').filter(|(role, _)| *role != "certificate") {
            home.logged(&format!("certificate has expired: certificate=\"{name}\""));
            wait_until("the gauge is negative", || has_metric(&agent, &format!("tls_expiry{{role=\"{role}\"}} -")));
        }
    }
}

#[test]
fn failing_backups_and_gateways_are_named() {
    let files = Home::bare();
    let store = files.write("not-a-directory", "");
    let home = Home::dev().config(&format!(r#"backups {{ local_storage {{ path = {store:?} }} }}"#));
    let agent = home.start();
    await_findings(&agent, &["backup_failed"]);
    let gateway = json!({"Name": "gateway", "Kind": "mesh-gateway", "Port": 1, "Check": {"TTL": "1h"}});
    agent.put_json("/v1/agent/service/register", &gateway).status(200);
    await_findings(&agent, &["backup_failed", "gateways_down"]);
    agent.put("/v1/agent/check/pass/service:gateway", "").status(200);
    await_findings(&agent, &["backup_failed"]);
}

#[test]
fn a_lost_datacenter_is_named_with_what_is_copied_from_it() {
    let config = r#"primary_datacenter = "dc1" kv_mirrors = [{ datacenter = "dc1", prefix = "shared/" }]"#;
    let (_home, primary) = datacenters::server("dc1", "a", "", None);
    let (_other_home, secondary) = datacenters::server("dc2", "b", config, None);
    datacenters::federate(&secondary, &primary);
    await_silence(&secondary);
    let report = await_report(&primary, "/v1/operator/doctor?dc=dc2", "", &[]);
    assert_eq!((text(&report["Datacenter"]), text(&report["Node"])), ("dc2", "b"));
    primary.crash();
    await_findings(&secondary, &["datacenter_unreachable", "replication_behind", "mirror_behind"]);
}

#[test]
fn a_lost_peer_is_named() {
    let homes = [(); 2].map(|()| Home::durable().flag(format!("-grpc-tls-port={}", free_port())));
    let [dialer, acceptor]: [Process; 2] = homes.each_ref().map(Home::start);
    peering::connect((&dialer, "near"), (&acceptor, "far"));
    await_silence(&dialer);
    await_silence(&acceptor);
    acceptor.crash();
    let report = await_findings(&dialer, &["peering_failing"]);
    assert!(text(&report["Findings"][0]["Cause"]).contains("\"far\""), "{report}");
}
