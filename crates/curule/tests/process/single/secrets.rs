//! Only tokens that may change a secret can read it, and the placeholder that others see is not accepted as a secret.

use std::time::Duration;

use conformance::{Value, json};
use net::rpc::{Pool, PoolLimits};

use crate::harness::{Home, Process};
use crate::single::commands::run;

/// The initial management token.
const ROOT: &str = "11111111-2222-3333-4444-555555555555";
const CONFIG: &str = r#"
    acl { enabled = true default_policy = "deny" tokens { initial_management = "11111111-2222-3333-4444-555555555555" } }
"#;
/// The placeholders for secrets: in responses, and in the agent's own configuration.
const SHOWN: [&str; 2] = ["<hidden>", "hidden"];

fn put(agent: &Process, path: &str, body: &Value) -> Value {
    agent.put_json(path, body).header("X-Consul-Token", ROOT).status(200).json()
}

fn with_rules(agent: &Process, rules: &str) -> String {
    put(agent, "/v1/acl/policy", &json!({"Name": "some", "Rules": rules}));
    let token = put(agent, "/v1/acl/token", &json!({"Policies": [{"Name": "some"}]}));
    token["SecretID"].as_str().expect("a token has a secret").to_owned()
}

#[test]
fn the_redaction_placeholder_is_not_a_valid_token() {
    let home = Home::dev().config(CONFIG);
    let agent = home.start_alone();
    let as_root = |path: &str, body: Value| agent.put_json(path, &body).header("X-Consul-Token", ROOT).send();
    for shown in SHOWN {
        for (path, body) in [
            ("/v1/acl/create", json!({"ID": shown, "Type": "management"})),
            ("/v1/acl/update", json!({"ID": shown, "Type": "management"})),
            ("/v1/acl/token", json!({"SecretID": shown, "Policies": [{"Name": "global-management"}]})),
            ("/v1/acl/bootstrap", json!({"BootstrapSecret": shown})),
            ("/v1/agent/token/default", json!({"Token": shown})),
            ("/v1/agent/token/agent_recovery", json!({"Token": shown})),
        ] {
            let answer = as_root(path, body);
            assert!(answer.code >= 400, "{path} takes {shown}: {} {}", answer.code, answer.text());
        }
        for header in [("X-Consul-Token", shown.to_owned()), ("Authorization", format!("Bearer {shown}"))] {
            for path in ["/v1/acl/tokens", "/v1/acl/token/self", "/v1/agent/self", "/v1/kv/a"] {
                agent.get(path).header(header.0, &header.1).status(403);
            }
        }
    }
    // A token that was read without its secret can be written back with the placeholder: only the description changes.
    let token = put(&agent, "/v1/acl/token", &json!({"Description": "before"}));
    let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().expect("it has one"));
    let mut sent = token.clone();
    (sent["SecretID"], sent["Description"]) = (json!(SHOWN[0]), json!("after"));
    let changed = put(&agent, &path, &sent);
    assert_eq!((&changed["SecretID"], &changed["Description"]), (&token["SecretID"], &json!("after")));
}

#[test]
fn a_placeholder_in_the_configuration_is_refused() {
    for shown in SHOWN {
        let said = Home::dev().config(&CONFIG.replace(ROOT, shown)).refused();
        assert!(said.contains("acl.tokens.initial_management"), "{said}");
    }
}

#[test]
fn the_secret_of_an_auth_method_is_shown_to_those_who_may_change_it() {
    const SECRET: &str = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJ6cXgifQ.enF4";
    let home = Home::dev().config(CONFIG);
    let agent = home.start_alone();
    let authority = rcgen::generate_simple_self_signed(["kubernetes".to_owned()]).expect("a certificate").cert.pem();
    let config = json!({"Host": "https://127.0.0.1:1", "CACert": authority, "ServiceAccountJWT": SECRET});
    let method = json!({"Name": "k", "Type": "kubernetes", "Config": config});
    assert_eq!(put(&agent, "/v1/acl/auth-method", &method)["Config"]["ServiceAccountJWT"], SECRET);
    let reader = with_rules(&agent, "acl = \"read\"");
    let writer = put(&agent, "/v1/acl/token", &json!({"Policies": [{"Name": "global-management"}]}));
    let writer = writer["SecretID"].as_str().expect("a token has a secret");

    let leader: String = agent.get("/v1/status/leader").json().as_str().expect("there is a leader").to_owned();
    let runtime = tokio::runtime::Runtime::new().expect("there is room for a runtime");
    let pool = Pool::new(PoolLimits::default());
    let rpc = |method: &str, token: &str| {
        let args = json!({"Datacenter": "dc1", "Token": token, "AuthMethodName": "k"});
        let args = wire::msgpack::to_vec(&args).expect("JSON can be packed");
        let called = pool.call(leader.parse().expect("an address"), method, args, Duration::from_secs(20));
        String::from_utf8_lossy(&runtime.block_on(called).expect("the token may read")).into_owned()
    };
    let http = |path: &str, token: &str| agent.get(path).header("X-Consul-Token", token).status(200).text();
    for (token, sees) in [(&*reader, false), (writer, true)] {
        for (way, told) in [
            ("HTTP", http("/v1/acl/auth-method/k", token)),
            ("RPC", rpc("ACL.AuthMethodRead", token)),
            ("command", run(&agent, token, &["acl", "auth-method", "read", "-name=k", "-format=json"]).1),
        ] {
            assert!(told.contains("127.0.0.1:1"), "{way}: {told}");
            assert_eq!(told.contains(SECRET), sees, "{way}: {told}");
        }
        // Lists leave settings out.
        assert!(
            !http("/v1/acl/auth-methods", token).contains(SECRET) && !rpc("ACL.AuthMethodList", token).contains(SECRET)
        );
    }

    // The secret is kept if the placeholder is written back.
    let mut shown: Value = serde_json::from_str(&http("/v1/acl/auth-method/k", &reader)).expect("it is JSON");
    assert_eq!(shown["Config"]["ServiceAccountJWT"], "<hidden>");
    shown["Description"] = json!("changed");
    let changed = put(&agent, "/v1/acl/auth-method/k", &shown);
    assert_eq!((&changed["Config"]["ServiceAccountJWT"], &changed["Description"]), (&json!(SECRET), &json!("changed")));
    // A new auth method has no secret that the placeholder could stand for.
    shown["Name"] = json!("new");
    let refused = agent.put_json("/v1/acl/auth-method", &shown).header("X-Consul-Token", ROOT).send();
    assert!(refused.code >= 400 && refused.text().contains("ServiceAccountJWT"), "{}", refused.text());
}

#[test]
fn with_acls_off_the_recovery_token_is_like_any_other() {
    let config = r#"
        acl { enabled = false tokens { agent_recovery = "99999999-2222-3333-4444-555555555555" } }
        service { name = "shop" port = 8081 }
    "#;
    let home = Home::dev().config(config);
    let agent = home.start_alone();
    let asked = |path: &str| agent.get(path).header("X-Consul-Token", "99999999-2222-3333-4444-555555555555").json();
    assert_eq!(asked("/v1/agent/services")["shop"]["Port"], 8081);
    assert_eq!(asked("/v1/agent/health/service/name/shop")[0]["AggregatedStatus"], "passing");
}
