//! Exposed paths, overrides, extensions and metrics.

use std::process::Command;

use serde_json::json;

use super::app::{App, expect, wait_for};
use super::{Host, ROOT, put, with_envoy};
use crate::harness::{Home, wait_until};

#[test]
fn paths_and_checks_are_exposed() {
    with_envoy(|net| {
        let (host, admin) = (Host::server(net), App::start("admin").address.port());
        let path = json!({"Path": "/metrics", "LocalPathPort": admin, "ListenerPort": 9100});
        let _api = host.service("api", json!({"Expose": {"Checks": true, "Paths": [path]}}));
        expect(host.at(9100), "GET /metrics", "200 admin");
        expect(host.at(9100), "GET /other", "404");
        // Nothing listens on the agent's own loopback address: only the proxy reaches the application.
        let check = json!({"Name": "c", "ServiceID": "api", "HTTP": format!("http://127.0.0.1:{admin}/health"), "Interval": "1s"});
        put(&host.agent, "/v1/agent/check/register", &check);
        let shown = || host.agent.get("/v1/agent/checks").header("X-Consul-Token", ROOT).json()["c"].take();
        wait_until("the check passes", || shown()["Status"] == "passing");
        assert_eq!(shown()["ExposedPort"], 21500);
        expect(host.at(21500), "GET /health", "closed");
        put(&host.agent, "/v1/agent/service/deregister/api-sidecar-proxy", &json!(null));
        wait_until("the check runs directly again", || shown()["Status"] == "critical");
    });
}

#[test]
fn a_custom_listener_enforces_intentions() {
    with_envoy(|net| {
        let host = Host::server(net);
        let filter = |name: &str| format!("type.googleapis.com/envoy.extensions.filters.{name}");
        let listener = json!({
            "@type": "type.googleapis.com/envoy.config.listener.v3.Listener", "name": "custom",
            "address": {"socketAddress": {"address": "0.0.0.0", "portValue": 21000}},
            "defaultFilterChain": {"filters": [{"name": "http", "typedConfig": {
                "@type": filter("network.http_connection_manager.v3.HttpConnectionManager"), "statPrefix": "custom",
                "routeConfig": {"virtualHosts": [{"name": "all", "domains": ["*"],
                    "routes": [{"match": {"prefix": "/"}, "route": {"cluster": "local_app"}}]}]},
                "httpFilters": [
                    // The agent has no definition of this filter.
                    {"name": "fault", "typedConfig": {"@type": filter("http.fault.v3.HTTPFault"),
                        "abort": {"httpStatus": 418, "percentage": {"numerator": 100}}}},
                    {"name": "router", "typedConfig": {"@type": filter("http.router.v3.Router")}},
                ],
            }}]},
        });
        let (app, token) = host.register("api", json!({}));
        let proxy = json!({"Config": {"protocol": "http", "envoy_public_listener_json": listener.to_string()}});
        let sidecar = json!({"Proxy": proxy, "Check": {"AliasService": "api"}});
        put(
            &host.agent,
            "/v1/agent/service/register",
            &json!({"Name": "api", "Port": app.address.port(), "Connect": {"SidecarService": sidecar}}),
        );
        let _api = host.envoy(&["-sidecar-for=api", "-token", &token]);
        let _web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        wait_for(host.at(9000), "GET /", "403");
        host.intend("web", "api", "allow");
        wait_for(host.at(9000), "GET /", "418");
    });
}

/// Serves gRPC over TLS on port 8503, with certificates from the `tls` commands.
fn with_grpc_tls(home: Home) -> Home {
    for line in ["tls ca create", "tls cert create -server"] {
        let output = Command::new(env!("CARGO_BIN_EXE_curule")).args(line.split(' ')).current_dir(home.path()).output();
        assert!(output.is_ok_and(|output| output.status.success()), "{line}");
    }
    let [cert, key] = ["dc1-server-consul-0.pem", "dc1-server-consul-0-key.pem"].map(|name| home.path().join(name));
    home.flag("-grpc-tls-port=8503").config(&format!("tls {{ grpc {{ cert_file = {cert:?} key_file = {key:?} }} }}"))
}

#[test]
fn central_settings_reach_envoy() {
    with_envoy(|net| {
        let home = with_grpc_tls(Home::durable());
        let host = Host::start(net.node(1), home);
        let [log, ca] =
            ["access.log", "consul-agent-ca.pem"].map(|name| host.home.path().join(name).display().to_string());
        host.intend("web", "api", "allow");
        host.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"},
            "AccessLogs": {"Enabled": true, "Type": "file", "Path": log}}));
        host.write(json!({"Kind": "mesh", "TLS": {"Outgoing": {"TLSMinVersion": "TLSv1_3"},
            "Incoming": {"TLSMinVersion": "TLSv1_2", "ECDHCurves": ["X25519MLKEM768"],
                "CipherSuites": ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]}}}));
        let script = "function envoy_on_request(request) request:headers():add('x-lua', 'ran') end";
        let lua = json!({"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": script}});
        host.write(
            json!({"Kind": "service-defaults", "Name": "api", "MaxInboundConnections": 50, "EnvoyExtensions": [lua]}),
        );
        host.write(json!({"Kind": "service-defaults", "Name": "web", "Protocol": "grpc", "Mode": "transparent",
            "BalanceInboundConnections": "exact_balance", "UpstreamConfig": {"Defaults": {
                "Limits": {"MaxConnections": 77}, "PassiveHealthCheck": {"Interval": "3s", "MaxFailures": 9}}}}));
        let api = host.service("api", json!({}));
        let config = json!({"envoy_prometheus_bind_addr": "0.0.0.0:9102", "envoy_stats_tags": ["team=a"],
            "envoy_statsd_url": "udp://127.0.0.1:8125"});
        let (_, token) = host.register("web", json!({"Upstreams": [host.upstream("api", 9000)], "Config": config}));
        let address = format!("https://{}", host.at(8503));
        let web = host.envoy(&["-sidecar-for=web", "-token", &token, "-grpc-addr", &address, "-grpc-ca-file", &ca]);

        wait_for(host.at(9000), "GET /logged", "200 api");
        assert!(expect(host.at(9000), "GET /", "200").contains("x-lua: ran"));
        assert!(api.stat("ssl.curves.X25519MLKEM768") > 0);
        assert!(web.admin.get("/clusters").send().text().contains("max_connections::77"));
        assert!(web.admin.get("/listeners").send().text().contains("outbound_listener:127.0.0.1:15001"));
        let metrics = conformance::Agent::at(host.at(9102), None).get("/metrics").status(200).text();
        for tag in [r#"team="a""#, r#"consul_destination_service="api""#, r#"consul_upstream_datacenter="dc1""#] {
            assert!(metrics.contains(tag), "{tag}");
        }
        expect(host.at(9102), "GET /config_dump", "404");
        wait_until("the request is logged", || {
            std::fs::read_to_string(&log).is_ok_and(|log| log.contains(r#""path":"/logged""#))
        });
    });
}

#[test]
fn tls_settings_for_one_direction_keep_the_mesh_working() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.intend("web", "api", "allow");
        let api = host.service("api", json!({}));
        let _web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        for (direction, curve) in [("Incoming", "P-384"), ("Outgoing", "P-521")] {
            host.write(
                json!({"Kind": "mesh", "TLS": {direction: {"TLSMinVersion": "TLSv1_3", "ECDHCurves": [curve]}}}),
            );
            wait_until(&format!("a connection uses {curve}"), || {
                wait_for(host.at(9000), "GET /", "200 api");
                api.stat(&format!("ssl.curves.{curve}")) > 0
            });
        }
    });
}

#[test]
fn the_limit_for_headers_and_the_outlier_settings_reach_envoy() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        host.intend("web", "api", "allow");
        let _api = host.service("api", json!({}));
        let web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        let large = format!("GET /\nx-large: {}", "a".repeat(70_000));
        wait_for(host.at(9000), &large, "431");
        let check = json!({"MaxFailures": 9, "Consecutive5xx": 2, "ConsecutiveGatewayFailure": 3,
            "EnforcingConsecutiveGatewayFailure": 40});
        for name in ["api", "web"] {
            host.write(json!({"Kind": "service-defaults", "Name": name, "Protocol": "http", "MaxRequestHeadersKB": 96,
                "UpstreamConfig": {"Defaults": {"PassiveHealthCheck": check}}}));
        }
        wait_for(host.at(9000), &large, "200 api");
        let dump = web.admin.get("/config_dump?resource=dynamic_active_clusters&name_regex=api.*").json();
        let applied = json!({"consecutive_5xx": 2, "consecutive_gateway_failure": 3, "enforcing_consecutive_gateway_failure": 40,
            "always_eject_one_host": true});
        assert_eq!(dump["configs"][0]["cluster"]["outlier_detection"], applied);
    });
}
