//! Health checks over the life of an agent: restarts, maintenance, proxies and certificates.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use conformance::{Agent, free_port, json};
use nix::sys::signal::Signal;
use rcgen::{CertificateParams, IsCa, KeyPair};

use crate::harness::{Home, wait_until};

/// A service that answers each request, unless `hangs` is set.
struct Backend {
    port: u16,
    hangs: Arc<AtomicBool>,
    requests: Arc<AtomicUsize>,
}

impl Backend {
    fn start() -> Backend {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let (hangs, requests) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let backend = Backend { port, hangs: Arc::clone(&hangs), requests: Arc::clone(&requests) };
        std::thread::spawn(move || {
            let mut held = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let _ = stream.read(&mut [0; 4096]);
                requests.fetch_add(1, Ordering::SeqCst);
                if hangs.load(Ordering::SeqCst) {
                    held.push(stream);
                } else {
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
                }
            }
        });
        backend
    }
}

fn status(agent: &Agent, check: &str) -> String {
    agent.get("/v1/agent/checks").json()[check]["Status"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn a_restart_takes_no_healthy_service_out_of_discovery() {
    let backend = Backend::start();
    let check = format!(r#"http = "http://127.0.0.1:{}/" interval = "1h" timeout = "1h""#, backend.port);
    let home = Home::durable()
        .config(&format!(r#"service {{ name = "web" port = 80 check {{ {check} }} }}"#))
        .config(r#"service { name = "side" port = 81 check { alias_service = "web" } }"#);
    let agent = home.start();
    let rows = |agent: &Agent| {
        let rows = agent.get("/v1/health/node/n1").json().as_array().cloned().unwrap_or_default();
        rows.into_iter().filter(|row| row["ServiceID"] != "").collect::<Vec<_>>()
    };
    // The interval is an hour, but the first run does not wait for it.
    wait_until("both services are healthy", || {
        let rows = rows(&agent);
        rows.len() == 2 && rows.iter().all(|row| row["Status"] == "passing")
    });
    let before = rows(&agent);
    agent.end(Signal::SIGKILL);
    backend.hangs.store(true, Ordering::SeqCst);
    for signal in [Signal::SIGKILL, Signal::SIGTERM] {
        let asked = backend.requests.load(Ordering::SeqCst);
        agent_restart(&home, signal, |agent| {
            wait_until("the check runs", || backend.requests.load(Ordering::SeqCst) > asked);
            wait_until("the agent knows the last status", || status(agent, "service:web") == "passing");
            wait_until("the alias, too", || status(agent, "service:side") == "passing");
            // Equal indexes show that nothing was written in between.
            assert_eq!(rows(agent), before, "after {signal}");
        });
    }
}

/// Starts an agent on the home, runs `look`, and ends the agent.
fn agent_restart(home: &Home, signal: Signal, look: impl FnOnce(&Agent)) {
    let agent = home.start();
    look(&agent);
    agent.end(signal);
}

#[test]
fn ttl_checks_of_files_keep_their_status() {
    let home = Home::durable()
        .config(r#"check { id = "node" name = "node" ttl = "1h" }"#)
        .config(r#"service { name = "web" check { id = "web" ttl = "1h" } }"#)
        .config(r#"service { name = "late" check { id = "late" ttl = "1h" } }"#);
    let agent = home.start();
    agent.put("/v1/agent/check/pass/node", "").status(200);
    agent.put("/v1/agent/check/warn/web?note=slow", "").status(200);

    // A heartbeat does not wait for the disk. A finished file is named by a SHA-256 hash.
    wait_until("both statuses are stored", || {
        let files = std::fs::read_dir(home.data_dir().join("checks/state")).into_iter().flatten().flatten();
        let finished = files.filter(|file| file.file_name().len() == 64);
        let stored: String = finished.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
        stored.contains("passing") && stored.contains("slow")
    });
    agent.end(Signal::SIGKILL);

    let agent = home.start();
    let checks = agent.get("/v1/agent/checks").json();
    assert_eq!(checks["node"]["Status"], "passing");
    assert_eq!((&checks["web"]["Status"], &checks["web"]["Output"]), (&json!("warning"), &json!("slow")));
    assert_eq!(checks["late"]["Status"], "critical");
}

#[test]
fn aliases_follow_maintenance_and_removed_checks_at_once() {
    // An alias is also updated once a minute, but the test does not wait that long.
    let agent = Home::dev().start();
    let passing = json!({"CheckID": "db-ttl", "TTL": "10m", "Status": "passing"});
    agent.put_json("/v1/agent/service/register", &json!({"Name": "db", "Check": passing})).status(200);
    agent.put_json("/v1/agent/service/register", &json!({"Name": "side", "Check": {"AliasService": "db"}})).status(200);
    let becomes = |expected: &str, why: &str| {
        wait_until(why, || status(&agent, "service:side") == expected);
    };
    becomes("passing", "the alias sees the service");
    for place in ["/v1/agent/service/maintenance/db", "/v1/agent/maintenance"] {
        agent.put(format!("{place}?enable=true"), "").status(200);
        becomes("critical", &format!("{place} begins"));
        agent.put(format!("{place}?enable=false"), "").status(200);
        becomes("passing", &format!("{place} ends"));
    }
    let failing = json!({"Name": "bad", "ServiceID": "db", "TTL": "10m", "Status": "critical"});
    agent.put_json("/v1/agent/check/register", &failing).status(200);
    becomes("critical", "a check is added");
    agent.put("/v1/agent/check/deregister/bad", "").status(200);
    becomes("passing", "a check is removed");
    agent.put("/v1/agent/service/deregister/db", "").status(200);
    becomes("critical", "the service is removed");
}

#[test]
fn the_first_failure_does_not_reach_the_threshold() {
    let agent = Home::dev().start();
    let check = json!({"Name": "c", "HTTP": "http://127.0.0.1:1/", "Interval": "1s", "Status": "passing",
        "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 3});
    agent.put_json("/v1/agent/check/register", &check).status(200);
    let mut seen = vec!["passing".to_owned()];
    wait_until("it has failed often enough", || {
        let now = status(&agent, "c");
        if seen.last() != Some(&now) {
            seen.push(now);
        }
        seen.last().is_some_and(|status| status == "critical")
    });
    assert_eq!(seen, ["passing", "warning", "critical"]);
}

#[test]
fn the_environments_proxy_is_asked() {
    // The host does not exist, so only the proxy can answer for it.
    let proxy = Backend::start();
    let variable = format!("HTTP_PROXY=http://127.0.0.1:{}", proxy.port);
    let agent = Home::dev().under(&["env", "-u", "NO_PROXY", "-u", "no_proxy", &variable]).start();
    let check = json!({"Name": "far", "HTTP": "http://backend.invalid/health", "Interval": "1s"});
    agent.put_json("/v1/agent/check/register", &check).status(200);
    wait_until("the proxy has answered", || status(&agent, "far") == "passing");
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
    command.args(["kv", "get", "-http-addr=http://backend.invalid:8500", "a"]);
    let asked = proxy.requests.load(Ordering::SeqCst);
    let (name, value) = variable.split_once('=').expect("it has a value");
    let said = command.env(name, value).env_remove("NO_PROXY").env_remove("no_proxy").output().expect("it runs");
    assert!(proxy.requests.load(Ordering::SeqCst) > asked, "{said:?}");
}

#[test]
fn checks_show_the_agents_certificate_when_told_to() {
    let home = Home::dev();
    let key = KeyPair::generate().expect("there is randomness");
    let mut params = CertificateParams::new(["127.0.0.1", "n1"].map(str::to_owned)).expect("the names are sound");
    // A single certificate for everything, which is also its own authority. Go accepts it for servers and for clients.
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = home.write("agent.pem", &params.self_signed(&key).expect("it is sound").pem());
    let key = home.write("agent.key", &key.serialize_pem());
    let port = free_port();
    let files = format!("cert_file = {certificate:?} key_file = {key:?} ca_file = {certificate:?}");
    // The check calls the agent's own HTTPS port, which requires a client certificate.
    let home = home.flag(format!("-https-port={port}")).config(&format!(
        r#"tls {{ defaults {{ {files} }} https {{ verify_incoming = true }} }}
        check {{ id = "own" name = "own" http = "https://127.0.0.1:{port}/v1/status/leader" interval = "1s" }}"#
    ));
    let agent = home.start();
    wait_until("a check without a certificate is refused", || {
        let row = agent.get("/v1/agent/checks").json()["own"].clone();
        row["Status"] == "critical" && row["Output"].as_str().is_some_and(|text| text.contains("x509"))
    });
    drop(agent);
    let home = home.config("enable_agent_tls_for_checks = true");
    let agent = home.start();
    wait_until("the agent's certificate is shown and its authority trusted", || status(&agent, "own") == "passing");

    // The certificate is not for `localhost`, but for the name of the node.
    for (name, expected) in [("", "200 OK"), ("db", "x509")] {
        let url = format!("https://localhost:{port}/v1/status/leader");
        let check = json!({"Name": "named", "HTTP": url, "TLSServerName": name, "Interval": "1s"});
        agent.put_json("/v1/agent/check/register", &check).status(200);
        wait_until(expected, || agent.get("/v1/agent/checks").json()["named"]["Output"].to_string().contains(expected));
    }
}

#[test]
fn no_check_runs_before_the_agent_listens() {
    let port = free_port();
    let check = format!(r#"{{ name = "own", tcp = "127.0.0.1:{port}", interval = "1h" }}"#);
    // Registering the other checks keeps the agent busy after it has started the first.
    let others: Vec<_> = (0..2000).map(|at| format!(r#"{{ name = "c{at}", ttl = "1h" }}"#)).collect();
    let home = Home::dev().config(&format!("checks = [{check}, {}]", others.join(",")));
    let home = home.flag(format!("-http-port={port}"));
    let (_running, agent) = (home.launch(), Agent::at(([127, 0, 0, 1], port).into(), None));
    wait_until("the agent listens", || TcpStream::connect(agent.http).is_ok());
    let own = || agent.get("/v1/agent/checks?filter=Name==own").json()["own"].take();
    wait_until("the check has run", || own()["Output"] != "");
    assert_eq!(own()["Status"], "passing", "{}", own());
}
