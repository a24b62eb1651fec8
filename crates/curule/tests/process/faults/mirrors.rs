//! Keys that a datacenter copies from another one.

use std::time::{Duration, Instant};

use conformance::{Agent, Value, json};
use nix::sys::signal::Signal;

use crate::clusters::datacenters::{federate, server};
use crate::harness::{Home, Process, wait_until, wait_within};

const MIRROR: &str = r#"kv_mirrors = [{ datacenter = "dc1", prefix = "shared/" }]"#;

fn status(copy: &Agent) -> Value {
    let answer = copy.get("/v1/operator/kv-mirrors").send();
    if answer.code == 200 { answer.json()[0].clone() } else { Value::Null }
}

fn keys(agent: &Agent) -> Vec<(Value, Value, Value)> {
    let found = agent.get("/v1/kv/shared/?recurse").send();
    let found: Value = if found.code == 404 { json!([]) } else { found.json() };
    let rows = found.as_array().expect("a list");
    rows.iter().map(|row| (row["Key"].clone(), row["Value"].clone(), row["Flags"].clone())).collect()
}

#[test]
fn a_prefix_follows_another_datacenter() {
    let (_home1, source) = server("dc1", "a1", "", None);
    wait_until("it leads", || source.put("/v1/kv/own", "1").send().code == 200);
    for at in 0..150 {
        source.put(format!("/v1/kv/shared/{at}?flags={at}"), format!("value {at}")).status(200);
    }
    let (home2, copy) = server("dc2", "b1", MIRROR, None);
    wait_until("it leads", || copy.put("/v1/kv/own", "2").send().code == 200);
    federate(&copy, &source);
    let same = |copy: &Agent| keys(copy).len() > 1 && keys(copy) == keys(&source);
    wait_until("everything is copied", || same(&copy));

    source.delete("/v1/kv/shared/1?recurse").status(200);
    source.put("/v1/kv/shared/2", "new").status(200);
    wait_until("changes follow", || same(&copy));
    assert_eq!(copy.get("/v1/kv/own?raw").send().text(), "2");
    let status = copy.get("/v1/operator/kv-mirrors").json();
    assert_eq!((&status[0]["Prefix"], &status[0]["LastError"]), (&json!("shared/"), &json!("")));
    let index = copy.get("/v1/kv/shared/2").send().header("X-Consul-Index").to_owned();

    let txn = r#"[{"KV": {"Verb": "set", "Key": "shared/x", "Value": ""}}]"#;
    for refused in [
        copy.put("/v1/kv/shared/2", "mine").send(),
        copy.delete("/v1/kv/shared/2").send(),
        copy.delete("/v1/kv/?recurse").send(),
        copy.put("/v1/txn", txn).send(),
    ] {
        assert!(refused.code >= 400 && refused.text().contains("write them there"), "{}", refused.text());
    }

    // After a restart, it resumes without rewriting existing keys.
    copy.crash();
    let copy = home2.start_alone();
    federate(&copy, &source);
    source.put("/v1/kv/shared/3", "newer").status(200);
    wait_until("it goes on", || same(&copy));
    assert_eq!(copy.get("/v1/kv/shared/2").send().header("X-Consul-Index"), index);

    // When the source is down, the mirror keeps its keys and reports the failure.
    let before = keys(&copy);
    source.crash();
    wait_until("it says what is wrong", || {
        copy.get("/v1/operator/kv-mirrors").json()[0]["LastError"].as_str().is_some_and(|error| !error.is_empty())
    });
    assert_eq!(keys(&copy), before);
}

/// A source with one key, and a mirror that is in sync.
fn pair(config: &str, of_mirror: &str) -> ((Home, Process), (Home, Process)) {
    let source = server("dc1", "a1", config, None);
    let copy = server("dc2", "b1", &format!("{config} {of_mirror} {MIRROR}"), None);
    wait_until("it leads", || source.1.put("/v1/kv/shared/a", "old").send().code == 200);
    federate(&copy.1, &source.1);
    wait_until("it is in sync", || status(&copy.1)["InSync"] == true);
    (source, copy)
}

#[test]
fn restores_and_new_leaders_compare_before_they_report_health() {
    let ((_home1, source), (home2, copy)) = pair("", "");
    let [of_source, of_copy] = [&source, &copy].map(|agent| agent.get("/v1/snapshot").status(200).body);
    source.put("/v1/kv/shared/a", "new").status(200);
    source.put("/v1/kv/shared/b", "new").status(200);
    wait_until("changes follow", || keys(&copy) == keys(&source));

    copy.put("/v1/snapshot", of_copy).status(200);
    wait_until("the restored copy is in sync", || status(&copy)["InSync"] == true);
    assert_eq!(keys(&copy), keys(&source));

    source.put("/v1/snapshot", of_source).status(200);
    wait_until("it follows the restored source", || keys(&copy) == keys(&source));
    source.put("/v1/kv/shared/c", "new").status(200);
    let index = source.get("/v1/kv/shared/?recurse").send().header("X-Consul-Index").to_owned();
    wait_until("it has the source's index", || status(&copy)["Index"].as_u64() == index.parse().ok());

    source.crash();
    copy.crash();
    let copy = home2.start_alone();
    wait_until("it leads", || status(&copy).is_object());
    let status = status(&copy);
    assert_eq!((&status["InSync"], &status["Keys"], &status["LastContact"]), (&json!(false), &json!(2), &Value::Null));
    assert!(status["Index"] != 0 && status["Lag"] != 0, "{status}");
}

#[test]
fn an_idle_copy_only_renews_its_queries_and_notices_silence() {
    // Gossip must not be what notices.
    let config = r#"gossip_wan { probe_interval = "10m" }
        telemetry { prometheus_retention_time = "1h" disable_hostname = true }"#;
    let ((_home1, source), (_home2, copy)) = pair(config, r#"primary_datacenter = "dc1" connect { enabled = false }"#);
    let metric = |agent: &Agent, name: &str| {
        let metrics = agent.get("/v1/agent/metrics?format=prometheus").send().text();
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<u64>().ok())
    };
    let replicates = || metric(&copy, "consul_leader_replication_config_entries_status") == Some(1);
    wait_until("config entries are in sync", replicates);
    let calls = || metric(&source, "consul_rpc_request").expect("calls are counted");
    let (began, before, mut age) = (Instant::now(), calls(), 0);
    wait_within(Duration::from_secs(90), "a query has timed out", || {
        let previous = std::mem::replace(&mut age, status(&copy)["LastContact"].as_u64().expect("nanoseconds"));
        age < previous
    });
    // Two queries that wait for ten seconds, and a few probes if the machine is busy. Not one probe per second.
    let (sent, seconds) = (calls() - before, began.elapsed().as_secs());
    assert!(sent <= 3 + seconds / 2, "{sent} calls in {seconds} s");

    source.signal(Signal::SIGSTOP);
    wait_within(Duration::from_secs(90), "both report the silence", || {
        status(&copy)["LastError"].to_string().contains("has not answered") && !replicates()
    });
    assert!(status(&copy)["InSync"] == false && status(&copy)["Lag"] != 0);
    source.signal(Signal::SIGCONT);
    wait_until("both recover", || status(&copy)["InSync"] == true && replicates());
}
