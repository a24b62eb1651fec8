//! Replication keeps what belongs to a secondary datacenter, and drops what the primary has deleted.

use conformance::{Agent, Answer, Value, json};
use rcgen::{KeyPair, PKCS_ED25519};

use crate::clusters::datacenters::{client, federate, server};
use crate::faults::federated_acl::{ROOT, follower, follower_with, independent, may, replication};
use crate::harness::wait_until;

const TOKENS: &str = "enable_token_replication = true";
const SECONDARY: &str = r#"primary_datacenter = "dc1""#;

/// Sends a request such as `PUT /v1/config`.
fn send(agent: &Agent, request: &str, body: Value) -> Answer {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    agent.call(method, path).header("X-Consul-Token", ROOT).body(body.to_string()).send()
}

#[track_caller]
fn write(agent: &Agent, request: &str, body: Value) -> Value {
    send(agent, request, body).status(200).json()
}

fn read(agent: &Agent, path: &str) -> Value {
    let answer = agent.get(path).header("X-Consul-Token", ROOT).send();
    if answer.code == 200 { answer.json() } else { Value::Null }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[track_caller]
fn wait_for_error(secondary: &Agent, table: &str, error: &str) {
    wait_until(error, || {
        let status = replication(secondary);
        let mut tables = status["Tables"].as_array().into_iter().flatten();
        status["InSync"] == false && tables.any(|one| one["Name"] == table && text(&one["LastError"]).contains(error))
    });
}

fn create_method(agent: &Agent, name: &str, locality: &str) -> Answer {
    let key = KeyPair::generate_for(&PKCS_ED25519).expect("there is randomness");
    let config = json!({"JWTValidationPubKeys": [key.public_key_pem()]});
    send(
        agent,
        "PUT /v1/acl/auth-method",
        json!({"Name": name, "Type": "jwt", "TokenLocality": locality, "Config": config}),
    )
}

fn create_method_with_rule(agent: &Agent, name: &str, locality: &str) {
    create_method(agent, name, locality).status(200);
    write(agent, "PUT /v1/acl/binding-rule", json!({"AuthMethod": name, "BindType": "service", "BindName": locality}));
}

fn rules_of(agent: &Agent, method: &str) -> Vec<String> {
    let rules = read(agent, &format!("/v1/acl/binding-rules?authmethod={method}"));
    rules.as_array().into_iter().flatten().map(|rule| text(&rule["BindName"]).to_owned()).collect()
}

#[test]
fn auth_methods_of_the_same_name_do_not_replace_each_other() {
    let (_home1, primary) = independent("dc1", "a1");
    let (_home2, secondary) = follower("dc2", "b1", TOKENS);
    federate(&secondary, &primary);
    wait_until("it follows", || replication(&secondary)["InSync"] == true);
    create_method_with_rule(&secondary, "ci", "local");
    for name in ["ci", "other"] {
        create_method_with_rule(&primary, name, "global");
    }
    wait_until("the conflict delays nothing else", || rules_of(&secondary, "other") == ["global"]);
    wait_for_error(&secondary, "acl-auth-methods", "\"ci\" is not copied");
    assert_eq!(read(&secondary, "/v1/acl/auth-method/ci")["TokenLocality"], "local");
    assert_eq!(rules_of(&secondary, "ci"), ["local"]);

    create_method(&secondary, "other", "local").status(500).contains("belongs to datacenter \"dc1\"");
    assert_eq!(read(&primary, "/v1/acl/auth-method/other")["TokenLocality"], "global");

    write(&secondary, "DELETE /v1/acl/auth-method/ci", json!({}));
    wait_until("the global one takes its place", || rules_of(&secondary, "ci") == ["global"]);
    wait_until("it is in sync", || replication(&secondary)["InSync"] == true);
}

fn management_token(primary: &Agent, accessor: &str) -> String {
    let token = json!({"AccessorID": accessor, "Policies": [{"Name": "global-management"}]});
    text(&write(primary, "PUT /v1/acl/token", token)["SecretID"]).to_owned()
}

const ACCESSOR: &str = "0000000a-0000-4000-8000-000000000000";
const PROTECTED: &str = "/v1/acl/policies";

#[test]
fn a_token_that_is_created_again_loses_its_old_secret() {
    let (_home1, primary) = independent("dc1", "a1");
    let old = management_token(&primary, ACCESSOR);
    let (home2, secondary) = follower("dc2", "b1", TOKENS);
    federate(&secondary, &primary);
    wait_until("it follows", || replication(&secondary)["InSync"] == true);
    secondary.crash();
    write(&primary, &format!("DELETE /v1/acl/token/{ACCESSOR}"), json!({}));
    let new = management_token(&primary, ACCESSOR);
    let secondary = home2.start_alone();
    federate(&secondary, &primary);
    wait_until("the new secret works", || may(&secondary, &new, PROTECTED));
    assert!(!may(&secondary, &old, PROTECTED));
}

#[test]
fn a_token_that_was_used_before_replication_began_can_be_deleted() {
    let (_home1, primary) = independent("dc1", "a1");
    let secret = management_token(&primary, ACCESSOR);
    let (_home2, secondary) = follower_with("", "dc2", "b1", TOKENS);
    federate(&secondary, &primary);
    wait_until("it is looked up", || may(&secondary, &secret, PROTECTED));
    send(&secondary, "PUT /v1/agent/token/replication", json!({"Token": ROOT})).status(200);
    wait_until("it follows", || replication(&secondary)["InSync"] == true);
    write(&primary, &format!("DELETE /v1/acl/token/{ACCESSOR}"), json!({}));
    wait_until("it is revoked", || !may(&secondary, &secret, PROTECTED));
}

#[test]
fn deletions_arrive_while_the_replication_token_may_not_read_secrets() {
    let (_home1, primary) = independent("dc1", "a1");
    let policy = |acl: &str| json!({"Name": "copy", "Rules": format!("acl = {acl:?}")});
    let id = write(&primary, "PUT /v1/acl/policy", policy("write"))["ID"].clone();
    let token = write(&primary, "PUT /v1/acl/token", json!({"Policies": [{"ID": id}]}));
    let secret = management_token(&primary, ACCESSOR);
    let (_home2, secondary) = follower_with(text(&token["SecretID"]), "dc2", "b1", TOKENS);
    federate(&secondary, &primary);
    wait_until("it follows", || replication(&secondary)["InSync"] == true);
    write(&primary, &format!("PUT /v1/acl/policy/{}", text(&id)), policy("read"));
    management_token(&primary, "");
    wait_for_error(&secondary, "acl-tokens", "may not read secrets");
    write(&primary, &format!("DELETE /v1/acl/token/{ACCESSOR}"), json!({}));
    wait_until("it is revoked", || !may(&secondary, &secret, PROTECTED));
}

fn write_web(agent: &Agent, protocol: &str) {
    let defaults = json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol});
    wait_until("it leads", || send(agent, "PUT /v1/config", defaults.clone()).code == 200);
    let listener = json!({"Port": 80, "Protocol": protocol, "Services": [{"Name": "web"}]});
    write(agent, "PUT /v1/config", json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [listener]}));
}

fn has_web(agent: &Agent, protocol: &str) -> bool {
    read(agent, "/v1/config/service-defaults/web")["Protocol"] == protocol
        && read(agent, "/v1/config/ingress-gateway/in")["Listeners"][0]["Protocol"] == protocol
}

#[test]
fn entries_that_block_each_other_are_copied_at_every_level() {
    for level in ["", "max_feature_level = 3"] {
        let (_home1, primary) = server("dc1", "a1", "", None);
        write_web(&primary, "http");
        let (home2, secondary) = server("dc2", "b1", &format!("{SECONDARY} {level}"), None);
        federate(&secondary, &primary);
        wait_until("they are copied", || has_web(&secondary, "http"));
        secondary.crash();
        write(&primary, "DELETE /v1/config/ingress-gateway/in", json!({}));
        write_web(&primary, "tcp");
        let secondary = home2.start_alone();
        federate(&secondary, &primary);
        wait_until("both have changed", || has_web(&secondary, "tcp"));
    }
}

#[test]
fn own_entries_are_not_replaced_without_opt_in() {
    let ((_home1, primary), (home2, own)) = (server("dc1", "a1", "", None), server("dc2", "b1", "", None));
    write_web(&primary, "http");
    write_web(&own, "tcp");
    own.crash();
    let home2 = home2.config(SECONDARY);
    let secondary = home2.start_alone();
    federate(&secondary, &primary);
    wait_until("it names the entry", || home2.log().contains("service-defaults/web"));
    assert!(has_web(&secondary, "tcp"));
}

#[test]
fn entries_that_the_anonymous_token_can_no_longer_read_stay() {
    let (_home1, primary) = independent("dc1", "a1");
    let rules = r#"mesh = "read" service_prefix "" { policy = "read" intentions = "read" }"#;
    write(&primary, "PUT /v1/acl/policy", json!({"Name": "all", "Rules": rules}));
    let anonymous = format!("PUT /v1/acl/token/{}", state::acl::ANONYMOUS_ID);
    write(&primary, &anonymous, json!({"Policies": [{"Name": "all"}]}));
    write_web(&primary, "http");
    let (home2, secondary) = server("dc2", "b1", SECONDARY, None);
    federate(&secondary, &primary);
    wait_until("it follows", || has_web(&secondary, "http"));
    write(&primary, &anonymous, json!({}));
    write(&primary, "PUT /v1/config", json!({"Kind": "service-defaults", "Name": "db"}));
    wait_until("it reports the missing permission", || home2.log().contains("may not read"));
    assert!(has_web(&secondary, "http"));
}

#[test]
fn a_secondary_does_not_change_the_exports_of_the_primary() {
    let (_home1, primary) = server("dc1", "a1", "", None);
    let (_home2, secondary) = server("dc2", "b1", SECONDARY, None);
    let (_home3, client) = client("dc2", "c1", &secondary);
    federate(&secondary, &primary);
    let exports = |name: &str| json!({"Kind": "exported-services", "Name": "default", "Services": [{"Name": name, "Consumers": [{"Peer": "p"}]}]});
    wait_until("the primary can be named", || send(&client, "PUT /v1/config?dc=dc1", exports("kept")).code == 200);
    wait_until("the primary knows the secondary", || read(&primary, "/v1/catalog/nodes?dc=dc2").is_array());
    for agent in [&primary, &secondary, &client] {
        for request in ["PUT /v1/config?dc=dc2", "DELETE /v1/config/exported-services/default?dc=dc2"] {
            send(agent, request, exports("other")).status(500).contains("must not target secondary datacenters");
        }
    }
    assert_eq!(read(&primary, "/v1/config/exported-services/default")["Services"][0]["Name"], "kept");
}
