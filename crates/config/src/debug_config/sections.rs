//! The parts of `DebugConfig` that have a structure of their own, or secrets inside.

use serde_json::{Value, json};
use wire::duration::GoDuration;

use super::{is_secret_name, without_secrets};
use crate::runtime::Runtime;

pub(super) fn shown(runtime: &Runtime) -> [(&'static str, Value); 6] {
    let joining = |addresses: &[String]| addresses.iter().map(|text| join_address(text)).collect();
    [
        ("AutoConfig.Authorizer", authorizer(runtime)),
        ("ConnectCAConfig", ca_config(runtime)),
        ("Locality", locality(runtime)),
        ("RetryJoinLAN", joining(&runtime.joining.lan.addresses)),
        ("RetryJoinWAN", joining(&runtime.joining.wan.addresses)),
        ("UIConfig.MetricsProxy", metrics_proxy(runtime)),
    ]
}

/// Hides the credentials among the arguments of a cloud provider.
fn join_address(text: &str) -> String {
    let mut shown = Vec::new();
    for word in text.split_whitespace() {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        if !text.contains('=') || !is_secret_name(key) {
            shown.push(word.to_owned());
            continue;
        }
        shown.push(format!("{key}=hidden"));
        // The value may continue in the following words.
        if value.is_empty() || value.starts_with(['"', '\'']) {
            break;
        }
    }
    shown.join(" ")
}

fn ca_config(runtime: &Runtime) -> Value {
    let shown = runtime.ca_config().into_iter().map(|(name, value)| {
        // Nested values are the parameters of a login, which can be secret under any name.
        let is_nested = value.is_object() || value.is_array();
        let is_secret = is_secret_name(&name) && !matches!(name.as_str(), "PrivateKeyType" | "PrivateKeyBits");
        (name, if is_nested || is_secret { json!("hidden") } else { value })
    });
    Value::Object(shown.collect())
}

fn locality(runtime: &Runtime) -> Value {
    let text = |path| runtime.merged.text(path);
    json!(runtime.locality.as_ref().map(|_| json!({"Region": text("locality.region"), "Zone": text("locality.zone")})))
}

fn metrics_proxy(runtime: &Runtime) -> Value {
    let merged = &runtime.merged;
    let headers = merged.root.sections("ui_config.metrics_proxy.add_headers").iter();
    let headers: Value =
        headers.map(|header| json!({"Name": header.text("name").unwrap_or_default(), "Value": "hidden"})).collect();
    let base_url = merged.text("ui_config.metrics_proxy.base_url").unwrap_or_default();
    let paths =
        match (merged.texts("ui_config.metrics_proxy.path_allowlist"), merged.text("ui_config.metrics_provider")) {
            ([], Some("prometheus")) if !base_url.is_empty() => json!(["/api/v1/query", "/api/v1/query_range"]),
            (paths, _) => json!(paths),
        };
    json!({"AddHeaders": headers, "BaseURL": base_url, "PathAllowlist": paths})
}

fn authorizer(runtime: &Runtime) -> Value {
    let written = runtime.merged.root.section("auto_config.authorization.static").cloned().unwrap_or_default();
    let text = |key| written.text(key).unwrap_or_default();
    let list = |key| written.has(key).then(|| written.texts(key));
    let map = |key| written.has(key).then(|| without_secrets(json!(written.text_map(key))));
    let nanos = |key| GoDuration::parse(text(key)).unwrap_or_default().nanos();
    let config = json!({
        "BoundAudiences": list("bound_audiences"),
        "BoundIssuer": text("bound_issuer"),
        "ClaimMappings": map("claim_mappings"),
        "ClockSkewLeeway": nanos("clock_skew_leeway"),
        "ExpirationLeeway": nanos("expiration_leeway"),
        "JWKSCACert": text("jwks_ca_cert"),
        "JWKSURL": text("jwks_url"),
        "JWTSupportedAlgs": list("jwt_supported_algs"),
        "JWTValidationPubKeys": list("jwt_validation_pub_keys"),
        "ListClaimMappings": map("list_claim_mappings"),
        "NotBeforeLeeway": nanos("not_before_leeway"),
        "OIDCDiscoveryCACert": text("oidc_discovery_ca_cert"),
        "OIDCDiscoveryURL": text("oidc_discovery_url"),
    });
    json!({
        "AllowReuse": written.bool("allow_reuse") == Some(true),
        "AuthMethod": {
            "ACLAuthMethodEnterpriseFields": {},
            "Config": config,
            "Description": "",
            "DisplayName": "",
            "EnterpriseMeta": {},
            "MaxTokenTTL": "0s",
            "Name": "Auto Config Authorizer",
            "RaftIndex": {"CreateIndex": 0, "ModifyIndex": 0},
            "TokenLocality": "",
            "Type": "jwt",
        },
        "ClaimAssertions": written.texts("claim_assertions"),
        "Enabled": runtime.merged.bool("auto_config.authorization.enabled") == Some(true),
    })
}
