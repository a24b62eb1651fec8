//! Keys that a datacenter copies from another one.

use conformance::{Agent, Value, json};

use crate::datacenters::{federate, server};
use crate::harness::wait_until;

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
    let mirror = r#"kv_mirrors = [{ datacenter = "dc1", prefix = "shared/" }]"#;
    let (home2, copy) = server("dc2", "b1", mirror, None);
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
