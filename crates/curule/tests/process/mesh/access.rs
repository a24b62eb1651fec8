//! Access rules never go back and never freeze.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;

use super::app::{Client, expect, wait_for};
use super::peering::{cluster, export};
use super::{Host, ROOT, with_envoy};
use crate::faults::peering::connect;
use crate::harness::{Home, wait_until, wait_within};
use crate::netns::{Net, separate};

#[test]
fn intentions_apply_while_envoy_rejects_the_listener() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.intend("web", "db", "allow");
        let mut db = host.service("db", json!({}));
        // With HTTP, the caller's proxy would keep its connection.
        let mut upstream = host.upstream("db", 9000);
        upstream["Config"] = json!({"protocol": "tcp"});
        let _web = host.service("web", json!({"Upstreams": [upstream]}));
        wait_for(host.at(9000), "GET /", "200 db");
        // The new listener waits for its rules without asking for them.
        let listeners = db.stat("listener_modified");
        host.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"xds_fetch_timeout_ms": 3_600_000}}));
        wait_until("the listener is replaced", || {
            db.stat("listener_modified") > listeners && db.stat("listeners_warming") == 0
        });
        wait_until("the old one is drained", || db.stat("filter_chains_draining") + db.stat("listeners_draining") == 0);
        let mut open = Client::connect(host.at(9000));
        assert!(open.ask("GET /").starts_with("200"));
        host.intend("web", "db", "deny");
        wait_until("the open connection is drained", || open.ask("GET /") == "closed");

        let broken = json!([{"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": "not Lua"}}]);
        // Envoy keeps its listener for TCP.
        host.write(json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http", "EnvoyExtensions": broken}));
        db.await_rejection();
        host.intend("web", "db", "allow");
        wait_for(host.at(9000), "GET /", "200 db");
        host.intend("web", "db", "deny");
        wait_until("it is denied again", || !Client::connect(host.at(9000)).ask("GET /").starts_with("200"));
    });
}

#[test]
fn intentions_apply_after_a_redirect_to_a_peer_was_undone_at_once() {
    with_envoy(|net| {
        let (near, far) = (cluster(net, 1), cluster(net, 2));
        connect((&near.agent, "near"), (&far.agent, "far"));
        export(&far, &["db"]);
        near.intend("web", "api", "allow");
        let api = near.service("api", json!({"Upstreams": [near.upstream("db", 9001)]}));
        let web = near.service("web", json!({"Upstreams": [near.upstream("api", 9000), near.upstream("db", 9002)]}));
        wait_for(near.at(9000), "GET /", "200 api");

        // This Envoy asks for the roots of the peer when its plan no longer has them. The other one shows the plan.
        api.signal(Signal::SIGSTOP);
        let uses_peer = || web.admin.get("/clusters").status(200).text().contains("external.far");
        near.write(json!({"Kind": "service-resolver", "Name": "db", "Redirect": {"Service": "db", "Peer": "far"}}));
        wait_until("the redirect is planned", uses_peer);
        near.write(json!({"Kind": "service-resolver", "Name": "db"}));
        wait_until("the redirect is undone", || !uses_peer());
        api.signal(Signal::SIGCONT);

        near.intend("web", "api", "deny");
        wait_for(near.at(9000), "GET /", "closed");
    });
}

fn three_servers(net: &Net) -> [Host; 3] {
    let start = |number| {
        let home = Home::bare().flag(format!("-node=s{number}")).flag("-server").flag("-bootstrap-expect=3");
        let data = format!("-data-dir={}", home.data_dir().display());
        let home = home.flag(data).flag("-retry-join=10.7.0.1").flag("-retry-interval=1s");
        Host::launch(net.node(number), home.config("performance { raft_multiplier = 2 }"))
    };
    let servers = [1, 2, 3].map(start);
    servers.iter().for_each(Host::await_leader);
    wait_until("all servers vote", || servers[0].agent.get("/v1/status/peers").json()[2].is_string());
    servers
}

#[test]
fn a_server_that_is_cut_off_does_not_undo_a_deny() {
    with_envoy(|net| {
        let [behind, other, _third] = three_servers(net);
        let mut client = Host::client(net, 4);
        other.use_http();
        other.intend("web", "api", "allow");
        let _api = client.service("api", json!({}));
        let _web = client.service("web", json!({"Upstreams": [client.upstream("api", 9000)]}));
        wait_for(client.at(9000), "GET /", "200 api");
        let intentions = || behind.agent.get("/v1/config/service-intentions/api?stale").header("X-Consul-Token", ROOT);
        wait_until("the server has the old intention", || intentions().send().code == 200);

        separate(&[&behind.node]);
        let deny = json!({"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "web", "Action": "deny"}]});
        wait_until("the others store the deny", || {
            other.agent.put_json("/v1/config", &deny).header("X-Consul-Token", ROOT).send().code == 200
        });
        wait_for(client.at(9000), "GET /", "403");

        // The agent starts again, and reaches only the old server.
        client.agent.signal(Signal::SIGKILL);
        client.agent.wait();
        separate(&[&client.node]);
        let known = client.home.log().len();
        client.agent = client.home.start_alone();
        // It may first try both lost servers, and then waits for a leader.
        wait_within(Duration::from_secs(90), "the agent has tried to read the intentions", || {
            expect(client.at(9000), "GET /", "403");
            client.home.log()[known..].contains("failed to read data for a proxy")
        });
        let caller = json!({"Target": "api", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/web"});
        let authorize =
            client.agent.post("/v1/agent/connect/authorize", caller.to_string()).header("X-Consul-Token", ROOT);
        authorize.status(500);
        expect(client.at(9000), "GET /", "403");
    });
}
