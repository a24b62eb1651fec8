//! A primary and a secondary datacenter.

use conformance::json;

use super::Program::{self, Consul1_7, Consul1_16, Curule};
use super::{
    Node, PATIENCE, may_write, only_healthy_instances_are_found, requests_that_would_change_their_meaning_are_refused,
};
use crate::clusters::tls::Authority;
use crate::harness::wait_within;

#[test]
fn curule_alone() {
    check(Curule, Curule);
}

#[test]
fn primary_of_1_7() {
    check(Consul1_7, Curule);
}

#[test]
fn secondary_of_1_7() {
    check(Curule, Consul1_7);
}

#[test]
fn mirror_of_curule() {
    check_mirror(Curule);
}

#[test]
fn mirror_of_1_7() {
    check_mirror(Consul1_7);
}

#[test]
fn tokens_stay_in_curule() {
    check_without_token_replication(Curule, Curule);
}

#[test]
fn tokens_stay_in_1_7() {
    check_without_token_replication(Consul1_7, Curule);
}

#[test]
fn only_a_loss_of_permissions_drops_the_cached_answers_of_a_lost_datacenter() {
    let authority = Authority::new();
    let start = |name, config| Node::start(Curule, &authority, name, &config).unwrap();
    let primary = start("dc1-server", json!({}));
    let secondary = start("dc2-server", json!({"retry_join_wan": [primary.wan]}));
    let client = start("dc1-client", json!({"retry_join": [primary.lan]}));

    let policy = |more: &str| json!({"Name": "app", "Rules": may_write("consul") + more});
    let id = primary.write("PUT /v1/acl/policy", policy("")).json()["ID"].take();
    let token = primary.token(json!({"Policies": [{"ID": id}]}));
    let status = |request| client.send(&token, request, &json!({})).code;
    let lookup = "GET /v1/catalog/services?cached&dc=dc2";
    wait_within(PATIENCE, "the answer is cached", || status(lookup) == 200);

    secondary.agent.crash();
    let edit = |more| primary.write(&format!("PUT /v1/acl/policy/{}", id.as_str().unwrap()), policy(more));
    edit(r#" agent_prefix "" { policy = "read" } service "more" { policy = "read" }"#);
    wait_within(PATIENCE, "the client knows the new rules", || status("GET /v1/agent/self") == 200);
    assert_eq!(status(lookup), 200);

    edit(r#" node_prefix "" { policy = "deny" }"#);
    wait_within(PATIENCE, "the client knows the denial", || status("GET /v1/agent/self") == 403);
    assert_eq!(status(lookup), 500);
}

pub(super) fn check(primary: Program, secondary: Program) {
    let authority = Authority::new();
    let Some(primary) = Node::start(primary, &authority, "dc1-server", &json!({})) else { return };
    let intention = json!({"SourceName": "web", "DestinationName": "db", "Action": "allow"});
    let intention = primary.write("POST /v1/connect/intentions", intention).json();
    let token = primary.token_with_role();
    let config = json!({"retry_join_wan": [primary.wan], "acl": {"enable_token_replication": true}});
    let Some(secondary) = Node::start(secondary, &authority, "dc2-server", &config) else { return };
    only_healthy_instances_are_found(&primary, "dc1", &secondary);
    only_healthy_instances_are_found(&secondary, "dc2", &primary);
    wait_within(PATIENCE, "the token is replicated", || secondary.may_register(&token, "in-dc2"));
    assert!(!secondary.may_register(&token, "in-dc1"));
    secondary.wait_for("/v1/agent/connect/ca/leaf/web", |leaf| leaf["Service"] == "web");

    secondary.wait_for_decision("web", true);
    secondary.write(&format!("DELETE /v1/connect/intentions/{}", intention["ID"].as_str().expect("an ID")), json!({}));
    secondary.wait_for_decision("web", false);
    if primary.program != Consul1_7 {
        primary.write("PUT /v1/config", json!({"Kind": "terminating-gateway", "Name": "out"}));
        primary.write("PUT /v1/connect/intentions/exact?source=api&destination=db", json!({"Action": "allow"}));
        secondary.wait_for_decision("api", true);
    }
    secondary.write("PUT /v1/config", json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"}));
    secondary.wait_for("/v1/config/service-defaults/db", |entry| entry["Protocol"] == "http");

    if primary.program != Consul1_16 && secondary.program != Consul1_16 {
        for service in ["first", "second", "third"] {
            primary.write("PUT /v1/acl/create", json!({"ID": "old", "Rules": may_write(service)}));
            wait_within(PATIENCE, "the legacy rules are replicated", || secondary.may_register("old", service));
        }
    }
    if secondary.program == Curule {
        requests_that_would_change_their_meaning_are_refused(&secondary, primary.program);
        secondary.wait_for("/v1/acl/replication", |status| status["InSync"] == true);
        a_lost_permission_deletes_nothing(&primary, &secondary);
    }
}

fn a_lost_permission_deletes_nothing(primary: &Node, secondary: &Node) {
    primary.write("PUT /v1/acl/policy", json!({"Name": "acls", "Rules": r#"acl = "write""#}));
    let token = primary.token(json!({"Policies": [{"Name": "acls"}]}));
    secondary.write("PUT /v1/agent/token/replication", json!({"Token": token}));
    wait_within(PATIENCE, "replication reports the missing permission", || {
        // Each change ends the query that is waiting.
        primary.write("PUT /v1/config", json!({"Kind": "service-defaults", "Name": conformance::unique("other")}));
        secondary.agent.get("/v1/acl/replication").json()["LastErrorMessage"].to_string().contains("may not")
    });
    secondary.agent.get("/v1/config/service-defaults/db").status(200);
}

pub(super) fn check_without_token_replication(primary: Program, client: Program) {
    let authority = Authority::new();
    let Some(primary) = Node::start(primary, &authority, "dc1-server", &json!({})) else { return };
    let global = primary.token_with_role();
    let local = primary.token(json!({"Local": true, "Roles": [{"Name": "role"}]}));
    let secondary = Node::start(Curule, &authority, "dc2-server", &json!({"retry_join_wan": [primary.wan]}))
        .expect("Curule is always there");
    let Some(client) = Node::start(client, &authority, "dc2-client", &json!({"retry_join": [secondary.lan]})) else {
        return;
    };
    for agent in [&secondary, &client] {
        wait_within(PATIENCE, "the token works", || agent.may_register(&global, "in-dc2"));
        assert!(!agent.may_register(&global, "in-dc1") && !agent.may_register(&local, "identity"));
    }
}

/// The mirror has no token, so a list may be filtered without saying so.
pub(super) fn check_mirror(source: Program) {
    let authority = Authority::new();
    let Some(source) = Node::start(source, &authority, "dc1-server", &json!({})) else { return };
    let policy =
        |more: &str| json!({"Name": "keys", "Rules": format!("key_prefix \"s/\" {{ policy = \"read\" }} {more}")});
    let id = source.write("PUT /v1/acl/policy", policy("")).json()["ID"].as_str().expect("an ID").to_owned();
    source.write(&format!("PUT /v1/acl/token/{}", state::acl::ANONYMOUS_ID), json!({"Policies": [{"ID": id}]}));
    for key in ["s/a", "s/b/1", "s/b/2"] {
        source.write(&format!("PUT /v1/kv/{key}"), json!(1));
    }
    let config = json!({"retry_join_wan": [source.wan], "kv_mirrors": [{"datacenter": "dc1", "prefix": "s/"}]});
    let copy = Node::start(Curule, &authority, "dc2-server", &config).expect("Curule is always there");
    let wait_for =
        |keys: u64| copy.wait_for("/v1/operator/kv-mirrors", |all| all[0]["InSync"] == true && all[0]["Keys"] == keys);
    wait_for(3);
    source.write("DELETE /v1/kv/s/b/2", json!({}));
    wait_for(2);

    source.write(&format!("PUT /v1/acl/policy/{id}"), policy(r#"key_prefix "s/b/" { policy = "deny" }"#));
    source.write("PUT /v1/kv/s/c", json!(1));
    copy.wait_for("/v1/operator/kv-mirrors", |all| all[0]["LastError"].to_string().contains("may not read"));
    copy.agent.get("/v1/kv/s/b/1").status(200);
    source.write(&format!("PUT /v1/acl/policy/{id}"), policy(""));
    wait_for(3);

    if source.program != Consul1_7 {
        source.write(&format!("PUT /v1/acl/policy/{id}"), policy(r#"key "s/new" { policy = "deny" }"#));
        source.write("PUT /v1/kv/s/new", json!(1));
        copy.wait_for("/v1/operator/kv-mirrors", |all| all[0]["LastError"].to_string().contains("may not read"));
    }
}
