//! Traffic between peered clusters. `near` runs the clients, and `far` exports its services.

use serde_json::{Value, json};

use super::app::{App, Client, Load, expect, wait_for};
use super::{Envoy, Host, ROOT, put, with_envoy};
use crate::faults::peering::{await_state, connect};
use crate::harness::{Home, wait_until};
use crate::netns::Net;

pub(super) fn cluster(net: &Net, number: u8) -> Host {
    Host::start(
        net.node(number),
        Home::durable().flag("-grpc-tls-port=8503").config(r#"addresses { grpc_tls = "0.0.0.0" }"#),
    )
}

/// With the permissions that the manual lists.
pub(super) fn gateway(host: &Host) -> Envoy {
    let rules = r#"mesh = "write" peering = "read" service "mesh-gateway" { policy = "write" }
        service_prefix "" { policy = "read" } node_prefix "" { policy = "read" } agent_prefix "" { policy = "read" }"#;
    put(&host.agent, "/v1/acl/policy", &json!({"Name": "gateway", "Rules": rules}));
    let token = put(&host.agent, "/v1/acl/token", &json!({"Policies": [{"Name": "gateway"}]})).json();
    host.envoy(&["-gateway=mesh", "-register", "-token", token["SecretID"].as_str().expect("it has a secret")])
}

pub(super) fn export(far: &Host, names: &[&str]) {
    let services: Value = names.iter().map(|name| json!({"Name": name, "Consumers": [{"Peer": "near"}]})).collect();
    far.write(json!({"Kind": "exported-services", "Name": "default", "Services": services}));
}

pub(super) fn allow(far: &Host, source: &str, destination: &str) {
    let sources = json!([{"Name": source, "Peer": "near", "Action": "allow"}]);
    far.write(json!({"Kind": "service-intentions", "Name": destination, "Sources": sources}));
}

fn upstream(near: &Host, name: &str, port: u16) -> Value {
    let mut upstream = near.upstream(name, port);
    upstream["DestinationPeer"] = json!("far");
    upstream
}

#[test]
fn exports_and_intentions_decide() {
    with_envoy(|net| {
        let (near, far) = (cluster(net, 1), cluster(net, 2));
        far.write(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
        let _far = [gateway(&far), far.service("api", json!({})), far.service("db", json!({}))];
        connect((&near.agent, "near"), (&far.agent, "far"));
        export(&far, &["api", "db"]);
        // This is about a service of `far` itself.
        far.intend("web", "*", "allow");
        let _web =
            near.service("web", json!({"Upstreams": [upstream(&near, "api", 9000), upstream(&near, "db", 9001)]}));
        wait_for(near.at(9000), "GET /", "403");
        expect(near.at(9001), "GET /", "closed");

        allow(&far, "web", "db");
        wait_for(near.at(9001), "GET /", "200 db");
        let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/open"}}]);
        let sources = json!([{"Name": "web", "Peer": "near", "Permissions": permissions}, {"Name": "admin", "Peer": "near", "Action": "allow"}]);
        far.write(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}));
        wait_for(near.at(9000), "GET /open", "200 api");
        let seen = expect(near.at(9000), "GET /open", "200 api");
        let header = seen.lines().find(|line| line.starts_with("x-forwarded-client-cert")).expect("it is forwarded");
        let forged = header.split(',').next().expect("it is not empty").replace("/svc/web", "/svc/admin");
        assert!(forged.ends_with("/svc/admin"), "{forged}");
        expect(near.at(9000), &format!("GET /closed\n{forged}"), "403");

        far.write(json!({"Kind": "mesh", "HTTP": {"SanitizeXForwardedClientCert": true}}));
        wait_until("the application sees no identity", || {
            let seen = Client::connect(near.at(9000)).ask("GET /open");
            seen.starts_with("200 api") && !seen.contains("x-forwarded-client-cert")
        });
        export(&far, &["api"]);
        wait_for(near.at(9001), "GET /", "closed");
    });
}

#[test]
fn only_gateways_connect_and_roots_rotate() {
    with_envoy(|net| {
        let (near, far) = (cluster(net, 1), cluster(net, 2));
        let gateways = [&near, &far].map(|host| {
            host.write(json!({"Kind": "mesh", "Peering": {"PeerThroughMeshGateways": true}}));
            host.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}, "MeshGateway": {"Mode": "local"}}));
            gateway(host)
        });
        connect((&near.agent, "near"), (&far.agent, "far"));
        assert!(gateways[1].stat("mesh_gateway_local_peering_server.*downstream_cx_total") > 0);
        export(&far, &["api"]);
        allow(&far, "web", "api");
        let proxies =
            [far.service("api", json!({})), near.service("web", json!({"Upstreams": [upstream(&near, "api", 9000)]}))];
        let load = Load::start(near.at(9000));
        assert!(gateways[0].stat("mesh_gateway_remote_peered.*downstream_cx_total") > 0);
        for (host, proxy) in [&far, &near].into_iter().zip(&proxies) {
            let (first, config) = (proxy.leaf(), json!({"PrivateKeyType": "ec", "PrivateKeyBits": 384}));
            put(&host.agent, "/v1/connect/ca/configuration", &json!({"Provider": "consul", "Config": config}));
            wait_until("the leaf has the new root", || {
                load.lost_nothing();
                proxy.leaf() != first
            });
            load.lost_nothing();
        }
        drop(load);
        // The new stream needs the new root.
        let Host { agent, home, .. } = &far;
        agent.signal(nix::sys::signal::Signal::SIGKILL);
        await_state(&near.agent, "far", "FAILING");
        wait_for(near.at(9000), "GET /", "200 api");
        let _restarted = home.start();
        await_state(&near.agent, "far", "ACTIVE");
    });
}

#[test]
fn a_resolver_fails_over_to_a_service_behind_a_terminating_gateway() {
    with_envoy(|net| {
        let (near, far) = (cluster(net, 1), cluster(net, 2));
        connect((&far.agent, "far"), (&near.agent, "near"));
        let app = App::start("api-far").address;
        let outside =
            json!({"Node": "outside", "Address": app.ip(), "Service": {"Service": "api", "Port": app.port()}});
        put(&far.agent, "/v1/catalog/register", &outside);
        far.write(json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "api"}]}));
        let flags = ["-gateway=terminating", "-register", "-service=out", "-address=10.7.0.2:8444", "-token", ROOT];
        let _far = [gateway(&far), far.envoy(&flags)];
        export(&far, &["api"]);
        allow(&far, "web", "api");
        near.intend("web", "api", "allow");
        near.write(
            json!({"Kind": "service-resolver", "Name": "api", "Failover": {"*": {"Targets": [{"Peer": "far"}]}}}),
        );
        let _near = [
            near.service("api-near", json!({})),
            near.service("web", json!({"Upstreams": [near.upstream("api", 9000)]})),
        ];
        wait_for(near.at(9000), "GET /", "200 api-near");
        near.maintain("api-near", true);
        wait_for(near.at(9000), "GET /", "200 api-far");
    });
}

#[test]
fn failover_passes_a_peer_whose_service_has_failed() {
    with_envoy(|net| {
        let [near, first, second] = [1, 2, 3].map(|number| cluster(net, number));
        let script = r#"function envoy_on_request(request)
          request:headers():replace("x-caller", request:streamInfo():dynamicMetadata():get("consul")["service"])
        end"#;
        let lua = json!([{"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": script}}]);
        let _proxies = [(&first, "first"), (&second, "second")].map(|(far, name)| {
            far.write(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http", "EnvoyExtensions": lua}));
            connect((&near.agent, "near"), (&far.agent, name));
            export(far, &["api"]);
            allow(far, "web", "api");
            [gateway(far), far.service(&format!("api-{name}"), json!({}))]
        });
        near.use_http();
        let failover = json!({"*": {"Targets": [{"Peer": "first"}, {"Peer": "second"}]}});
        near.write(json!({"Kind": "service-resolver", "Name": "api", "DefaultSubset": "good",
            "Subsets": {"good": {"OnlyPassing": true}}, "Failover": failover}));
        let _web = near.service("web", json!({"Upstreams": [near.upstream("api", 9000)]}));
        wait_for(near.at(9000), "GET /", "200 api-first");
        let forged = "GET /\nx-forwarded-client-cert: Hash=0;URI=spiffe://a.consul/ns/default/dc/dc1/svc/admin";
        assert!(expect(near.at(9000), forged, "200").contains("x-caller: web"));
        first.maintain("api-first", true);
        wait_for(near.at(9000), "GET /", "200 api-second");
    });
}
