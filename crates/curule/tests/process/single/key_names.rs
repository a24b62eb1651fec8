//! Validation of key names never makes an existing key unreachable.

use crate::harness::Home;
use crate::single::commands::run;

#[test]
fn existing_keys_stay_usable_when_validation_is_turned_on() {
    const PATHS: [&str; 2] = ["/v1/kv/old%20", "/v1/kv/a%2F..%2Fold"];
    let home = Home::durable().config("disable_kv_key_validation = true");
    let agent = home.start();
    let session = agent.put("/v1/session/create", r#"{"NodeChecks": []}"#).json();
    let session = session["ID"].as_str().expect("a session has an id");
    for path in PATHS {
        let answer = agent.put(format!("{path}?acquire={session}"), "v").expect(200, "true");
        assert!(answer.header("X-Consul-Kv-Warning").starts_with("KV key validation bypassed: invalid key name"));
    }
    assert_eq!(agent.put("/v1/kv/fine", "v").status(200).find("X-Consul-Kv-Warning"), None);
    let (code, said) = run(&agent, "", &["kv", "put", " cli", "v"]);
    assert!(code == 0 && said.contains("Warning: KV key validation bypassed"), "{said}");
    agent.crash();

    let home = home.config("disable_kv_key_validation = false");
    let agent = home.start();
    for path in PATHS {
        agent.put(format!("{path}?release={session}"), "v").expect(200, "true");
        let index = agent.get(format!("{path}?raw")).expect(200, "v").index();
        agent.put(format!("{path}?cas={index}"), "w").expect(200, "true");
        agent.delete(path).expect(200, "true");
        // Nothing can create it again.
        agent.put(format!("{path}?cas={index}"), "v").expect(200, "false");
        agent.put(format!("{path}?release={session}"), "v").expect(200, "false");
        for query in ["", "cas=0", &format!("acquire={session}")] {
            agent.put(format!("{path}?{query}"), "v").status(500).contains("invalid key name");
        }
        agent.get(path).status(404);
    }
    assert_eq!(run(&agent, "", &["kv", "get", " cli"]), (0, "v\n".to_owned()));
    assert_eq!(run(&agent, "", &["kv", "put", " new", "v"]).0, 1);
}

#[test]
fn odd_names_are_refused_only_on_request() {
    let (lenient, strict) = (Home::dev(), Home::dev().config("disable_kv_key_validation = false"));
    let agents = [lenient.start(), strict.start()];
    let (spaces, dots) = ("leading/trailing spaces are not allowed", "path traversal is not allowed");
    for (name, fault) in [
        ("%20a", spaces),
        ("a%20", spaces),
        ("a%2520", spaces),
        ("..%2Fa", dots),
        ("b%2F..%2Fa", dots),
        ("%252e%252e%252fa", dots),
    ] {
        let path = format!("/v1/kv/{name}");
        assert!(agents[0].put(&path, "v").expect(200, "true").header("X-Consul-Kv-Warning").contains(fault));
        agents[1].put(&path, "v").expect(500, &format!("invalid key name, {fault}"));
    }
    let (_, export) = run(&agents[0], "", &["kv", "export"]);
    agents[0].delete("/v1/kv/?recurse").status(200);
    assert_eq!(run(&agents[0], "", &["kv", "import", &export]).0, 0);
    assert_eq!(run(&agents[0], "", &["kv", "export"]).1, export);
}
