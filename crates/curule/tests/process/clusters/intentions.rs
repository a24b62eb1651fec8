//! Intentions with ACLs, on client agents and across datacenters, and the permission to run code in proxies.

use conformance::{Agent, Call, Value, json};

use crate::clusters::cluster_acl::{ACL, ROOT, token};
use crate::clusters::datacenters::{federate, server};
use crate::fixture::client;
use crate::harness::{Home, Process, wait_until};
use crate::single::commands::run;

const TOKEN: &str = "X-Consul-Token";
const WEB_TO_DB: &str = "/v1/connect/intentions/exact?source=web&destination=db";

fn authorize(agent: &Agent, secret: &str) -> Call {
    let body = json!({"Target": "db", "ClientCertURI": "spiffe://x.consul/ns/default/dc/dc1/svc/web"});
    agent.post("/v1/agent/connect/authorize", body.to_string()).header(TOKEN, secret)
}

fn intention(agent: &Process, secret: &str, arguments: &str) -> (i32, String) {
    run(agent, secret, &["intention"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>())
}

#[test]
fn a_client_agent_applies_the_acl_rules_and_outlives_its_server() {
    let config = ACL.replace("\"0s\"", "\"30s\"");
    let servers = [server("dc1", "s1", &config, None)];
    let (_home, agent) = client("c1", &config, &servers);
    wait_until("the server answers", || agent.get(WEB_TO_DB).header(TOKEN, ROOT).send().code == 404);
    let owner = token(&agent, "owner", r#"service "db" { policy = "write" intentions = "write" }"#);
    let source = token(&agent, "source", r#"service "web" { policy = "write" intentions = "write" }"#);
    let blind = token(&agent, "blind", r#"service "db" { policy = "read" intentions = "deny" }"#);
    assert_eq!(authorize(&agent, &owner).json()["Authorized"], false, "the default policy of ACLs applies");
    authorize(&agent, &source).status(403);

    assert!(intention(&agent, &owner, "create web *").1.contains("Permission denied"));
    assert_eq!(intention(&agent, &owner, "create web db"), (0, "Created: web => db (allow)\n".into()));
    let stored = agent.get(WEB_TO_DB).header(TOKEN, &source).json();
    let by_id = format!("/v1/connect/intentions/{}", stored["ID"].as_str().expect("an id"));
    for path in [WEB_TO_DB, &by_id] {
        agent.put(path, r#"{"DestinationName": "web", "Action": "deny"}"#).header(TOKEN, &source).status(403);
        agent.delete(path).header(TOKEN, &source).status(403);
        agent.get(path).header(TOKEN, &blind).status(403);
    }
    agent.get("/v1/discovery-chain/db").header(TOKEN, &source).status(403);
    agent.put("/v1/internal/service-virtual-ip", r#"{"Service": "db"}"#).header(TOKEN, &owner).status(403);
    assert_eq!(intention(&agent, &blind, "list"), (2, "There are no intentions.\n".into()));
    assert!(intention(&agent, &blind, "match db").1.contains("Permission denied"));
    let explained = "Allowed\nDecided by the intention web => db (allow) with precedence 9\n";
    assert_eq!(intention(&agent, &owner, "check web db"), (0, explained.into()));
    assert_eq!(intention(&agent, &blind, "check web db"), (0, "Allowed\n".into()));
    assert_eq!(intention(&agent, &source, "check web db").0, 2);

    wait_until("the cache follows", || authorize(&agent, &owner).json()["Authorized"] == true);
    let [(_home, only)] = servers;
    only.crash();
    assert_eq!(authorize(&agent, &owner).json()["Authorized"], true);
}

#[test]
fn a_secondary_datacenter_writes_to_the_primary_and_keeps_the_ids() {
    let config = r#"primary_datacenter = "dc1" default_intention_policy = "deny""#;
    let ((_one, primary), (_two, secondary)) = (server("dc1", "a1", config, None), server("dc2", "b1", config, None));
    federate(&primary, &secondary);
    wait_until("the primary answers", || secondary.get("/v1/catalog/nodes?dc=dc1").send().code == 200);
    assert_eq!(authorize(&secondary, "").json(), json!({"Authorized": false, "Reason": "Default intention policy"}));
    assert_eq!(intention(&secondary, "", "check web db").0, 1);
    assert_eq!(intention(&secondary, "", "create -meta by=me web db").0, 0);
    wait_until("it is replicated", || secondary.get(WEB_TO_DB).send().code == 200);
    assert_eq!(intention(&secondary, "", "get web db"), intention(&primary, "", "get web db"));
}

#[test]
fn code_for_proxies_needs_mesh_write_unless_it_is_inherited() {
    let home = Home::dev().config(ACL);
    let agent = home.start_alone();
    let rules = r#"service_prefix "" { policy = "write" } node_prefix "" { policy = "write" }"#;
    let (plain, mesh) = (token(&agent, "plain", rules), token(&agent, "mesh", &format!("{rules} mesh = \"write\"")));
    let needs_mesh = |path: &str, body: Value| {
        agent.put_json(path, &body).header(TOKEN, &plain).send().contains("'mesh:write'");
        agent.put_json(path, &body).header(TOKEN, &mesh).status(200);
    };
    let lua = json!([{"Name": "builtin/lua", "Arguments": {"Script": "x", "Listener": "inbound"}}]);
    for mut proxy in [
        json!({"Config": {"Envoy_Bootstrap_JSON_tpl": "{}"}}),
        json!({"Upstreams": [{"DestinationName": "db", "LocalBindPort": 1, "Config": {"envoy_cluster_json": "{}"}}]}),
        json!({"EnvoyExtensions": lua}),
    ] {
        proxy["DestinationServiceName"] = json!("web");
        let service = |id| json!({"ID": id, "Service": id, "Kind": "connect-proxy", "Port": 2, "Proxy": proxy});
        needs_mesh("/v1/catalog/register", json!({"Node": "n", "Address": "127.0.0.1", "Service": service("a")}));
        needs_mesh("/v1/txn", json!([{"Service": {"Verb": "set", "Node": "n", "Service": service("b")}}]));
        needs_mesh(
            "/v1/agent/service/register",
            json!({"Name": "web", "Connect": {"SidecarService": {"Proxy": proxy}}}),
        );
    }
    let upstreams = json!({"Defaults": {"EnvoyListenerJSON": "{}"}});
    needs_mesh("/v1/config", json!({"Kind": "service-defaults", "Name": "other", "UpstreamConfig": upstreams}));
    needs_mesh("/v1/config", json!({"Kind": "service-defaults", "Name": "api", "EnvoyExtensions": lua}));
    needs_mesh(
        "/v1/config",
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"envoy_tracing_json": "{}"}}),
    );

    let inheriting = json!({"Name": "api", "Connect": {"SidecarService": {}}});
    agent.put_json("/v1/agent/service/register", &inheriting).header(TOKEN, &plain).status(200);
    wait_until("the merged proxy is in the catalog", || {
        let rows = agent.get("/v1/catalog/connect/api").header(TOKEN, ROOT).json();
        rows[0]["ServiceProxy"]["EnvoyExtensions"][0]["Name"] == "builtin/lua"
    });
}

#[test]
fn an_inline_certificate_must_match_its_key() {
    let home = Home::dev();
    let agent = home.start_alone();
    let [own, other] =
        ["a", "b"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate"));
    let write = |key: &rcgen::KeyPair| {
        let entry = json!({"Kind": "inline-certificate", "Name": "c", "Certificate": own.cert.pem(), "PrivateKey": key.serialize_pem()});
        agent.put_json("/v1/config", &entry)
    };
    write(&other.signing_key).expect(500, "tls: private key does not match public key");
    write(&own.signing_key).status(200);
    assert_eq!(agent.get("/v1/config/inline-certificate/c").json()["PrivateKey"], own.signing_key.serialize_pem());
}

#[test]
fn a_single_intention_cannot_have_a_pattern_that_envoy_rejects() {
    let home = Home::dev();
    let agent = home.start_alone();
    agent.put_json("/v1/config", &json!({"Kind": "service-defaults", "Name": "b", "Protocol": "http"})).status(200);
    let write = |pattern: &str| {
        let intention = json!({"Permissions": [{"Action": "deny", "HTTP": {"PathRegex": pattern}}]});
        agent.put_json("/v1/connect/intentions/exact?source=a&destination=b", &intention)
    };
    write("/(?!a)").status(500).contains("Envoy rejects the regular expression");
    write(r"/\C*").status(200);
}
