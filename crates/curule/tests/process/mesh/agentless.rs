//! Proxies that are only in the catalog, and get their configuration from a server.

use serde_json::json;

use super::app::{App, expect, wait_for};
use super::{Envoy, Host, ROOT, put, with_envoy};
use crate::harness::wait_until;

const NODE: &str = "kube-virtual";

/// Registers a sidecar in the catalog, and runs it with a token that has these further rules.
fn pod(host: &Host, service: &str, port: u16, mut proxy: serde_json::Value, rules: &str) -> Envoy {
    let (id, app) = (format!("{service}-sidecar"), App::start(service));
    proxy["DestinationServiceName"] = json!(service);
    (proxy["LocalServiceAddress"], proxy["LocalServicePort"]) = (json!(app.address.ip()), json!(app.address.port()));
    let sidecar = json!({"ID": id, "Service": id, "Kind": "connect-proxy", "Port": port, "Proxy": proxy});
    put(&host.agent, "/v1/catalog/register", &json!({"Node": NODE, "Address": "10.7.0.1", "Service": sidecar}));
    put(&host.agent, "/v1/acl/policy", &json!({"Name": service, "Rules": rules}));
    let token = json!({"ServiceIdentities": [{"ServiceName": service}], "Policies": [{"Name": service}]});
    let token = put(&host.agent, "/v1/acl/token", &token).json()["SecretID"].take();
    host.envoy(&["-node-name", NODE, "-proxy-id", &id, "-token", token.as_str().expect("a new token has a secret")])
}

fn endpoints(envoy: &Envoy) -> u64 {
    envoy.stat("cluster.api.*membership_total")
}

#[test]
fn a_server_configures_them_with_what_each_token_may_read() {
    with_envoy(|net| {
        let host = Host::server(net);
        let upstream = |port| json!({"Upstreams": [host.upstream("api", port)]});
        let hides = |node: &str| format!(r#"node "{node}" {{ policy = "deny" }}"#);
        let api = pod(&host, "api", 21000, json!({}), "");
        let web = pod(&host, "web", 21001, upstream(9001), "");
        let restricted = pod(&host, "restricted", 21002, upstream(9002), &hides("secret"));
        expect(host.at(9001), "GET /", "closed");
        host.intend("*", "api", "allow");
        [9001, 9002].into_iter().for_each(|port| wait_for(host.at(port), "GET /", "200 api"));

        // Both proxies have shared one watch so far.
        let proxy = json!({"DestinationServiceName": "api"});
        let service = json!({"Service": "api-sidecar", "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy});
        for node in ["secret", "public"] {
            let address = format!("10.7.1.{}", node.as_bytes()[0]);
            put(&host.agent, "/v1/catalog/register", &json!({"Node": node, "Address": address, "Service": service}));
        }
        wait_until("each has the instances that it may see", || [&web, &restricted].map(endpoints) == [3, 2]);
        assert!(!restricted.admin.get("/clusters").status(200).text().contains("10.7.1.115"));
        let policy = host.agent.get("/v1/acl/policy/name/web").header("X-Consul-Token", ROOT).json();
        let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
        put(&host.agent, &path, &json!({"Name": "web", "Rules": hides("secret") + "\n" + &hides("public")}));
        wait_until("a changed policy hides instances", || endpoints(&web) == 1);

        host.use_http();
        wait_until("central defaults apply", || {
            api.admin.get("/config_dump").status(200).text().contains("http_connection_manager")
        });
        put(&host.agent, "/v1/catalog/deregister", &json!({"Node": NODE, "ServiceID": "web-sidecar"}));
        wait_until("the stream ends", || host.home.log().contains(r#"is registered on node \"kube-virtual\""#));
    });
}
