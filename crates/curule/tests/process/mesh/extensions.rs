//! The built-in extensions that call other services or change resources.

use std::sync::mpsc::channel;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::app::{App, Client, expect, wait_for};
use super::grpc::{self, field};
use super::{Envoy, Host, with_envoy};
use crate::harness::wait_until;

/// Adds the header `x-wasm: ran` to each request.
const PLUGIN: &str = r#"(module
    (import "env" "proxy_add_header_map_value" (func $add (param i32 i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 16) "x-wasmran")
    (func (export "proxy_abi_version_0_2_1"))
    (func (export "proxy_on_memory_allocate") (param i32) (result i32) (i32.const 1024))
    (func (export "proxy_on_context_create") (param i32 i32))
    (func (export "proxy_on_request_headers") (param i32 i32 i32) (result i32)
        (drop (call $add (i32.const 0) (i32.const 16) (i32.const 6) (i32.const 22) (i32.const 3)))
        (i32.const 0)))"#;

/// `web` reaches `api` on port 9000.
fn two_services(host: &Host) -> [Envoy; 2] {
    host.intend("*", "*", "allow");
    let proxies =
        [host.service("api", json!({})), host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}))];
    wait_for(host.at(9000), "GET /", "200 api");
    proxies
}

fn extend(host: &Host, service: &str, name: &str, is_required: bool, arguments: Value) {
    let extension = json!({"Name": format!("builtin/{name}"), "Required": is_required, "Arguments": arguments});
    host.write(json!({"Kind": "service-defaults", "Name": service, "EnvoyExtensions": [extension]}));
}

/// Waits until a request through the mesh reaches `api` with this header, or without it.
fn wait_for_header(host: &Host, header: &str, is_present: bool) {
    wait_until(&format!("{header} is sent: {is_present}"), || {
        let answer = Client::connect(host.at(9000)).ask("GET /");
        answer.starts_with("200 api") && answer.contains(header) == is_present
    });
}

#[test]
fn an_http_authorizer_decides_about_requests() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        let _proxies = two_services(&host);
        let decide = |status| {
            move |head: &str| (if head.starts_with("GET /check/secret") { status } else { 200 }, b"no".to_vec())
        };
        App::answering(host.listen_locally(9191), decide(401));
        let _authorizer = host.service_of(App::answering(super::app::listen(0), decide(402)), "authz", json!({}));
        let calling = |target: Value| json!({"Config": {"HttpService": {"Target": target, "PathPrefix": "/check"}, "StatusOnError": 502}});
        for (target, denial) in
            [(json!({"URI": "localhost:9191"}), "401 no"), (json!({"Service": {"Name": "authz"}}), "402 no")]
        {
            extend(&host, "api", "ext-authz", true, calling(target));
            wait_for(host.at(9000), "GET /secret", denial);
            wait_for(host.at(9000), "GET /", "200 api");
        }
        for (is_required, answer) in [(true, "502"), (false, "200 api")] {
            extend(&host, "api", "ext-authz", is_required, calling(json!({"URI": "127.0.0.1:1"})));
            wait_for(host.at(9000), "GET /secret", answer);
        }
    });
}

#[test]
fn a_grpc_authorizer_learns_who_calls() {
    with_envoy(|net| {
        let host = Host::server(net);
        let _proxies = two_services(&host);
        let _other = host.service("other", json!({"Upstreams": [host.upstream("api", 9001)]}));
        let (requests, received) = channel();
        grpc::serve(host.listen_locally(9191), move |request| {
            requests.send(request.to_owned()).unwrap();
            // The status is OK, or permission denied.
            field(1, if request.contains("/svc/web") { &[][..] } else { &[8, 7] })
        });
        let service = json!({"Target": {"URI": "127.0.0.1:9191", "Timeout": "10s"}});
        extend(&host, "api", "ext-authz", true, json!({"Config": {"GrpcService": service}}));
        wait_for(host.at(9001), "GET /", "closed");
        wait_for(host.at(9000), "GET /", "200 api");
        host.use_http();
        wait_for(host.at(9001), "GET /", "403");
        wait_for(host.at(9000), "GET /last", "200 api");
        let request = received.try_iter().filter(|request| request.contains("/last")).last().unwrap();
        let metadata = [field(1, "service"), field(2, field(3, "web"))].concat();
        assert!(request.contains(&*String::from_utf8_lossy(&metadata)), "{request:?}");
    });
}

#[test]
fn the_filters_of_a_grpc_service_see_the_client_certificate() {
    with_envoy(|net| {
        let host = Host::server(net);
        let _proxies = two_services(&host);
        host.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "grpc"}}));
        let script = r#"function envoy_on_request(request)
            local header = request:headers():get("x-forwarded-client-cert") or ""
            request:respond({[":status"] = "200"}, header:match(";URI=[^;]*/svc/(%a+)") or "unknown")
        end"#;
        extend(&host, "api", "lua", true, json!({"Listener": "inbound", "Script": script}));
        wait_for(host.at(9000), "GET /", "200 web");
    });
}

#[test]
fn a_wasm_plugin_comes_from_a_file_or_a_service() {
    with_envoy(|net| {
        let (host, plugin) = (Host::server(net), wat::parse_str(PLUGIN).unwrap());
        host.use_http();
        let _proxies = two_services(&host);
        let path = host.home.path().join("plugin.wasm");
        std::fs::write(&path, &plugin).unwrap();
        let checksum: String = Sha256::digest(&plugin).iter().map(|byte| format!("{byte:02x}")).collect();
        let _files = host.service_of(App::serving(plugin), "files", json!({}));
        let source = json!({"Service": {"Name": "files"}, "URI": "https://files/plugin.wasm", "Timeout": "5s"});
        let remote = json!({"Remote": {"HttpURI": source, "SHA256": checksum, "RetryPolicy": {"NumRetries": 9}}});
        for (service, side, code) in
            [("api", "inbound", json!({"Local": {"Filename": path}})), ("web", "outbound", remote)]
        {
            let config = json!({"Configuration": "text", "VmConfig": {"Code": code}});
            extend(
                &host,
                service,
                "wasm",
                true,
                json!({"Protocol": "http", "ListenerType": side, "PluginConfig": config}),
            );
            wait_for_header(&host, "x-wasm: ran", true);
            host.write(json!({"Kind": "service-defaults", "Name": service}));
            wait_for_header(&host, "x-wasm: ran", false);
        }
    });
}

#[test]
fn properties_are_overridden_and_requests_are_logged() {
    with_envoy(|net| {
        let host = Host::server(net);
        host.use_http();
        let _proxies = two_services(&host);
        assert!(expect(host.at(9000), "GET /\nx-private: 1", "200").contains("x-private"));
        let filter = json!({"ResourceType": "route", "TrafficDirection": "outbound", "Services": [{"Name": "api"}]});
        let patch = json!({"ResourceFilter": filter, "Op": "add", "Path": "/request_headers_to_remove", "Value": ["x-private"]});
        extend(&host, "web", "property-override", true, json!({"Patches": [patch]}));
        wait_until("the header is removed", || {
            !expect(host.at(9000), "GET /\nx-private: 1", "200").contains("x-private")
        });

        let (entries, received) = channel();
        grpc::serve(host.listen_locally(4317), move |entry| {
            entries.send(entry.to_owned()).unwrap();
            Vec::new()
        });
        let config = json!({"GrpcService": {"Target": {"URI": "127.0.0.1:4317"}}, "BufferFlushInterval": "10ms", "RetryPolicy": {"NumRetries": 1},
            "Body": "path=%REQ(:PATH)%", "Attributes": {"number": 7}, "ResourceAttributes": {"team": "blue", "is_new": true}});
        extend(&host, "api", "otel-access-logging", true, json!({"ListenerType": "inbound", "Config": config}));
        wait_until("the collector gets an entry", || {
            wait_for(host.at(9000), "GET /logged", "200");
            received.try_iter().any(|entry| entry.contains("path=/logged") && entry.contains("blue"))
        });
    });
}
