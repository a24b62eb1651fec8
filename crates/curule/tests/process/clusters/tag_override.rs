//! Tags that were written to the catalog stay there, if the service allows it (`enable_tag_override`).

use conformance::{Agent, Value, json};
use nix::sys::signal::Signal;

use crate::harness::{Home, Process, wait_until};

const FILE: &str =
    r#"services = [{ name = "redis", id = "file", port = 1, tags = ["db"], enable_tag_override = true }]"#;

fn api(port: u16, tags: &[&str]) -> Value {
    json!({"Name": "redis", "ID": "api", "Port": port, "Tags": tags, "EnableTagOverride": true,
        "Check": {"CheckID": "ttl", "TTL": "1h"}})
}

/// Port and tags in the catalog.
fn stored(agent: &Agent, id: &str) -> (Value, Value) {
    let rows = agent.get(format!("/v1/catalog/service/redis?filter=ServiceID=={id}")).json();
    (rows[0]["ServicePort"].clone(), rows[0]["ServiceTags"].clone())
}

fn overrides(agent: &Agent, id: &str, port: u16, role: &str) {
    let service = json!({"Service": "redis", "ID": id, "Port": port, "Tags": ["db", role], "EnableTagOverride": true});
    let request = json!({"Node": "n1", "SkipNodeUpdate": true, "Service": service});
    agent.put_json("/v1/catalog/register", &request).status(200);
}

fn registered(agent: &Agent, port: u16, tags: &[&str]) {
    agent.put_json("/v1/agent/service/register", &api(port, tags)).status(200);
}

/// Waits until the agent has written everything. It writes the service that is registered here last.
fn settled(agent: &Agent, marker: &str) {
    agent.put_json("/v1/agent/service/register", &json!({"Name": marker})).status(200);
    wait_until("the agent has written everything", || {
        agent.get(format!("/v1/catalog/service/{marker}")).json().as_array().is_some_and(|rows| !rows.is_empty())
    });
}

fn agent() -> (Home, Process) {
    let home = Home::durable().config("performance { raft_multiplier = 1 }").config(FILE);
    let process = home.start();
    wait_until("both services are there", || {
        registered(&process, 2, &["db"]);
        stored(&process, "file").0 == 1 && stored(&process, "api").0 == 2
    });
    (home, process)
}

#[test]
fn overridden_tags_outlive_whatever_the_agent_does() {
    let (home, agent) = agent();
    overrides(&agent, "api", 2, "master");
    overrides(&agent, "file", 1, "master");
    registered(&agent, 2, &["db"]);
    settled(&agent, "same");
    assert_eq!(stored(&agent, "api"), (json!(2), json!(["db", "master"])));
    registered(&agent, 3, &["db"]);
    settled(&agent, "moved");
    assert_eq!(stored(&agent, "api"), (json!(3), json!(["db", "master"])), "another field has changed");
    agent.put("/v1/agent/check/pass/ttl", "").status(200);
    agent.put("/v1/agent/reload", "").status(200);
    settled(&agent, "reloaded");
    for id in ["api", "file"] {
        assert_eq!(stored(&agent, id).1, json!(["db", "master"]), "{id}");
    }
    overrides(&agent, "api", 3, "old");
    agent.end(Signal::SIGTERM);
    let agent = home.start();
    settled(&agent, "restarted");
    assert_eq!([stored(&agent, "api").1, stored(&agent, "file").1], [json!(["db", "old"]), json!(["db", "master"])]);
    // The agent must not write back the tags that it read from the catalog at start.
    overrides(&agent, "api", 3, "new");
    registered(&agent, 3, &["db"]);
    settled(&agent, "last");
    assert_eq!(stored(&agent, "api").1, json!(["db", "new"]));
}

#[test]
fn new_tags_of_a_registration_are_written() {
    let (_home, agent) = agent();
    overrides(&agent, "api", 2, "master");
    registered(&agent, 2, &["cache"]);
    settled(&agent, "changed");
    assert_eq!(stored(&agent, "api").1, json!(["cache"]));
    // A service that was removed and registered again begins with the tags of its registration.
    overrides(&agent, "api", 2, "master");
    agent.put("/v1/agent/service/deregister/api", "").status(200);
    registered(&agent, 2, &["cache"]);
    settled(&agent, "renewed");
    assert_eq!(stored(&agent, "api").1, json!(["cache"]));
}
