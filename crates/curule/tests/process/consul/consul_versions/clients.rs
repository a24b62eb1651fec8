//! A server and a client agent.

use conformance::{Value, json};
use nix::sys::signal::Signal;

use super::Program::{self, Consul1_7, Consul1_16, Curule};
use super::{
    Node, ROOT, may_write, only_healthy_instances_are_found, requests_that_would_change_their_meaning_are_refused,
};
use crate::clusters::tls::Authority;
use crate::faults::offline::count_saved;
use crate::harness::wait_until;

#[test]
fn curule_alone() {
    check(Curule, Curule);
}

#[test]
fn servers_of_1_7() {
    check(Consul1_7, Curule);
}

#[test]
fn clients_of_1_7() {
    check(Curule, Consul1_7);
}

/// Until the election, Consul's followers fail each call that they would forward.
#[test]
fn a_watcher_outlasts_the_death_of_consuls_leader() {
    let authority = Authority::new();
    let eager = json!({"autopilot": {"server_stabilization_time": "1ms"}});
    let Some(leader) = Node::start(Consul1_7, &authority, "dc1-server", &eager) else { return };
    let joining = |name| json!({"node_name": name, "bootstrap": false, "retry_join": [leader.lan]});
    let followers = ["s2", "s3"].map(|name| Node::start(Consul1_7, &authority, "dc1-server", &joining(name)).unwrap());
    let client = Node::start(Curule, &authority, "dc1-client", &joining("c1")).expect("it is built");

    let all_vote = |servers: &Vec<Value>| servers.iter().filter(|server| server["Voter"] == true).count() == 3;
    leader.wait_for("/v1/operator/raft/configuration", |raft| raft["Servers"].as_array().is_some_and(all_vote));
    client.write("PUT /v1/kv/a", json!(1));
    let index = client.agent.get("/v1/kv/a").status(200).index();

    leader.agent.signal(Signal::SIGKILL);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| client.agent.get(format!("/v1/kv/a?raw&index={index}")).expect(200, "2"));
        wait_until("there is a new leader", || followers[0].send(ROOT, "PUT /v1/kv/a", &json!(2)).code == 200);
        watcher.join().expect("it has the change");
    });
}

/// Consul would apply the result after the thaw, also on top of a newer one.
#[test]
fn a_result_waits_for_a_frozen_server() {
    let authority = Authority::new();
    let alone = json!({"autopilot": {"server_stabilization_time": "1h", "cleanup_dead_servers": false}});
    let Some(leader) = Node::start(Consul1_7, &authority, "dc1-server", &alone) else { return };
    let second = json!({"node_name": "follower", "bootstrap": false, "retry_join": [leader.lan]});
    let follower = Node::start(Consul1_7, &authority, "dc1-server", &second).expect("it is installed");

    // A client agent chooses its server at random.
    let has_waited = |number: u32| {
        let name = format!("c{number}");
        let acl = json!({"token_ttl": "1h", "policy_ttl": "1h", "role_ttl": "1h"});
        let config = json!({"node_name": name, "retry_join": [follower.lan], "acl": acl});
        let client = Node::start(Curule, &authority, "dc1-client", &config).expect("it is built");
        let checks = format!("/v1/health/checks/{name}");
        let service = json!({"Name": name, "Check": {"TTL": "1h", "Status": "passing"}});
        client.write("PUT /v1/agent/service/register", service);
        leader.wait_for(&checks, |checks| checks[0]["Status"] == "passing");

        follower.agent.signal(Signal::SIGSTOP);
        client.write(&format!("PUT /v1/agent/check/fail/service:{name}"), json!({}));
        let status = leader.agent.get(&checks).json()[0]["Status"].take();
        follower.agent.signal(Signal::SIGCONT);

        leader.wait_for(&checks, |checks| checks[0]["Status"] == "critical");
        status == "passing"
    };
    assert!((0..20).any(has_waited), "each result has gone to the other server");
}

pub(super) fn check(server: Program, client: Program) {
    let authority = Authority::new();
    let Some(server) = Node::start(server, &authority, "dc1-server", &json!({})) else { return };
    let Some(client) = Node::start(client, &authority, "dc1-client", &json!({"retry_join": [server.lan]})) else {
        return;
    };
    if client.program == Curule {
        a_deleted_token_loses_its_saved_answers(&server, &client);
    }
    only_healthy_instances_are_found(&server, "dc1", &client);
    tokens_have_their_permissions(&server, &client);
    if server.program != Consul1_16 {
        legacy_tokens_work(&server, &client);
    }
    proxies_get_intentions_and_defaults(&client);
    assert!(client.agent.get("/v1/snapshot").header("X-Consul-Token", ROOT).status(200).index() > 1);
    client.wait_for("/v1/operator/autopilot/health", |health| health["Servers"][0]["SerfStatus"] == "alive");
    if server.program != Consul1_7 {
        assert_eq!(client.agent.get("/v1/catalog/services?filter=Node==passing").json(), json!({"web": []}));
    }
    if server.program == Curule {
        a_timeline_with_an_agent_of_consul_is_partial(&server, &client);
    }
    if client.program == Curule {
        intentions_are_found_by_names(&client);
        requests_that_would_change_their_meaning_are_refused(&client, server.program);
        let service = json!({"Name": "a", "Ports": [{"Name": "a", "Port": 80, "Default": true}]});
        client.send(ROOT, "PUT /v1/agent/service/register", &service).status(if server.program == Curule {
            200
        } else {
            500
        });
    }
}

fn a_deleted_token_loses_its_saved_answers(server: &Node, client: &Node) {
    let token = server.write("PUT /v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": "job"}]})).json();
    let secret = token["SecretID"].as_str().expect("a secret");
    wait_until("its answer is saved", || {
        client.send(secret, "GET /v1/catalog/nodes?stale", &json!({}));
        count_saved(&client.home, b"expires") == 1
    });

    server.write(&format!("DELETE /v1/acl/token/{}", token["AccessorID"].as_str().expect("an ID")), json!({}));
    wait_until("its answer is gone", || count_saved(&client.home, b"expires") == 0);
}

fn a_timeline_with_an_agent_of_consul_is_partial(server: &Node, client: &Node) {
    client.write("PUT /v1/agent/service/register", json!({"Name": "watched"}));
    server.wait_for("/v1/catalog/service/watched", |instances| instances[0].is_object());

    let timeline = server.write("GET /v1/service-history/watched", json!({})).json();
    assert_eq!(timeline["Partial"], client.program != Curule, "{timeline}");
}

fn tokens_have_their_permissions(server: &Node, client: &Node) {
    let token = client.token_with_role();
    assert_eq!(["in-dc1", "in-dc2", "identity"].map(|name| client.may_register(&token, name)), [true, false, true]);
    assert!(client.may_register(&client.token(json!({"Local": true, "Policies": [{"Name": "dc1"}]})), "in-dc1"));
    assert!(!client.may_register("anonymous", "in-dc1") && !client.may_register("unknown", "in-dc1"));
    if server.program == Curule {
        let token = server.token(json!({
            "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "templated"}}],
            "NodeIdentities": [{"NodeName": "dc1-client", "Datacenter": "dc1"}],
        }));
        assert!(client.may_register(&token, "templated") && !client.may_register(&token, "other"));
        client.send(&token, "PUT /v1/agent/check/register", &json!({"Name": "node", "TTL": "1h"})).status(200);
    }
}

fn intentions_are_found_by_names(client: &Node) {
    let path = "/v1/connect/intentions/exact?source=a&destination=b";
    for action in ["allow", "deny"] {
        client.write(&format!("PUT {path}"), json!({"Action": action}));
        assert_eq!(client.agent.get(path).json()["Action"], action);
    }
    client.agent.delete(path).status(200);
    client.agent.get(path).status(404);
}

fn legacy_tokens_work(server: &Node, client: &Node) {
    server.write("PUT /v1/acl/create", json!({"ID": "old", "Rules": may_write("old")}));
    server.write("PUT /v1/acl/create", json!({"ID": "boss", "Type": "management"}));
    assert!(client.may_register("old", "older") && !client.may_register("old", "new"));
    assert!(client.may_register("boss", "new"));
    if client.program != Consul1_16 {
        for path in ["/v1/acl/list", "/v1/acl/info/old"] {
            client.wait_for(path, |tokens| {
                tokens
                    .as_array()
                    .expect("a list of tokens")
                    .iter()
                    .any(|token| token["ID"] == "old" && token["Rules"] == may_write("old"))
            });
        }
        client.send("old", "GET /v1/acl/list", &json!({})).status(403);
    }
}

fn proxies_get_intentions_and_defaults(client: &Node) {
    for (source, action) in [("*", "allow"), ("bad", "deny")] {
        client.write(
            "POST /v1/connect/intentions",
            json!({"SourceName": source, "DestinationName": "db", "Action": action}),
        );
    }
    client.wait_for_decision("good", true);
    client.wait_for_decision("bad", false);
    client.write("PUT /v1/config", json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"}));
    client.write("PUT /v1/config", json!({"Kind": "service-defaults", "Name": "good", "Protocol": "grpc"}));
    let proxy = json!({"Name": "proxy", "Kind": "connect-proxy", "Port": 1,
        "Proxy": {"DestinationServiceName": "good", "DestinationServiceID": "good",
            "Upstreams": [{"DestinationName": "db", "LocalBindPort": 2}]}});
    client.write("PUT /v1/agent/service/register", proxy);
    client.wait_for("/v1/agent/service/proxy", |proxy| {
        proxy["Proxy"]["Config"]["protocol"] == "grpc" && proxy["Proxy"]["Upstreams"][0]["Config"]["protocol"] == "http"
    });
    client.wait_for("/v1/agent/connect/ca/leaf/good", |leaf| leaf["Service"] == "good");
}
