//! API gateways with their routes and certificates.

use std::collections::BTreeMap;

use rcgen::{CertifiedKey, KeyPair};
use serde_json::{Value, json};

use super::app::{Client, Load, ask_with_tls, expect, wait_for};
use super::gateways::secret_server;
use super::{Envoy, Host, ROOT, put, with_envoy};
use crate::harness::wait_until;

/// Runs the gateway `edge` with the token that the manual gives it.
fn gateway(host: &Host) -> Envoy {
    host.intend("edge", "*", "allow");
    let policy = json!({"TemplateName": "builtin/api-gateway", "TemplateVariables": {"Name": "edge"}});
    let token = put(&host.agent, "/v1/acl/token", &json!({"TemplatedPolicies": [policy]})).json()["SecretID"].take();
    host.envoy(&[
        "-gateway=api",
        "-register",
        "-service=edge",
        "-token",
        token.as_str().expect("a new token has a secret"),
    ])
}

fn listen(host: &Host, listeners: Value) {
    host.write(json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners}));
}

fn route(host: &Host, name: &str, hosts: &[&str], rules: Value) {
    host.write(
        json!({"Kind": "http-route", "Name": name, "Parents": [{"Name": "edge"}], "Hostnames": hosts, "Rules": rules}),
    );
}

fn path(how: &str, value: &str) -> Value {
    json!({"Path": {"Match": how, "Value": value}})
}

#[test]
fn requests_follow_the_most_specific_rule() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        let _proxies = [gateway(&host), host.service("api", json!({})), host.service("web", json!({}))];
        listen(&host, json!([{"Name": "http", "Port": 9000, "Protocol": "http"}]));
        route(&host, "all", &[], json!([{"Services": [{"Name": "web"}]}]));
        let load = Load::start(host.at(9000));

        let (to_api, named) =
            (json!([{"Name": "api"}]), |how, name, value| json!([{"Match": how, "Name": name, "Value": value}]));
        let filters = json!({"URLRewrite": {"Path": "/v2/"}, "Headers": [{"Set": {"x-by": "rule"}, "Add": {"x-rule": "1"}, "Remove": ["x-private"]}],
            "TimeoutFilter": {"RequestTimeout": "20s"}, "RetryFilter": {"NumRetries": 2, "RetryOnStatusCodes": [503]}});
        route(
            &host,
            "api",
            &[],
            json!([
                {"Matches": [path("prefix", "/api/")], "Filters": filters, "Services": [{"Name": "api", "Filters": {"Headers": [{"Set": {"x-by": "service"}}]}}]},
                {"Matches": [path("regex", "/[0-9]+"), {"Method": "delete", "Path": path("exact", "/x")["Path"]}], "Services": to_api},
                {"Matches": [{"Headers": named("suffix", "x-team", "blue")}, {"Query": named("exact", "v", "2")}], "Services": to_api},
                {"Matches": [path("prefix", "/guarded")], "Filters": {"ExtAuthz": {"Enabled": true}}, "Services": to_api},
                {"Matches": [path("prefix", "/nowhere")]},
            ]),
        );
        route(&host, "named", &["API.example"], json!([{"Matches": [path("exact", "/")], "Services": to_api}]));
        wait_for(host.at(9000), "GET /\nhost: api.example:443", "200 api");
        wait_for(host.at(9000), "GET /api/a", "200 api GET /v2/a");
        let seen = expect(host.at(9000), "GET /api/a\nx-private: 1", "200");
        assert!(seen.contains("x-by: service") && seen.contains("x-rule: 1") && !seen.contains("x-private"), "{seen}");
        for (request, answer) in [
            ("GET /12", "200 api"),
            ("DELETE /x", "200 api"),
            ("GET /x", "200 web"),
            ("GET /\nx-team: dark-blue", "200 api"),
            ("GET /?v=2", "200 api"),
            ("GET /?v=3", "200 web"),
            ("GET /guarded", "503"),
            ("GET /api/../guarded", "503"),
            ("GET /nowhere", "503"),
            ("GET /other\nhost: api.example", "404"),
        ] {
            expect(host.at(9000), request, answer);
        }
        host.agent.delete("/v1/config/http-route/api").header("X-Consul-Token", ROOT).status(200);
        wait_for(host.at(9000), "GET /api/a", "200 web");
        load.changes("200 web", "200 web");

        let script = "function envoy_on_request(request) request:headers():add('x-lua', 'ran') end";
        let lua = json!({"Name": "builtin/lua", "Arguments": {"ProxyType": "api-gateway", "Listener": "outbound", "Script": script}});
        host.write(json!({"Kind": "service-defaults", "Name": "edge", "EnvoyExtensions": [lua]}));
        wait_until("the script runs", || Client::connect(host.at(9000)).ask("GET /").contains("x-lua: ran"));
    });
}

#[test]
fn weights_and_splitters_divide_the_requests() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        let _proxies = (gateway(&host), ["a", "b", "c"].map(|name| host.service(name, json!({}))));
        listen(&host, json!([{"Name": "http", "Port": 9000, "Protocol": "http"}]));
        let splits = json!([{"Weight": 50, "Service": "b"}, {"Weight": 50, "Service": "c"}]);
        host.write(json!({"Kind": "service-splitter", "Name": "b", "Splits": splits}));
        route(&host, "all", &[], json!([{"Services": [{"Name": "a", "Weight": 3}, {"Name": "b", "Weight": 1}]}]));
        ["200 a", "200 b", "200 c"].into_iter().for_each(|answer| wait_for(host.at(9000), "GET /", answer));
        let (mut client, mut counts) = (Client::connect(host.at(9000)), BTreeMap::new());
        for _ in 0..800 {
            *counts.entry(client.ask("GET /")[..5].to_owned()).or_insert(0_u32) += 1;
        }
        // The margin is more than six standard deviations.
        let is_near = counts.values().zip([600, 100, 100]).all(|(count, expected)| count.abs_diff(expected) < 80);
        assert!(is_near && counts.len() == 3, "{counts:?}");

        let services = json!([{"Name": "a", "Weight": 0}, {"Name": "c"}]);
        let rule =
            json!({"Matches": [path("prefix", "/v1")], "Filters": {"URLRewrite": {"Path": "/"}}, "Services": services});
        route(&host, "all", &[], json!([rule]));
        wait_for(host.at(9000), "GET /v1", "200 c GET / ");
        (0..50).for_each(|_| drop(expect(host.at(9000), "GET /v1/count", "200 c GET /count ")));
    });
}

fn issue(host: &str) -> CertifiedKey<KeyPair> {
    rcgen::generate_simple_self_signed([host.to_owned()]).expect("the name is valid")
}

#[track_caller]
fn wait_for_tls(host: &Host, port: u16, name: &str, certificate: &rcgen::Certificate) {
    wait_until(&format!("port {port} answers with the certificate for {name}"), || {
        ask_with_tls(host.at(port), name, certificate).is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    });
}

#[test]
fn listeners_present_their_certificates() {
    with_envoy(|net| {
        let (host, (cluster, [from_server])) = (Host::server(net), secret_server(["sds.example"]));
        host.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"envoy_extra_static_clusters_json": cluster}}));
        host.write(json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
        let (edge, _api, _db) = (gateway(&host), host.service("api", json!({})), host.service("db", json!({})));
        let store = |own: &CertifiedKey<KeyPair>| {
            host.write(json!({"Kind": "inline-certificate", "Name": "a", "Certificate": own.cert.pem(), "PrivateKey": own.signing_key.serialize_pem()}));
        };
        let (inline, file) = (issue("a.example"), issue("b.example"));
        store(&inline);
        let paths = [
            host.home.write("b.pem", &file.cert.pem()),
            host.home.write("b-key.pem", &file.signing_key.serialize_pem()),
        ];
        host.write(
            json!({"Kind": "file-system-certificate", "Name": "b", "Certificate": paths[0], "PrivateKey": paths[1]}),
        );
        let both = json!({"Certificates": [{"Name": "a"}, {"Kind": "file-system-certificate", "Name": "b"}], "MinVersion": "TLSv1_2"});
        listen(
            &host,
            json!([
                {"Name": "https", "Port": 9000, "Protocol": "http", "Hostname": "*.example", "TLS": both},
                {"Name": "sds", "Port": 9001, "Protocol": "http", "TLS": {"SDS": {"ClusterName": "sds", "CertResource": "sds.example"}}},
                {"Name": "tcp", "Port": 9002, "Protocol": "tcp"},
                {"Name": "leaf", "Port": 9003, "Protocol": "tcp", "TLS": {"MinVersion": "TLSv1_3"}},
            ]),
        );
        route(&host, "all", &[], json!([{"Services": [{"Name": "api"}]}]));
        let tcp_route = |name| {
            host.write(
                json!({"Kind": "tcp-route", "Name": name, "Parents": [{"Name": "edge"}], "Services": [{"Name": "db"}]}),
            )
        };
        tcp_route("db");
        wait_for_tls(&host, 9000, "a.example", &inline.cert);
        wait_for_tls(&host, 9000, "b.example", &file.cert);
        wait_for_tls(&host, 9001, "sds.example", &from_server);
        wait_for(host.at(9002), "GET /", "200 db");
        for port in [9000, 9001, 9003] {
            expect(host.at(port), "GET /\nhost: a.example", "closed");
        }

        let (updates, renewed, replaced) = (edge.stat("listener_modified"), issue("a.example"), issue("b.example"));
        store(&renewed);
        wait_for_tls(&host, 9000, "a.example", &renewed.cert);
        for (path, text) in paths.iter().zip([replaced.cert.pem(), replaced.signing_key.serialize_pem()]) {
            std::fs::rename(host.home.write("new.pem", &text), path).unwrap();
        }
        wait_for_tls(&host, 9000, "b.example", &replaced.cert);
        assert_eq!(edge.stat("listener_modified"), updates);

        tcp_route("second");
        wait_until("the port with two routes is closed", || {
            !edge.admin.get("/listeners").send().text().contains(":9002")
        });
        host.agent.delete("/v1/config/inline-certificate/a").header("X-Consul-Token", ROOT).status(200);
        wait_until("the port without its certificate is closed", || {
            !edge.admin.get("/listeners").send().text().contains(":9000")
        });
    });
}
