//! Feature levels and state digests, as operators see them. `cargo xtask upgrade` tests them with earlier releases.

use std::time::Duration;

use conformance::{Agent, Value, json};
use state::Level;

use crate::fixture::{Fixture, lan, leading};
use crate::harness::{Home, unpack, wait_until, wait_within};

fn level(agent: &Agent) -> Value {
    agent.get("/v1/operator/autopilot/state").json()["FeatureLevel"].clone()
}

#[test]
fn a_held_level_refuses_new_features_until_it_is_released() {
    let multi_port = r#"{"Node": "n", "Address": "127.0.0.1",
        "Service": {"Service": "web", "Ports": [{"Name": "http", "Port": 80, "Default": true}]}}"#;
    let requests = [
        ("/v1/connect/intentions/exact?source=a&destination=b", r#"{"Action": "deny"}"#),
        ("/v1/catalog/register", multi_port),
        ("/v1/config", r#"{"Kind": "tcp-route", "Name": "route"}"#),
    ];
    let home = Home::durable().flag("-node=old").flag("-hcl=max_feature_level = 1");
    unpack("formats/format_1/data.tar.gz", &home.data_dir());
    let agent = home.start();
    for (path, body) in requests {
        let text = agent.put(path, body).status(500).text();
        assert!(text.contains("needs feature level 2") && text.ends_with(": old (level 1)"), "{text}");
    }
    agent.put("/v1/kv/plain", "").expect(200, "true");
    assert_eq!(level(&agent), 1);
    agent.crash();

    let home = home.flag("-hcl=max_feature_level = 99");
    let agent = home.start();
    for (path, body) in requests {
        agent.put(path, body).expect(200, "true");
    }
    agent.put("/v1/snapshot", &include_bytes!("format_1/archive.snap")[..]).expect(200, "");
    assert_eq!(level(&agent), Level::LATEST.0);
    let about = agent.get("/v1/agent/self").json();
    assert_eq!(about["Stats"]["curule"]["feature_level"], Level::LATEST.to_string());
    assert_eq!(about["Member"]["Tags"]["curule"], concat!(env!("CARGO_PKG_VERSION"), "+", env!("CURULE_COMMIT")));
}

#[test]
fn the_version_names_the_feature_level() {
    assert_eq!(env!("CARGO_PKG_VERSION_MINOR"), Level::LATEST.to_string());
}

#[test]
fn the_banner_names_the_version_and_its_commit() {
    let home = Home::dev();
    let _agent = home.start();
    let log = home.logged("Log data will now stream");
    let commit = env!("CURULE_COMMIT");

    assert!(log.contains(&format!("This is Curule {} ({commit})", env!("CARGO_PKG_VERSION"))), "{log}");
    assert_eq!(log.contains("Build Date: '1970"), commit == "unknown", "{log}");
}

#[test]
fn a_server_with_other_data_is_reported() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let follower = (leading(&servers) + 1) % 3;
    let (home, process) = servers.remove(follower);
    process.put("/v1/kv/key", "the right value").status(200);
    wait_until("the follower has the key", || process.get("/v1/kv/key?stale").send().code == 200);
    let (gossip, id) = (lan(&process), process.get("/v1/agent/self").json()["Config"]["NodeID"].clone());
    process.crash();
    falsify(&home, b"right", b"wrong");
    let port = gossip.rsplit(':').next().unwrap();
    let home = home.flag(format!("-retry-join={}", lan(&servers[0].1))).flag(format!("-serf-lan-port={port}"));
    let process = home.start_alone();
    servers.push((home, process));

    wait_within(Duration::from_secs(120), "only that server differs", || {
        let state = servers[0].1.get("/v1/operator/autopilot/state").send();
        let is_right = |server: &Value| {
            server["Curule"]["StateDigest"]["Differences"] == if server["ID"] == id { json!(["kv"]) } else { json!([]) }
        };
        state.code == 200 && state.json()["Servers"].as_object().unwrap().values().all(is_right)
    });
    let (home, leader) = &servers[leading(&servers)];
    wait_until("it is logged", || home.log().contains("state has diverged"));
    wait_until("it is exported", || {
        let gauges = leader.get("/v1/agent/metrics").json()["Gauges"].as_array().cloned().unwrap_or_default();
        gauges.iter().any(|gauge| gauge["Name"].as_str().unwrap().ends_with("state.diverged") && gauge["Value"] == 1)
    });
}

/// Changes a value in a stopped server's log, with valid checksums.
fn falsify(home: &Home, from: &[u8], to: &[u8]) {
    let mut log = disk::open(&home.data_dir()).expect("the log opens");
    let mut entries = log.entries(1, log.last_index() + 1, u64::MAX).expect("the log is intact");
    for entry in &mut entries {
        if let Some(at) = entry.data.windows(from.len()).position(|bytes| bytes == from) {
            entry.data = [&entry.data[..at], to, &entry.data[at + from.len()..]].concat().into();
        }
    }
    log.append(&entries, None).expect("the log can be rewritten");
}

#[test]
fn a_server_has_exactly_the_methods_that_the_levels_list() {
    let lists = (1..=Level::LATEST.0).map(|level| format!("../cluster/methods/level-{level}.txt"));
    let text: String = lists.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let mut listed: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    listed.sort_unstable();

    assert_eq!(Home::dev().start().get("/v1/internal/rpc/methods").json(), Value::from(listed));
}
