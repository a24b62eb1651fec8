//! Keys with a TTL.

use std::time::{Duration, Instant};

use conformance::json;

use crate::fixture::{Fixture, client, leading};
use crate::harness::{Home, after_crash_and_restore, wait_until};
use crate::single::commands::run;

#[test]
fn a_key_outlives_its_leader_and_watchers_see_a_delete() {
    let mut servers = Fixture::servers(3).start_for_faults();
    let (_home, agent) = client("c1", "", &servers);
    wait_until("the client knows servers", || agent.put("/v1/kv/app/stays?ttl=1s", "").send().code == 200);
    agent.put("/v1/kv/app/stays", "a plain write ends the TTL").status(200);
    let written = Instant::now();
    agent.put("/v1/kv/app/lease?ttl=4s", "").expect(200, "true");
    let mut index = agent.get("/v1/kv/app/?keys").send().index();
    servers.remove(leading(&servers)).1.crash();

    wait_until("the key has expired", || {
        let answer = agent.get(format!("/v1/kv/app/?keys&index={index}&wait=20s")).send();
        index = if answer.code == 200 { answer.index() } else { index };
        answer.code == 200 && answer.json() == json!(["app/stays"])
    });
    // A slow machine can only make this longer.
    assert!(written.elapsed() >= Duration::from_secs(4));
}

#[test]
fn ttls_survive_a_crash_and_an_archive() {
    let home = Home::durable();
    let agent = home.start();
    agent.put_json("/v1/txn", &json!([{"KV": {"Verb": "set", "Key": "short", "TTL": "3s"}}])).status(200);
    assert_eq!(run(&agent, "", &["kv", "put", "-ttl=1h", "long", "v"]).0, 0);
    after_crash_and_restore(&home, agent, |agent| {
        wait_until("the key has expired", || agent.get("/v1/kv/short").send().code == 404);
        assert_eq!(agent.get("/v1/kv/long").json()[0]["TTL"], "1h0m0s");
    });
}

#[test]
fn a_malformed_ttl_writes_nothing() {
    let home = Home::dev();
    let agent = home.start();
    for ttl in ["", "30", "soon", "0s", "-1s", "999999999999h"] {
        agent.put(format!("/v1/kv/a?ttl={ttl}"), "v").status(400).contains("TTL");
    }
    for (verb, ttl) in [("set", "soon"), ("set", "-1s"), ("delete", "1s")] {
        let operations = json!([{"KV": {"Verb": "set", "Key": "a"}}, {"KV": {"Verb": verb, "Key": "b", "TTL": ttl}}]);
        agent.put_json("/v1/txn", &operations).status(400);
    }
    agent.get("/v1/kv/?recurse").status(404);
}

#[test]
fn servers_below_the_level_refuse_ttls_and_history() {
    let home = Home::durable().flag("-hcl=max_feature_level = 6");
    let server = home.start();
    let servers = [(home, server)];
    let (_home, agent) = client("c1", "", &servers);
    wait_until("the client knows servers", || agent.put("/v1/kv/plain", "").send().code == 200);
    let transaction = r#"[{"KV": {"Verb": "set", "Key": "a", "TTL": "1s"}}]"#;
    for agent in [&agent, &servers[0].1] {
        for (path, body) in [("/v1/kv/a?ttl=1s", ""), ("/v1/txn", transaction), ("/v1/kv-retention/a", "")] {
            agent.put(path, body).status(500).contains("feature level 7");
        }
    }
    agent.get("/v1/kv/a").status(404);
}
