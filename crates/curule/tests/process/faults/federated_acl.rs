//! ACL replication from the primary datacenter to secondaries.

use std::time::Duration;

use conformance::{Agent, Value, json};

use crate::clusters::datacenters::{federate, server};
use crate::fixture::{RECOVERY, client, metric};
use crate::harness::{Home, Process, wait_until};

pub(crate) const ROOT: &str = "9b4c5f0e-6d0a-4d3a-8f0e-2f6f1f2c7a11";

/// A datacenter with its own ACLs.
pub(crate) fn independent(datacenter: &str, node: &str) -> (Home, Process) {
    let config = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = {ROOT:?} agent = {ROOT:?} \
         agent_recovery = {RECOVERY:?} }} }}"
    );
    let (home, process) = server(datacenter, node, &config, None);
    wait_until("the first token is there", || may(&process, ROOT, "/v1/acl/policies"));
    (home, process)
}

/// A secondary datacenter of dc1, with this in its `acl` section.
pub(crate) fn follower(datacenter: &str, node: &str, acl: &str) -> (Home, Process) {
    follower_with(ROOT, datacenter, node, acl)
}

/// The same with another replication token.
pub(crate) fn follower_with(replication: &str, datacenter: &str, node: &str, acl: &str) -> (Home, Process) {
    let config = format!(
        "primary_datacenter = \"dc1\" acl {{ enabled = true default_policy = \"deny\" token_ttl = \"1s\" {acl} \
         tokens {{ replication = {replication:?} agent = {ROOT:?} agent_recovery = {RECOVERY:?} }} }} \
         telemetry {{ prometheus_retention_time = \"1h\" }}"
    );
    server(datacenter, node, &config, None)
}

pub(crate) fn may(agent: &Agent, token: &str, path: &str) -> bool {
    agent.get(path).header("X-Consul-Token", token).send().code == 200
}

fn put(agent: &Agent, token: &str, path: &str, body: &Value) -> (u16, Value) {
    let answer = agent.put(path, body.to_string()).header("X-Consul-Token", token).send();
    let value = serde_json::from_slice(&answer.body).unwrap_or_else(|_| Value::String(answer.text()));
    (answer.code, value)
}

pub(crate) fn replication(agent: &Agent) -> Value {
    agent.get("/v1/acl/replication").header("X-Consul-Token", ROOT).json()
}

fn field(value: &Value, name: &str) -> String {
    value[name].as_str().expect("it has one").to_owned()
}

fn policy(name: &str) -> Value {
    json!({ "Name": name, "Rules": format!("key_prefix \"{name}/\" {{ policy = \"write\" }}") })
}

fn token(policy: &str, local: bool) -> Value {
    json!({ "Policies": [{ "Name": policy }], "Local": local })
}

#[test]
fn tokens_are_copied_and_changed_where_they_belong() {
    let (_home1, first) = independent("dc1", "a1");
    assert_eq!(put(&first, ROOT, "/v1/acl/policy", &policy("early")).0, 200);
    let (_home2, second) = follower("dc2", "b1", "enable_token_replication = true");
    federate(&second, &first);
    wait_until("it has copied everything", || replication(&second)["InSync"] == true);
    assert_eq!(replication(&second)["ReplicationType"], "tokens");
    assert_eq!(replication(&first)["Enabled"], false);

    // Writes to the secondary are forwarded to the primary.
    assert_eq!(put(&second, ROOT, "/v1/acl/policy", &policy("app")).0, 200);
    let (code, made) = put(&second, ROOT, "/v1/acl/token", &token("app", false));
    assert_eq!(code, 200, "{made}");
    let secret = made["SecretID"].as_str().expect("it has one");
    for agent in [&first, &second] {
        wait_until("the token is good", || put(agent, secret, "/v1/kv/app/x", &json!(1)).0 == 200);
    }
    assert_eq!(put(&first, secret, "/v1/kv/app/x?dc=dc2", &json!(2)).0, 200);

    // A local token is known to its own datacenter only.
    wait_until("the policy is here", || put(&second, ROOT, "/v1/acl/token", &token("app", true)).0 == 200);
    let (_, local) = put(&second, ROOT, "/v1/acl/token", &token("app", true));
    let local = local["SecretID"].as_str().expect("it has one");
    assert_eq!(put(&second, local, "/v1/kv/app/y", &json!(1)).0, 200);
    assert_eq!(put(&first, local, "/v1/kv/app/y", &json!(1)).0, 403);
    assert_eq!(put(&second, local, "/v1/kv/app/y?dc=dc1", &json!(1)).0, 403);
    assert_eq!(replication(&second)["InSync"], true);

    let accessor = made["AccessorID"].as_str().expect("it has one");
    second.delete(format!("/v1/acl/token/{accessor}")).header("X-Consul-Token", ROOT).status(200);
    for agent in [&first, &second] {
        wait_until("it is gone everywhere", || put(agent, secret, "/v1/kv/app/x", &json!(1)).0 == 403);
    }

    // While the primary is down, replicated data stays valid but cannot be changed.
    first.crash();
    assert_eq!(put(&second, local, "/v1/kv/app/z", &json!(1)).0, 200);
    assert!(may(&second, ROOT, "/v1/kv/app/z"));
    assert_eq!(put(&second, ROOT, "/v1/acl/policy", &policy("late")).0, 500);
    wait_until("it says what is wrong", || {
        let status = replication(&second);
        status["InSync"] == false && status["LastErrorMessage"].as_str().is_some_and(|text| !text.is_empty())
    });
}

#[test]
fn tokens_that_are_not_copied_are_looked_up() {
    let (_home1, first) = independent("dc1", "a1");
    assert_eq!(put(&first, ROOT, "/v1/acl/policy", &policy("app")).0, 200);
    let (_, made) = put(&first, ROOT, "/v1/acl/token", &token("app", false));
    let secret = made["SecretID"].as_str().expect("it has one");
    let (_home2, second) = follower("dc2", "b1", "");
    federate(&second, &first);
    wait_until("policies are copied", || replication(&second)["InSync"] == true);
    assert_eq!(replication(&second)["ReplicationType"], "policies");
    wait_until("the token is good", || put(&second, secret, "/v1/kv/app/x", &json!(1)).0 == 200);
    assert_eq!(put(&second, secret, "/v1/kv/other", &json!(1)).0, 403);
    let (code, refused) = put(&second, ROOT, "/v1/acl/token", &token("app", true));
    assert!(code == 500 && refused.to_string().contains("Local tokens are disabled"), "{refused}");
    first.crash();
    // Cached tokens keep working (`extend-cache`); others are denied.
    assert_eq!(put(&second, secret, "/v1/kv/app/x", &json!(1)).0, 200);
    assert_eq!(put(&second, "11111111-2222-3333-4444-555555555555", "/v1/kv/app/x", &json!(1)).0, 403);
}

#[test]
fn a_blocking_query_looks_its_token_up_again_before_it_answers() {
    let (_home1, first) = independent("dc1", "a1");
    let (_home2, second) = follower("dc2", "b1", "");
    federate(&second, &first);

    let [kept, deleted, narrowed, refused] = ["kept", "deleted", "narrowed", "refused"].map(|name| {
        let (_, policy) = put(&first, ROOT, "/v1/acl/policy", &policy(name));
        let (_, token) = put(&first, ROOT, "/v1/acl/token", &token(name, false));
        (format!("/v1/kv/{name}/x"), token, policy)
    });
    let get = |path: &str, token: &Value| second.get(path).header("X-Consul-Token", &field(token, "SecretID")).send();

    let answers = std::thread::scope(|scope| {
        let watchers = [&kept, &deleted, &narrowed, &refused].map(|(path, token, _)| {
            wait_until("the key is written", || put(&second, ROOT, path, &json!(1)).0 == 200);
            let blocking = format!("{path}?raw&index={}", get(path, token).index());
            scope.spawn(move || get(&blocking, token))
        });

        for (_, token, _) in [&deleted, &refused] {
            let path = format!("/v1/acl/token/{}", field(token, "AccessorID"));
            first.delete(path).header("X-Consul-Token", ROOT).status(200);
        }
        let path = format!("/v1/acl/policy/{}", field(&narrowed.2, "ID"));
        assert_eq!(put(&first, ROOT, &path, &json!({"Name": "narrowed"})).0, 200);

        // `token_ttl` passes, and only one of these tokens is used by another request.
        std::thread::sleep(Duration::from_millis(1500));
        assert_eq!(get(&refused.0, &refused.1).text(), "ACL not found");
        for (path, ..) in [&kept, &deleted, &narrowed, &refused] {
            assert_eq!(put(&second, ROOT, path, &json!(2)).0, 200);
        }
        watchers.map(|watcher| watcher.join().expect("it was answered"))
    });

    assert_eq!(answers.each_ref().map(|answer| answer.code), [200, 403, 403, 403]);
    assert_eq!([0, 1, 3].map(|at| answers[at].text()), ["2", "ACL not found", "ACL not found"]);
}

#[test]
fn a_blocking_query_with_a_future_index_gets_no_change_after_its_token_is_deleted() {
    let (_home1, first) = independent("dc1", "a1");
    let (_home2, second) = follower("dc2", "b1", "");
    federate(&second, &first);

    put(&first, ROOT, "/v1/acl/policy", &policy("app"));
    let tokens = [(); 12].map(|()| put(&first, ROOT, "/v1/acl/token", &token("app", false)).1);
    let get = |query: &str, token: &str| {
        second.get(format!("/v1/kv/app/x?raw{query}")).header("X-Consul-Token", token).send()
    };
    let queries = || metric(&second, "consul_rpc_query");

    wait_until("the key is written", || put(&second, ROOT, "/v1/kv/app/x", &json!(1)).0 == 200);
    wait_until("the policy has arrived", || may(&second, &field(&tokens[0], "SecretID"), "/v1/kv/app/x"));
    let before = get("", ROOT).index();
    let future = before + 1..=before + tokens.len() as u64;

    // One query names exactly the index that the next write gets. The server answers that query only at its timeout.
    std::thread::scope(|scope| {
        let watch = |(index, token)| {
            let queries_before = queries();
            let watcher = scope.spawn(move || get(&format!("&index={index}&wait=5s"), &field(token, "SecretID")));
            wait_until("the server runs the query", || queries() > queries_before);
            watcher
        };
        let watchers: Vec<_> = future.clone().zip(&tokens).map(watch).collect();

        for token in &tokens {
            let path = format!("/v1/acl/token/{}", field(token, "AccessorID"));
            first.delete(path).header("X-Consul-Token", ROOT).status(200);
        }

        // `token_ttl` passes, and no other request uses these tokens.
        std::thread::sleep(Duration::from_millis(1500));
        assert_eq!(put(&second, ROOT, "/v1/kv/app/x", &json!(2)).0, 200);
        assert!(future.contains(&get("", ROOT).index()));

        for watcher in watchers {
            assert_ne!(watcher.join().expect("it was answered").text(), "2");
        }
    });
}

/// With the same index, a watcher would take less data for the truth, and miss its return.
#[test]
fn a_blocking_query_that_times_out_keeps_its_data_while_the_primary_is_down() {
    let (_home1, first) = independent("dc1", "a1");
    let secondary = follower("dc2", "b1", r#"down_policy = "deny""#);
    federate(&secondary.1, &first);
    let secondary = [secondary];
    let second = &secondary[0].1;
    let acl = format!("acl {{ enabled = true tokens {{ agent = {ROOT:?} }} }}");
    let (_home3, client) = client("c1", &format!(r#"datacenter = "dc2" primary_datacenter = "dc1" {acl}"#), &secondary);

    // A server answers a client agent from a view if the service is large, and open to the token.
    for id in 0..80 {
        let body = json!({"Node": "n", "Address": "127.0.0.9", "Service": {"ID": format!("s{id}"), "Service": "web"}});
        wait_until("the instance is registered", || put(&client, ROOT, "/v1/catalog/register", &body).0 == 200);
    }
    assert_eq!(put(second, ROOT, "/v1/kv/a", &json!(1)).0, 200);

    let get = |agent: &Agent, path: &str| agent.get(path).header("X-Consul-Token", ROOT).send();
    let queries = || metric(second, "consul_rpc_query");

    std::thread::scope(|scope| {
        // The client agent holds only a response that it has fetched before.
        let watchers = [
            (second, second, "/v1/kv/a"),
            (&client, &client, "/v1/health/service/web"),
            (second, &client, "/v1/health/service/WEB"),
            (second, &client, "/v1/catalog/service/web"),
        ];
        let watchers = watchers.map(|(first_asked, agent, path)| {
            let before = get(first_asked, path);
            let blocking = format!("{path}?index={}&wait=4s", before.index());
            let queries_before = queries();

            let watcher = scope.spawn(move || get(agent, &blocking));
            wait_until("the server runs the query", || queries() > queries_before);
            (before, watcher)
        });
        first.crash();

        for (before, watcher) in watchers {
            let answer = watcher.join().expect("it was answered");
            assert_eq!((answer.code, answer.index()), (200, before.index()), "{}", answer.label);
            assert!(answer.body == before.body, "{} has {}", answer.label, answer.text());
        }
    });
    assert_eq!(get(second, "/v1/kv/a").code, 403);
}

#[test]
fn existing_tokens_are_not_replaced_without_opt_in() {
    let (_home1, first) = independent("dc1", "a1");
    let (home2, second) = independent("dc2", "b1");
    assert_eq!(put(&second, ROOT, "/v1/acl/policy", &policy("own")).0, 200);
    let (_, made) = put(&second, ROOT, "/v1/acl/token", &token("own", false));
    let secret = made["SecretID"].as_str().expect("it has one").to_owned();
    second.crash();
    let following = format!(
        "primary_datacenter = \"dc1\" acl {{ enable_token_replication = true tokens {{ replication = {ROOT:?} }} }}"
    );
    let home2 = home2.config(&following);
    let second = home2.start_alone();
    federate(&second, &first);
    let mut said = String::new();
    wait_until("it says what would be lost", || {
        said = replication(&second)["LastErrorMessage"].as_str().unwrap_or_default().to_owned();
        said.contains("would delete")
    });
    assert!(said.contains("1 policies (own)") && said.contains("acl.replace_on_join"), "{said}");
    assert_eq!(put(&second, &secret, "/v1/kv/own/x", &json!(1)).0, 200);
    second.crash();
    let home2 = home2.config("acl { replace_on_join = true }");
    let second = home2.start_alone();
    federate(&second, &first);
    wait_until("it follows", || replication(&second)["InSync"] == true);
    assert_eq!(put(&second, &secret, "/v1/kv/own/x", &json!(1)).0, 403);
}

#[test]
fn an_insufficient_replication_token_is_reported() {
    let (_home1, first) = independent("dc1", "a1");
    let rules = r#"acl = "read" operator = "write" service_prefix "" { policy = "read" intentions = "read" }"#;
    assert_eq!(put(&first, ROOT, "/v1/acl/policy", &json!({ "Name": "reader", "Rules": rules })).0, 200);
    let (_, made) = put(&first, ROOT, "/v1/acl/token", &token("reader", false));
    let reader = made["SecretID"].as_str().expect("it has one");
    let (_home2, second) = follower_with(reader, "dc2", "b1", "enable_token_replication = true");
    federate(&second, &first);
    let table = |name: &str| {
        let status = replication(&second);
        let mut tables = status["Tables"].as_array().into_iter().flatten();
        tables.find(|table| table["Name"] == name).cloned().unwrap_or_default()
    };
    wait_until("it says what the token lacks", || {
        table("acl-tokens")["LastError"].as_str().is_some_and(|error| error.contains("needs acl = \"write\""))
    });
    // Readable objects are replicated, and no token gets the redaction placeholder as its secret.
    wait_until("policies are copied", || table("acl-policies")["InSync"] == true);
    assert_eq!(table("acl-tokens")["InSync"], false);
}

#[test]
fn a_restored_secondary_follows_at_once_and_drops_revoked_tokens() {
    let (_home1, first) = independent("dc1", "a1");
    assert_eq!(put(&first, ROOT, "/v1/acl/policy", &policy("app")).0, 200);
    let (_, made) = put(&first, ROOT, "/v1/acl/token", &token("app", false));
    // Like the archive of a Consul secondary, it has the primary's objects and no record of following.
    let archive = first.get("/v1/snapshot").header("X-Consul-Token", ROOT).status(200).body;
    let accessor = made["AccessorID"].as_str().expect("it has one");
    first.delete(format!("/v1/acl/token/{accessor}")).header("X-Consul-Token", ROOT).status(200);
    let (_home2, second) = follower("dc2", "b1", "enable_token_replication = true");
    federate(&second, &first);
    wait_until("it follows", || replication(&second)["InSync"] == true);
    second.put("/v1/snapshot", archive).header("X-Consul-Token", ROOT).status(200);
    let secret = made["SecretID"].as_str().expect("it has one");
    wait_until("the token is revoked", || put(&second, secret, "/v1/kv/app/x", &json!(1)).0 == 403);
}
