//! Names of keys are bytes, from the request to the disk, into archives and back.

use conformance::{Agent, base64, json};

use crate::harness::Home;

/// Latin-1, which is not valid UTF-8, and the same word in UTF-8.
const NAMES: [(&str, &str); 3] = [("caf%C3%A9", "utf-8"), ("caf%E8", "grave"), ("caf%E9", "acute")];

fn check(agent: &Agent) {
    for (name, value) in NAMES {
        agent.get(format!("/v1/kv/{name}?raw")).expect(200, value);
    }
    let listed = agent.get("/v1/kv/caf?recurse").send();
    let values: Vec<String> = NAMES.iter().map(|(_, value)| base64(value)).collect();
    let listed_values: Vec<_> =
        listed.json().as_array().map(|rows| rows.iter().map(|row| row["Value"].clone()).collect()).unwrap_or_default();
    assert_eq!(listed_values, values);
    // As Go's encoder writes them.
    assert_eq!(agent.get("/v1/kv/caf?keys").send().text(), "[\"café\",\"caf\\ufffd\",\"caf\\ufffd\"]");
}

#[test]
fn keys_that_are_not_utf8_stay_apart() {
    let home = Home::durable();
    let agent = home.start();
    for (name, value) in NAMES {
        agent.put(format!("/v1/kv/{name}"), value).expect(200, "true");
    }
    check(&agent);
    let archive = agent.get("/v1/snapshot").status(200).body;
    agent.crash();
    // Restored from the log.
    let agent = home.start();
    check(&agent);
    agent.delete("/v1/kv/caf%E9").expect(200, "true");
    agent.get("/v1/kv/caf%E8?raw").expect(200, "grave");
    // A prefix and a separator may be such bytes, too.
    agent.put("/v1/kv/d/a%E9b", "").expect(200, "true");
    assert_eq!(agent.get("/v1/kv/d/?keys&separator=%E9").json(), json!(["d/a\u{fffd}"]));
    agent.delete("/v1/kv/d/a%E9?recurse").expect(200, "true");
    agent.get("/v1/kv/d/?keys").status(404);
    agent.put("/v1/snapshot", &archive).expect(200, "");
    check(&agent);
}

#[test]
fn a_lock_is_on_its_own_key_only() {
    let home = Home::dev();
    let agent = home.start();
    let session = || {
        let session = agent.put("/v1/session/create", r#"{"LockDelay": "0s"}"#).json();
        session["ID"].as_str().expect("a session has an id").to_owned()
    };
    let (one, other) = (session(), session());
    agent.put(format!("/v1/kv/caf%E9?acquire={one}"), "").expect(200, "true");
    agent.put(format!("/v1/kv/caf%E8?acquire={other}"), "").expect(200, "true");
    agent.put(format!("/v1/session/destroy/{one}"), "").expect(200, "true");
    let holder = |key: &str| agent.get(format!("/v1/kv/{key}")).json()[0]["Session"].clone();
    assert_eq!((holder("caf%E9"), holder("caf%E8")), (json!(null), json!(other)));
}
