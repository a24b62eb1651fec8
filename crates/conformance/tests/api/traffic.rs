//! Discovery chains, virtual IPs, API gateway entries and Envoy extensions.

use conformance::{Value, agent, cleanup, eventually, json, unique};

/// Writes an entry, and deletes it at the end of the test.
fn entry(kind: &str, name: &str, mut fields: Value) -> impl Drop + use<> {
    (fields["Kind"], fields["Name"]) = (json!(kind), json!(name));
    agent().put_json("/v1/config", &fields).expect(200, "true");
    let path = format!("/v1/config/{kind}/{name}");
    cleanup(move || drop(agent().delete(&path).send()))
}

/// A new cluster needs a moment to create its CA.
fn chain(service: &str, overrides: &str) -> Value {
    let read = || agent().post(format!("/v1/discovery-chain/{service}"), overrides).send();
    eventually("a chain", || Some(read()).filter(|answer| answer.code == 200)).json()["Chain"].take()
}

#[test]
fn a_chain_leads_through_router_splitter_and_resolver() {
    let web = unique("web");
    assert_eq!(chain(&web, "{}")["Default"], true);
    let _defaults = entry("service-defaults", &web, json!({"Protocol": "http"}));
    let _resolver = entry(
        "service-resolver",
        &web,
        json!({"DefaultSubset": "v1", "Subsets": {"v1": {}, "v2": {}},
        "Failover": {"v1": {"Datacenters": ["dc1", "dc2"]}}}),
    );
    let _splitter =
        entry("service-splitter", &web, json!({"Splits": [{"Weight": 90}, {"Weight": 10, "ServiceSubset": "v2"}]}));
    let _router = entry(
        "service-router",
        &web,
        json!({"Routes": [
        {"Match": {"HTTP": {"PathPrefix": "/new"}}, "Destination": {"ServiceSubset": "v2"}}]}),
    );

    let compiled = chain(&web, "{}");
    let node = |key: &Value| &compiled["Nodes"][key.as_str().expect("a key")];
    let target = |subset: &str, datacenter: &str| format!("{subset}.{web}.default.default.{datacenter}");
    let routes = &node(&compiled["StartNode"])["Routes"];
    assert_eq!(node(&routes[0]["NextNode"])["Name"], target("v2", "dc1"));
    let split = &node(&routes[1]["NextNode"])["Splits"][0];
    assert_eq!(split["Weight"], 90);
    assert_eq!(
        node(&split["NextNode"])["Resolver"],
        json!({"ConnectTimeout": "5s", "Target": target("v1", "dc1"), "Failover": {"Targets": [target("v1", "dc2")]}})
    );
    let as_tcp = chain(&web, r#"{"override_protocol": "tcp"}"#);
    assert_eq!(as_tcp["StartNode"], format!("resolver:{}", target("v1", "dc1")));
}

#[test]
fn only_overrides_with_an_effect_change_the_hash() {
    let hash = |overrides| chain(&unique("web"), overrides)["CustomizationHash"].take();
    assert_eq!(hash(r#"{"OverrideProtocol": "tcp", "OverrideConnectTimeout": "5s"}"#), Value::Null);
    let all =
        r#"{"OverrideProtocol": "grpc", "OverrideConnectTimeout": "22s", "OverrideMeshGateway": {"Mode": "local"}}"#;
    assert_eq!(hash(all), "98809527");
}

#[test]
fn catalog_chain_and_dns_show_the_same_virtual_ip() {
    let name = unique("native");
    let _undo = cleanup(|| drop(agent().put_json("/v1/catalog/deregister", &json!({"Node": name})).send()));
    let instance = json!({"Node": name, "Address": "127.0.0.1",
        "Service": {"Service": name, "Port": 80, "Connect": {"Native": true}}});
    let address = eventually("a virtual IP", || {
        agent().put_json("/v1/catalog/register", &instance).status(200);
        let rows = agent().get(format!("/v1/catalog/service/{name}")).json();
        rows[0]["ServiceTaggedAddresses"]["consul-virtual"]["Address"].as_str().map(str::to_owned)
    });
    assert_eq!(chain(&name, "{}")["AutoVirtualIPs"], json!([address]));
    assert!(agent().dig(format!("{name}.virtual.consul"), "A").ask().answer[0].ends_with(&address));
    assert!(agent().dig(format!("{name}.virtual.other.consul"), "A").ask().answer.is_empty());

    let assign =
        |ip| agent().put_json("/v1/internal/service-virtual-ip", &json!({"Service": name, "ManualVIPs": [ip]}));
    assert_eq!(assign("10.9.8.7").json(), json!({"Found": true, "UnassignedFrom": null}));
    assign("::1").expect(500, r#""::1" is not a valid IPv4 address"#);
    assert_eq!(chain(&name, "{}")["ManualVirtualIPs"], json!(["10.9.8.7"]));
}

#[test]
fn a_route_reports_whether_it_is_bound() {
    let name = unique("edge");
    let becomes = |reason: &str| {
        eventually(reason, || {
            let route = agent().get(format!("/v1/config/http-route/{name}")).json();
            route["Status"]["Conditions"].as_array()?.iter().any(|one| one["Reason"] == reason).then_some(())
        });
    };
    let _defaults = entry("service-defaults", &name, json!({"Protocol": "http"}));
    let _route =
        entry("http-route", &name, json!({"Parents": [{"Name": name}], "Rules": [{"Services": [{"Name": name}]}]}));
    becomes("GatewayNotFound");
    let _gateway = entry("api-gateway", &name, json!({"Listeners": [{"Name": "l", "Port": 80, "Protocol": "HTTP"}]}));
    becomes("Bound");
    agent().delete(format!("/v1/config/bound-api-gateway/{name}")).status(403);
}

#[test]
fn gateway_entries_are_validated() {
    for (mut entry, cause) in [
        (json!({"Kind": "api-gateway"}), "at least one listener"),
        (json!({"Kind": "api-gateway", "Listeners": [{"Name": "l", "Protocol": "tcp"}]}), "port 0 not in the range"),
        (json!({"Kind": "http-route", "Hostnames": ["*.a"]}), "must not be a wildcard"),
        (
            json!({"Kind": "http-route", "Rules": [{"Matches": [{"Query": [{}]}]}]}),
            "Rule[0], Match[0], Query[0], missing",
        ),
        (json!({"Kind": "tcp-route", "Parents": [{"Name": "a"}, {"Name": "a"}]}), "parents must be unique"),
        (json!({"Kind": "inline-certificate", "PrivateKey": "x"}), "failed to parse private key PEM"),
    ] {
        entry["Name"] = json!("invalid");
        agent().put_json("/v1/config", &entry).status(500).contains(cause);
    }
}

#[test]
fn the_arguments_of_extensions_are_validated() {
    let callout = json!({"Config": {"GrpcService": {"Target": {"URI": "localhost:9191", "Timeout": "1s"}}}});
    let wasm = json!({"Protocol": "http", "ListenerType": "inbound",
        "PluginConfig": {"VmConfig": {"Runtime": "v8", "Code": {"Local": {"Filename": "a.wasm"}}}}});
    let patches = json!({"Patches": [{"Op": "add", "Path": "/respect_dns_ttl", "Value": true,
        "ResourceFilter": {"ResourceType": "cluster", "TrafficDirection": "outbound"}}]});
    for (extension, mut arguments, field, cause) in [
        ("ext-authz", callout.clone(), "/Config/GrpcService/Target/URI", "invalid host for Target.URI"),
        ("otel-access-logging", callout, "/Config/GrpcService/Target/Timeout", "failed to parse Target.Timeout"),
        ("wasm", wasm, "/PluginConfig/VmConfig/Runtime", "unsupported runtime"),
        ("property-override", patches, "/Patches/0/Op", "invalid Patches[0]: invalid Op"),
    ] {
        let name = unique("extended");
        let defaults = |arguments: &Value| {
            json!({"Kind": "service-defaults", "Name": name,
                "EnvoyExtensions": [{"Name": format!("builtin/{extension}"), "Arguments": arguments}]})
        };
        let _valid = entry("service-defaults", &name, defaults(&arguments));
        *arguments.pointer_mut(field).expect(field) = json!("bad:1");
        agent().put_json("/v1/config", &defaults(&arguments)).status(500).contains(cause);
    }
}
