//! Requests with the fields that version 1.35 of the Go client sends, and that Consul 1.16 does not know.

use serde_json::{Value, json};

use crate::harness::Home;

const ROOT: &str = "11111111-2222-3333-4444-555555555555";

/// Whether `shown` has everything that `sent` has. Null stands for any value.
fn covers(shown: &Value, sent: &Value) -> bool {
    match sent {
        Value::Null => true,
        Value::Object(fields) => fields.iter().all(|(key, value)| covers(&shown[key], value)),
        Value::Array(items) => items.iter().enumerate().all(|(at, item)| covers(&shown[at], item)),
        _ => shown == sent,
    }
}

#[test]
fn config_entries_keep_all_fields() {
    let home = Home::dev();
    let agent = home.start_alone();
    let check = json!({"Interval": 1_000_000_000, "MaxFailures": 1, "EnforcingConsecutive5xx": 0, "Consecutive5xx": 2,
        "ConsecutiveGatewayFailure": 3, "EnforcingConsecutiveGatewayFailure": 0, "MaxEjectionPercent": 5, "BaseEjectionTime": 6});
    let limits = json!({"MaxConnections": 1, "MaxPendingRequests": null, "MaxConcurrentRequests": 0, "PassiveHealthCheck": check});
    let tls = json!({"SDS": {"ClusterName": "sds", "CertResource": "site"}});
    let parts = json!({"HeadersMode": "SEND", "BodyMode": "BUFFERED", "TrailersMode": "SKIP", "MaxBodyBytes": 9});
    let overrides = json!({"Processing": {"Request": parts, "Response": parts}, "GRPCInitialMetadata": [{"Key": "a", "Value": "b"}]});
    let filters = json!({"ExtAuthz": {"Enabled": false}, "ExtProc": [{"StatPrefix": "a", "Mode": "override", "Overrides": overrides}]});
    let no_filters = json!({"Headers": null, "URLRewrite": null, "JWT": null, "ExtAuthz": null, "ExtProc": null});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "web", "MaxRequestHeadersKB": 96,
            "UpstreamConfig": {"Defaults": {"Limits": limits}, "Overrides": [{"Name": "db", "PassiveHealthCheck": check}]}}),
        json!({"Kind": "ingress-gateway", "Name": "in", "Defaults": {"MaxConnections": null, "PassiveHealthCheck": check},
            "Listeners": [{"Port": 80, "Services": [{"Name": "db", "PassiveHealthCheck": check}]}]}),
        json!({"Kind": "api-gateway", "Name": "edge", "Defaults": limits, "ExtAuthz": {"Enabled": false},
            "TLS": {"Enabled": true, "SDS": tls["SDS"], "TLSMinVersion": "TLSv1_2", "TLSMaxVersion": "TLSv1_3",
                "CipherSuites": ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]},
            "Listeners": [{"Name": "a", "Port": 80, "Protocol": "grpc", "TLS": tls, "MaxRequestHeadersKB": 96},
                {"Name": "b", "Port": 81, "Protocol": "http2", "TLS": {"SDS": {"CertResource": "other"}}}]}),
        json!({"Kind": "http-route", "Name": "web", "Rules": [
            {"Filters": filters, "Matches": [{"Headers": [{"Match": "present", "Name": "a", "Invert": true}]}]},
            {"Filters": no_filters, "Services": [{"Name": "web", "Filters": filters, "TLS": tls, "Limits": limits}]},
        ]}),
        json!({"Kind": "tcp-route", "Name": "db", "Services": [{"Name": "db", "TLS": tls, "Limits": limits}]}),
    ] {
        agent.put_json("/v1/config", &entry).expect(200, "true");
        let path = format!("/v1/config/{}/{}", entry["Kind"].as_str().unwrap(), entry["Name"].as_str().unwrap());
        let shown = agent.get(path).json();
        assert!(covers(&shown, &entry), "{shown}");
        agent.put_json("/v1/config", &shown).expect(200, "true");
    }
    let listeners = json!([{"Name": "a", "Port": 80, "Protocol": "http"}]);
    let plain = json!({"Kind": "api-gateway", "Name": "plain", "TLS": {"Enabled": false}, "Listeners": listeners});
    agent.put_json("/v1/config", &plain).expect(200, "true");

    for entry in [
        json!({"Kind": "inference-gateway", "Name": "a"}),
        json!({"Kind": "rate-limit", "Name": "global"}),
        json!({"Kind": "service-defaults", "Name": "a", "EnvoyExtensions": [{"Name": "builtin/ext-proc"}]}),
        json!({"Kind": "terminating-gateway", "Name": "a", "CredentialInjection": {"UDSPath": "/a"}}),
        json!({"Kind": "terminating-gateway", "Name": "a", "Services": [{"Name": "a", "Credential": {"Mode": "inject"}}]}),
    ] {
        let answer = agent.put_json("/v1/config", &entry).send();
        assert!(answer.code != 200 && answer.text().contains("not supported yet"), "{entry}: {}", answer.text());
    }
}

#[test]
fn other_routes_accept_all_fields() {
    let home = Home::dev().config(&format!(r#"acl {{ enabled = true tokens {{ initial_management = "{ROOT}" }} }}"#));
    let agent = home.start_alone();
    let put = |path: &str, body: Value| agent.put_json(path, &body).header("X-Consul-Token", ROOT).status(200);
    let ai = json!({"Role": "mcp-server", "MCPServer": {"Transport": "sse", "Path": "/mcp"}});
    let proxy = json!({"DestinationServiceName": "web", "LocalServicePorts": [{"Name": "a", "Port": 80, "Default": true}],
        "Upstreams": [{"DestinationName": "db", "DestinationPort": "admin", "LocalBindPort": 9000}]});
    let sidecar = json!({"AI": ai, "Proxy": proxy});
    put(
        "/v1/agent/service/register",
        json!({"Name": "web", "Port": 80, "AI": ai, "Connect": {"SidecarService": sidecar}}),
    );
    let mut service = agent.get("/v1/agent/service/web-sidecar-proxy").json();
    assert!(service["ContentHash"].is_string() && service["Datacenter"].is_string());
    (service["AI"], service["Proxy"]) = (ai, proxy);
    put("/v1/catalog/register", json!({"Node": "other", "Address": "127.0.0.9", "Service": service}));
    put("/v1/txn", json!([{"Service": {"Verb": "set", "Node": "other", "Service": service}}]));

    put("/v1/agent/check/register", json!({"Name": "name", "CheckID": "id", "TTL": "1h"}));
    assert_eq!(agent.get("/v1/agent/checks").json()["id"]["Name"], "name");

    let token = put("/v1/acl/token", json!({"Description": "a", "IDPLogoutURL": "https://idp.test"})).json();
    assert!(token["IDPLogoutURL"].is_null());
    let key = rcgen::KeyPair::generate().unwrap().public_key_pem();
    let mut method = json!({"Name": "a", "Type": "jwt", "Config": {"JWTValidationPubKeys": [key], "JWKSURL": "",
        "BoundAudiences": null, "ClockSkewLeeway": 0, "OIDCClientID": "", "OIDCClientSecret": "", "OIDCClientAssertion": null,
        "OIDCClientUsePKCE": null, "OIDCScopes": null, "OIDCACRValues": null, "AllowedRedirectURIs": null,
        "VerboseOIDCLogging": false, "OIDCPostLogoutRedirectURIs": null, "OIDCLogoutURL": ""}});
    put("/v1/acl/auth-method", method.clone());
    method["Config"]["OIDCClientID"] = "set".into();
    agent
        .put_json("/v1/acl/auth-method/a", &method)
        .header("X-Consul-Token", ROOT)
        .status(500)
        .contains("OIDCClientID");
}
