//! Watchers of the same data share one response, on a server and through client agents, but only with equal permissions.

use conformance::{Agent, Value, json};

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters::server;
use crate::fixture::client;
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

#[test]
fn a_value_that_looks_like_several_parameters_has_its_own_response() {
    const CONFIG: &str = "disable_http_unprintable_char_filter = true";
    let server = server("dc1", "s1", CONFIG, None);
    let client = client("c1", CONFIG, std::slice::from_ref(&server));
    let web = json!({"Node": "a", "Address": "127.0.0.9", "Service": {"Service": "web", "Tags": ["v1"]}});
    wait_until("the client reaches the leader", || client.1.put_json("/v1/catalog/register", &web).send().code == 200);
    for agent in [&server.1, &client.1] {
        for mode in ["", "&stale", "&cached", "&index=1"] {
            let count = |rest| agent.get(format!("/v1/health/service/{rest}{mode}")).json().as_array().unwrap().len();
            for odd in ["web?tag=v1%0Apassing=1", "web%0Atag=v1?passing=1", "web?tag=v1passing+1:1"] {
                assert_eq!((count(odd), count("web?tag=v1&passing=1")), (0, 1), "{odd}{mode}");
            }
        }
    }
}
