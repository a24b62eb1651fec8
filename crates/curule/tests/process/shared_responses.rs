//! Watchers of the same data share one response, on a server and through client agents, but only with equal permissions.

use conformance::{Agent, Value};

use crate::cluster::client;
use crate::cluster_acl::{ACL, ROOT, token};
use crate::datacenters::server;
use crate::harness::wait_until;

/// The keys that a blocking query returns, and the highest index among them.
fn watch(agent: &Agent, token: &str, index: u64) -> (String, u64) {
    let response = agent.get(format!("/v1/kv/app/?recurse&index={index}")).header("X-Consul-Token", token).send();
    let entries: Vec<Value> = serde_json::from_str(&response.text()).expect("the folder exists");
    let keys: Vec<&str> = entries.iter().filter_map(|entry| entry["Key"].as_str()).collect();
    (keys.join(" "), entries.iter().filter_map(|entry| entry["ModifyIndex"].as_u64()).max().unwrap_or_default())
}

#[test]
fn a_shared_response_is_current_and_respects_tokens() {
    let server = server("dc1", "s1", ACL, None);
    let client = client("c1", ACL, std::slice::from_ref(&server));
    let put = |key, value: u64| {
        client.1.put(format!("/v1/kv/app/{key}"), value.to_string()).header("X-Consul-Token", ROOT).send()
    };
    wait_until("the client reaches the leader", || put("secret", 0).code == 200 && put("open", 0).code == 200);
    let limited = token(&server.1, "limited", r#"key "app/open" { policy = "read" }"#);
    for agent in [&server.1, &client.1].repeat(5) {
        let (keys, index) = watch(agent, ROOT, 1);
        assert_eq!(keys, "app/open app/secret");
        assert_eq!(watch(agent, &limited, 1), ("app/open".to_owned(), index));
        std::thread::scope(|scope| {
            let watchers = [(); 4].map(|()| scope.spawn(|| watch(agent, ROOT, index)));
            assert_eq!(put("open", index).code, 200);
            let after_write = watch(agent, ROOT, 1);
            assert!(after_write.1 > index);
            watchers.into_iter().for_each(|watcher| assert_eq!(watcher.join().unwrap(), after_write));
        });
    }
}
