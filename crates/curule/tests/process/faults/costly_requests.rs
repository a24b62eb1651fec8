//! Large inputs get an answer. With quadratic work, each of them would outlast the client's timeout or use up the memory.

use conformance::{Value, json};

use crate::clusters::cluster_acl::{ACL, ROOT};
use crate::harness::{Home, Process, wait_until};

const EXPLAIN: &str = "/v1/acl/explain?resource=key&segment=a&access=read";

fn guarded() -> (Home, Process) {
    let home = Home::dev().config(ACL);
    let agent = home.start_alone();
    wait_until("the first token works", || agent.put("/v1/kv/a", "").header("X-Consul-Token", ROOT).send().code == 200);
    (home, agent)
}

#[test]
fn large_rules_need_a_permission_and_are_answered() {
    let (_home, agent) = guarded();
    assert_eq!(agent.put(EXPLAIN, r#"key "a" { policy = "read" }"#).json()["Allowed"], true);
    let bodies = vec![r#"{"policy":"read"}"#; 20_000].join(",");
    for (rules, status) in [
        (format!(r#"{{"key":[{}0]}}"#, "0,".repeat(1_500_000)), 400),
        (format!("{{{}", "/* ".repeat(1_000_000)), 400),
        ((0..200_000).map(|at| format!("a{at}=1")).collect::<Vec<_>>().join(" "), 200),
        (format!(r#"{{"key":{{"{}":[{bodies}]}}}}"#, "a".repeat(100_000)), 200),
    ] {
        agent.put(EXPLAIN, &rules).status(403).contains("acl:read");
        agent.put(EXPLAIN, &rules).chunked().status(403);
        agent.put(EXPLAIN, &rules).header("X-Consul-Token", ROOT).status(status);
    }
}

#[test]
fn the_error_about_a_large_config_entry_is_short() {
    let (_home, agent) = guarded();
    let (name, targets) = ("a".repeat(10_000), "0,".repeat(40_000));
    let entry =
        format!(r#"{{"Kind":"service-resolver","Name":"a","Failover":{{"{name}":{{"Targets":[{targets}0]}}}}}}"#);
    assert!(agent.put("/v1/config", entry).status(400).contains("100 error(s)").body.len() < 32 << 10);
}

#[test]
fn a_long_search_text_is_refused() {
    let (_home, agent) = guarded();
    agent.get(format!("/v1/kv/?search={}", "a".repeat(2000))).status(200);
    agent.get(format!("/v1/kv/?search={}", "a".repeat(2001))).status(400);
}

#[test]
fn many_tags_are_not_copied_into_many_checks() {
    let (_home, agent) = guarded();
    let service = json!({"Name": "web", "Tags": vec!["a"; 2000], "Checks": vec![json!({"TTL": "1s"}); 1000]});
    let register = || agent.put_json("/v1/agent/service/register", &service);
    register().status(403);
    register().header("X-Consul-Token", ROOT).status(400).contains("Too many checks for a service with");
    let service = json!({"Name": "web", "Checks": vec![json!({"TTL": "1s"}); 1001]});
    agent
        .put_json("/v1/agent/service/register", &service)
        .header("X-Consul-Token", ROOT)
        .status(400)
        .contains("may have 1000");
}

#[test]
fn a_filter_has_few_wide_classes_that_ignore_case() {
    let (_home, agent) = guarded();
    let ask = |flags: &str, class: &str, count| {
        let filter = format!("Node matches `{flags}{}`", class.repeat(count));
        let escaped: Vec<_> = filter.bytes().map(|byte| format!("%{byte:02x}")).collect();
        agent.get(format!("/v1/catalog/nodes?filter={}", escaped.concat()))
    };
    for class in [r"[\x00-\x{10ffff}]", r"\p{Any}", r"[a\S]", "[a[:^digit:]]"] {
        ask("", class, 100).status(200);
        ask("(?i)", class, 1).status(200);
        ask("(?i)", class, 100).status(500).contains("expression too large");
    }
    ask("(?i)", "[a-z]", 100).status(200);
}

#[test]
fn large_ordinary_bodies_are_accepted_through_a_client_agent() {
    let server = crate::clusters::datacenters::server("dc1", "s1", ACL, None);
    let (_home, client) = crate::fixture::client("c1", ACL, std::slice::from_ref(&server));
    let put = |path: &str, body| client.put_json(path, &body).header("X-Consul-Token", ROOT);
    wait_until("the agent reaches a leader", || put("/v1/kv/a", json!(1)).send().code == 200);
    let many = |item: fn(usize) -> Value| (0..10_000).map(item).collect::<Vec<_>>();
    let sources = many(|at| json!({"Name": format!("web-{at}"), "Action": "allow"}));
    put("/v1/config", json!({"Kind": "service-intentions", "Name": "db", "Sources": sources})).status(200);
    let rules: String = (0..10_000).map(|at| format!("key \"{at}\"{{policy=\"read\"}}")).collect();
    put("/v1/acl/policy", json!({"Name": "large", "Rules": rules})).status(200);
    let tags = many(|at| at.to_string().into());
    let checks = many(|at| json!({"CheckID": format!("check-{at}"), "Name": "disk", "Status": "passing"}));
    let node = json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "s", "Tags": tags}, "Checks": checks});
    put("/v1/catalog/register", node).status(200);
    let empty = vec![json!({}); 100_000];
    put("/v1/catalog/register", json!({"Node": "n", "Checks": empty})).status(400).contains("too many values");
}
