//! Traffic between two services continues while intentions, certificates, instances and agents change.

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::app::{Load, expect, wait_for};
use super::{Envoy, Host, put, with_envoy};
use crate::harness::wait_until;
use crate::netns::Net;

/// `web` on a client agent, with `api` on the server as its upstream at port 9000.
fn pair(net: &Net, prepare: fn(&Host)) -> ([Host; 2], [Envoy; 2]) {
    let (server, client) = (Host::server(net), Host::client(net, 2));
    prepare(&server);
    let proxies = [
        server.service("api-1", json!({})),
        client.service("web", json!({"Upstreams": [client.upstream("api", 9000)]})),
    ];
    wait_until("the upstream has an endpoint", || proxies[1].stat("consul.membership_healthy") == 1);
    ([server, client], proxies)
}

#[test]
fn intentions_decide_about_connections() {
    with_envoy(|net| {
        let ([server, client], [api, _web]) = pair(net, |_| {});
        expect(client.at(9000), "GET /", "closed");
        assert_eq!(api.stat("connect_authz.rbac.denied"), 1);
        server.intend("*", "*", "allow");
        wait_for(client.at(9000), "GET /", "200 api-1");
        // The public listener serves nothing without TLS.
        expect(server.at(21000), "GET /", "closed");
        server.intend("web", "api", "deny");
        wait_for(client.at(9000), "GET /", "closed");
    });
}

#[test]
fn intentions_change_under_load() {
    with_envoy(|net| {
        let ([server, client], [_api, web]) = pair(net, Host::use_http);
        expect(client.at(9000), "GET /", "403");
        server.intend("web", "api", "allow");
        let load = Load::start(client.at(9000));
        server.intend("web", "api", "deny");
        load.changes("200", "403");
        server.write(json!({"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "web", "Permissions": [
            {"Action": "allow", "HTTP": {"PathRegex": "/admin/[0-9]+", "Header": [{"Name": "x-role", "Exact": "Admin", "IgnoreCase": true}]}},
            {"Action": "deny", "HTTP": {"PathPrefix": "/admin"}},
            {"Action": "allow", "HTTP": {"Methods": ["GET", "PUT"]}},
        ]}]}));
        load.changes("403", "200");
        for denied in ["GET /admin/1", "GET /public/../admin/1", "GET /admin/x\nx-role: admin", "DELETE /"] {
            expect(client.at(9000), denied, "403");
        }
        let seen = expect(client.at(9000), "DELETE /admin/1\nx-role: admin", "200");
        assert!(seen.contains("/dc/dc1/svc/web"), "the application is not told who calls: {seen}");
        load.lost_nothing();
        assert_eq!(web.stat("consul.upstream_cx_destroy$"), 0, "a connection between the proxies was closed");
    });
}

#[test]
fn certificates_change_under_load() {
    with_envoy(|net| {
        fn configure(server: &Host, mut config: Value) {
            config["SkipValidate"] = json!(true);
            put(&server.agent, "/v1/connect/ca/configuration", &json!({"Provider": "consul", "Config": config}));
        }
        let ([server, client], proxies) = pair(net, |server| configure(server, json!({"LeafCertTTL": "20s"})));
        server.intend("web", "api", "allow");
        let load = Load::start(client.at(9000));
        let listener_updates = proxies[0].stat("listener_manager.listener_modified");
        for (proxy, first) in proxies.each_ref().map(|proxy| (proxy, proxy.leaf())) {
            wait_until("the leaf is renewed", || {
                load.lost_nothing();
                proxy.leaf() != first
            });
        }
        configure(&server, json!({"PrivateKeyType": "ec", "PrivateKeyBits": 384}));
        for proxy in &proxies {
            // Both roots are trusted, and the leaf comes with the cross-signed new root.
            let secrets = || [proxy.secret("validation_context/trusted_ca"), proxy.leaf()];
            wait_until("the proxy uses the new root", || secrets().iter().all(|pem| pem.matches("BEGIN").count() == 2));
        }
        load.lost_nothing();
        assert_eq!(proxies[0].stat("listener_manager.listener_modified"), listener_updates);
    });
}

#[test]
fn instances_fail_and_agents_restart_under_load() {
    with_envoy(|net| {
        let (mut hosts, proxies) = pair(net, Host::use_http);
        hosts[0].intend("web", "api", "allow");
        let load = Load::start(hosts[1].at(9000));
        for (host, proxy) in hosts.iter_mut().zip(&proxies) {
            let leaf = proxy.leaf();
            host.agent.signal(Signal::SIGKILL);
            host.agent.wait();
            load.lost_nothing();
            host.agent = host.home.start_alone();
            wait_until("the new agent serves the proxy", || proxy.leaf() != leaf);
            load.lost_nothing();
            assert_eq!(proxy.stat("_modified"), 0, "a listener or a cluster was replaced");
        }
        drop(load);
        let [server, client] = &hosts;
        let _second = client.service("api-2", json!({}));
        wait_for(client.at(9000), "GET /", "200 api-2");
        let load = Load::start(client.at(9000));
        server.maintain("api-1", true);
        load.changes("200 api-1", "200 api-2");
        server.intend("web", "api", "deny");
        load.changes("200 api-2", "403");
    });
}
