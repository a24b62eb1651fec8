//! Extensions and JWT providers with all their settings, and with settings that cannot be applied.

use std::sync::Arc;

use serde_json::{Value, json};
use state::config_entry::Entry;

use super::{CLUSTER, PUBLIC, UPSTREAM, known, plan, plan_with, resource};
use crate::Kind;
use crate::input::{Content, Input, Reading};
use crate::plan::Plan;

fn extended(protocol: &str, name: &str, arguments: &Value, except: Option<(&str, Reading)>) -> Plan {
    let extension = json!({"Name": format!("builtin/{name}"), "Arguments": arguments});
    plan(json!({"Config": {"protocol": protocol}, "EnvoyExtensions": [extension]}), except)
}

/// The filters of the public listener, by the last word of their names.
fn inbound_filters(plan: &Plan) -> Vec<String> {
    let filters = &resource(plan, Kind::Listener, PUBLIC)["filter_chains"][0]["filters"];
    let filters = filters[0]["typed_config"]["http_filters"].as_array().or(filters.as_array()).unwrap();
    filters.iter().map(|filter| filter["name"].as_str().unwrap().rsplit('.').next().unwrap().to_owned()).collect()
}

#[test]
fn an_authorizer_is_inserted_at_its_place_or_the_connections_are_closed() {
    let rbac = "envoy.filters.http.rbac";
    for (protocol, service, place, expected) in [
        ("http", "HttpService", json!({}), "identity jwt_authn rbac ext_authz router"),
        ("http", "GrpcService", json!({"Location": "First"}), "identity ext_authz jwt_authn rbac router"),
        (
            "http",
            "GrpcService",
            json!({"Location": "BeforeLastMatch", "FilterName": rbac}),
            "identity jwt_authn ext_authz rbac router",
        ),
        ("tcp", "GrpcService", json!({"Location": "Last"}), "rbac ext_authz tcp_proxy"),
        ("tcp", "GrpcService", json!({"Location": "AfterFirstMatch", "FilterName": rbac}), ""),
        ("tcp", "HttpService", json!({}), ""),
    ] {
        let names = json!([{"Exact": "a", "IgnoreCase": true}, {"SafeRegex": "b.*"}]);
        let settings = json!({"Target": {"URI": "localhost:9191", "Timeout": "2s"}, "InitialMetadata": [{"Key": "a", "Value": "b"}],
            "AuthorizationRequest": {"AllowedHeaders": names}, "AuthorizationResponse": {"AllowedClientHeaders": names}});
        let config = json!({service: settings, "StatusOnError": 503, "WithRequestBody": {"MaxRequestBytes": 9}});
        let plan = extended(protocol, "ext-authz", &json!({"InsertOptions": place, "Config": config}), None);
        assert_eq!(inbound_filters(&plan).join(" "), expected, "{protocol} {service} {place}");
        assert_eq!(plan.warnings.len(), usize::from(expected.is_empty()));
    }
}

#[test]
fn nothing_is_admitted_without_the_authorizer() {
    let arguments = json!({"Config": {"GrpcService": {"Target": {"Service": {"Name": "authz"}}}}});
    let waiting = extended("tcp", "ext-authz", &arguments, Some(("Chain", Reading::Failed)));
    assert!(resource(&waiting, Kind::Listener, PUBLIC).is_null() && waiting.resources.unwrap().is_partial);
    assert!(!super::admits_anything(&extended("tcp", "ext-authz", &arguments, Some(("Chain", Reading::Denied)))));
}

#[test]
fn a_patch_changes_only_the_resources_that_it_selects() {
    let patched = |filter: Value, path: &str| {
        let patch = json!({"ResourceFilter": filter, "Op": "add", "Path": path, "Value": 77});
        let plan = extended("http", "property-override", &json!({"Patches": [patch]}), None);
        let all = plan.resources.unwrap();
        let changed = Kind::ALL.into_iter().flat_map(|kind| all.of(kind)).filter(|(_, own)| own.json.contains(":77"));
        (changed.map(|(name, _)| name.clone()).collect::<Vec<_>>().join(" "), plan.warnings.len())
    };
    let limit = "/per_connection_buffer_limit_bytes";
    for (kind, direction, services, path, expected) in [
        ("cluster", "inbound", json!([]), limit, "local_app"),
        ("cluster", "outbound", json!([{"Name": "api"}]), limit, CLUSTER),
        ("cluster", "outbound", json!([{"Name": "db"}]), limit, ""),
        ("listener", "inbound", json!([]), limit, PUBLIC),
        ("listener", "outbound", json!([{"Name": "api"}]), limit, UPSTREAM),
        ("route", "inbound", json!([]), "/max_direct_response_body_size_bytes", "public_listener"),
        ("cluster-load-assignment", "inbound", json!([]), "/policy/overprovisioning_factor", "local_app"),
        ("cluster-load-assignment", "outbound", json!([]), "/policy/overprovisioning_factor", CLUSTER),
    ] {
        let filter = json!({"ResourceType": kind, "TrafficDirection": direction, "Services": services});
        assert_eq!(patched(filter.clone(), path), (expected.to_owned(), 0), "{filter}");
        assert_eq!(patched(filter, "/unknown"), (String::new(), 1));
    }
}

/// The plan of an HTTP service whose intention needs a token of this provider.
fn verifying(provider: &Value) -> Plan {
    let read = |input: Input| {
        let content = match &input {
            Input::Intentions { .. } => {
                let intention = json!({"SourceName": "*", "Action": "allow", "JWT": {"Providers": [{"Name": "p"}]}});
                Content::Intentions(vec![serde_json::from_value(intention).unwrap()])
            }
            Input::Entry { kind: "jwt-provider", .. } => {
                Content::Entry(Entry::from_tree(provider).ok().map(Into::into))
            }
            _ => return (input.clone(), known(&input)),
        };
        (input, Reading::Known(Arc::new(content)))
    };
    let proxy = json!({"DestinationServiceName": "web", "Config": {"protocol": "http"}});
    plan_with(json!({"Kind": "connect-proxy", "Port": 21000, "Proxy": proxy}), &read)
}

#[test]
fn a_provider_that_cannot_be_used_verifies_nothing() {
    let remote = |tls: Value| {
        let retries = json!({"NumRetries": 2, "RetryPolicyBackOff": {"MaxInterval": "3s"}});
        json!({"Remote": {"URI": "https://keys.example/jwks", "CacheDuration": "1m", "RetryPolicy": retries, "JWKSCluster": {"TLSCertificates": tls}}})
    };
    for (keys, is_usable, warning) in [
        (remote(json!({"TrustedCA": {"Filename": "/ca.pem"}})), true, ""),
        (remote(Value::Null), true, "is not verified"),
        (remote(json!({"CaCertificateProviderInstance": {"InstanceName": "a"}})), false, "use TrustedCA"),
        (json!({"Remote": {"URI": "/jwks"}}), false, "not an HTTP or HTTPS URL"),
        (json!({"Local": {"JWKS": "e30="}}), false, "not a JSON web key set"),
        (json!(7), false, "does not exist"),
    ] {
        let locations = json!([{"Header": {"Name": "x-token", "Forward": true}}, {"Cookie": {"Name": "c"}}, {"QueryParam": {"Name": "q"}}]);
        let plan = verifying(
            &json!({"Kind": "jwt-provider", "Name": "p", "JSONWebKeySet": keys, "Locations": locations, "CacheConfig": {"Size": 9}}),
        );
        let settings = resource(&plan, Kind::Filter, "envoy.filters.http.jwt_authn");
        let rules = resource(&plan, Kind::Route, "public_listener").to_string();
        assert_eq!(settings["typed_config"]["providers"]["p"].is_object(), is_usable, "{keys}");
        assert_eq!([rules.contains("jwt_payload_p"), !rules.contains("not_rule")], [is_usable; 2], "{keys}");
        assert_eq!(resource(&plan, Kind::Cluster, "jwks_cluster_p").is_object(), is_usable);
        let warnings: String = plan.warnings.into_iter().collect();
        assert!(warnings.contains(warning) && warnings.is_empty() == warning.is_empty(), "{keys}: {warnings}");
    }
}
