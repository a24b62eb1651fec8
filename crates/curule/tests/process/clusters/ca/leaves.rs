//! The agent's cache of leaf certificates.

use conformance::json;

use super::{
    ACLS, CONFIGURATION, ROOT, ROOTS, TOKEN, WEB, active_root, configure, get, next_leaf, text, trusts, web_token,
};
use crate::harness::Home;

#[test]
fn a_new_agent_issues_a_leaf_and_caches_it() {
    let id = "11111111-2222-3333-4444-555555555555";
    let home = Home::dev().config(&format!("connect {{ ca_config {{ cluster_id = {id:?} leaf_cert_ttl = \"2h\" }} }}"));
    let agent = home.start();
    assert_eq!(get(&agent, CONFIGURATION)["Config"]["LeafCertTTL"], "2h");
    let [first, second] = [(); 2].map(|()| agent.get(WEB).status(200));
    assert_eq!((first.header("X-Cache"), second.header("X-Cache")), ("MISS", "HIT"));
    let leaf = first.json();
    assert_eq!(leaf["ServiceURI"], format!("spiffe://{id}.consul/ns/default/dc/dc1/svc/web"));
    assert!(trusts(&active_root(&agent), &leaf));
    assert_eq!(agent.get(format!("{WEB}?index={}&wait=1ms", first.index())).json(), leaf);
    assert_eq!(agent.get("/v1/agent/connect/ca/roots").json(), get(&agent, ROOTS));
    agent.get(format!("{ROOTS}?pem=true")).expect(200, text(&active_root(&agent)["RootCert"]));
}

#[test]
fn a_leaf_is_renewed_with_a_new_key() {
    let home = Home::dev();
    let agent = home.start();
    // The first minute of a lifetime lies in the past.
    configure(&agent, "consul", json!({"LeafCertTTL": "65s", "SkipValidate": true})).status(200);
    let old = get(&agent, WEB);
    // On a stalled machine the old one may expire first, which also ends the wait.
    next_leaf(&agent, &old);
    let new = get(&agent, WEB);
    assert!(text(&new["ValidBefore"]) > text(&old["ValidBefore"]));
    assert!(new["ModifyIndex"].as_u64() > old["ModifyIndex"].as_u64());
    assert_ne!(new["PrivateKeyPEM"], old["PrivateKeyPEM"]);
}

#[test]
fn a_cached_leaf_needs_a_token_that_may_still_write_the_service() {
    let home = Home::dev().config(ACLS);
    let agent = home.start_alone();
    let token = web_token(&agent);
    let ask = |path: &str| agent.get(path).header(TOKEN, text(&token["SecretID"]));
    assert_ne!(get(&agent, WEB)["PrivateKeyPEM"], ask(WEB).json()["PrivateKeyPEM"]);
    agent.get(WEB).status(403).contains("service:write");
    ask("/v1/agent/connect/ca/leaf/db").status(403).contains("service:write");
    ask(CONFIGURATION).status(403).contains("operator:write");
    agent.put(CONFIGURATION, "{}").status(403);
    agent.delete(format!("/v1/acl/token/{}", text(&token["AccessorID"]))).header(TOKEN, ROOT).status(200);
    ask(WEB).status(403);
    ask(ROOTS).status(200);
}

#[test]
fn a_leaf_is_dropped_after_its_token() {
    let home = Home::dev().config(ACLS).flag("-log-level=debug");
    let agent = home.start_alone();
    let token = web_token(&agent);
    let kept = get(&agent, WEB);
    agent.get(WEB).header(TOKEN, text(&token["SecretID"])).status(200);
    agent.delete(format!("/v1/acl/token/{}", text(&token["AccessorID"]))).header(TOKEN, ROOT).status(200);
    let is_dropped = || home.log().contains("dropped a leaf certificate");
    crate::harness::wait_within(std::time::Duration::from_secs(90), "the leaf is dropped", is_dropped);
    assert_eq!(get(&agent, WEB), kept);
}

#[test]
fn the_mesh_can_be_turned_off() {
    let home = Home::dev().config("connect { enabled = false }");
    let agent = home.start();
    for path in [ROOTS, CONFIGURATION, WEB, "/v1/agent/connect/ca/roots"] {
        agent.get(path).expect(500, "Connect must be enabled in order to use this endpoint");
    }
}
