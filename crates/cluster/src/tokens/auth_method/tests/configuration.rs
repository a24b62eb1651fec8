//! Valid and invalid auth method configurations, and the binding rules that they allow.

use serde_json::{Value, json};
use state::acl::{AclCommand, AuthMethodBatchSet, BindingRule};
use state::{Command, Index, Outcome, State};

use super::super::binding_rule;
use super::{ED, P256, P521, RSA, Verifier, log_in, merged, method, seconds};

/// The error message, or an empty string on success.
async fn told(kind: &str, config: &Value) -> String {
    let checked = Verifier::default().check(&method(kind, config.clone())).await;
    checked.err().map(|error| error.to_string()).unwrap_or_default()
}

async fn check_jwt(more: Value, text: &str) {
    let config = merged(&json!({ "JWTValidationPubKeys": [RSA.pem()] }), &more);
    let text = if text.is_empty() { String::new() } else { format!("Invalid Auth Method: {text}") };
    assert_eq!(told("jwt", &config).await, text, "{more}");
}

const WAYS: &str =
    "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"";

#[tokio::test]
async fn loosely_typed_config_is_accepted() {
    for more in [
        json!({}),
        json!({ "JWTValidationPubKeys": RSA.pem() }),
        json!({ "JWTValidationPubKeys": null, "jwtvalidationpubkeys": [P256.pem(), P521.pem(), ED.pem()] }),
        json!({ "JWTSupportedAlgs": "ES256" }),
        json!({ "ClaimMappings": { "a": "x" }, "ListClaimMappings": { "b": "x" } }),
        json!({ "ClaimMappings": [{ "a": 1 }] }),
        json!({ "ExpirationLeeway": 30_000_000_000_i64, "NotBeforeLeeway": "0x10", "ClockSkewLeeway": -1 }),
        json!({ "BoundIssuer": 5, "BoundAudiences": {} }),
    ] {
        check_jwt(more, "").await;
    }
}

#[tokio::test]
async fn invalid_config_is_rejected() {
    let none = "data does not contain any valid RSA, ECDSA, or ED25519 public keys";
    check_jwt(json!({ "JWTValidationPubKeys": [] }), WAYS).await;
    check_jwt(json!({ "JWKSURL": "http://127.0.0.1:1/" }), WAYS).await;
    check_jwt(
        json!({ "JWTValidationPubKeys": [RSA.pem(), "x"] }),
        &format!("error parsing public key JWTValidationPubKeys[1]: {none}"),
    )
    .await;
    check_jwt(
        json!({ "JWTValidationPubKeys": ["-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n"] }),
        "error parsing public key JWTValidationPubKeys[0]: x509: malformed certificate",
    )
    .await;
    check_jwt(json!({ "JWKSCACert": "x" }), "'JWKSCACert' should not be set unless 'JWKSURL' is set").await;
    check_jwt(
        json!({ "OIDCDiscoveryCACert": "x" }),
        "'OIDCDiscoveryCACert' should not be set unless 'OIDCDiscoveryURL' is set",
    )
    .await;
    for algorithm in ["HS256", "none", "EdDSA", ""] {
        let text = format!("Invalid supported algorithm: {algorithm}");
        check_jwt(json!({ "JWTSupportedAlgs": ["RS256", algorithm] }), &text).await;
    }
    let twice = json!({ "a": "x", "b": "x" });
    check_jwt(json!({ "ClaimMappings": twice }), "ClaimMappings contains multiple mappings for key \"x\"").await;
    check_jwt(json!({ "ListClaimMappings": twice }), "ListClaimMappings contains multiple mappings for key \"x\"")
        .await;
}

#[tokio::test]
async fn decoding_errors_are_reported_together() {
    let several = |count: u8, faults: &str| format!("error decoding config: {count} error(s) decoding:\n\n* {faults}");
    check_jwt(json!({ "Bogus": 1, "Aogus": 2 }), &several(1, "'' has invalid keys: Aogus, Bogus")).await;
    check_jwt(json!({ "bound_issuer": "i" }), &several(1, "'' has invalid keys: bound_issuer")).await;
    check_jwt(json!({ "OIDCClientID": "i" }), &several(1, "'' has invalid keys: OIDCClientID")).await;
    let misfit = "'BoundIssuer' expected type 'string', got unconvertible type '[]interface {}', value: '[a]'";
    let both = several(2, &format!("'' has invalid keys: Bogus\n* {misfit}"));
    check_jwt(json!({ "Bogus": 1, "BoundIssuer": ["a"] }), &both).await;
    check_jwt(json!({ "ClaimMappings": "a" }), &several(1, "'ClaimMappings' expected a map, got 'string'")).await;
    let text = "cannot parse 'ExpirationLeeway' as int: strconv.ParseInt: parsing \"30s\": invalid syntax";
    check_jwt(json!({ "ExpirationLeeway": "30s" }), &several(1, text)).await;
}

/// Consul accepts such keys, although they can be cracked and used to forge tokens.
#[tokio::test]
async fn small_keys_are_refused() {
    // The crypto library refuses to create such a key, so this one was made with another tool.
    const SMALL: &str = "-----BEGIN PUBLIC KEY-----
MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQC+s3WGJTbneQPuaQe7R0Ojw5xy
1ZVqPYKOEDLSILRDqQEtuXWD+Gh4JmHpjRT4msDD4WVO4SJSUyeRZCcaLhl3CuD1
WztEOLWCJOV9OI1hOH8s3rdGEjO9UFjeL/NRcSjKfFXqOUfEDR6lFSG0MkapP7Sw
Hh/6u6tyQpW5Yd2QeQIDAQAB
-----END PUBLIC KEY-----
";
    let text = "error parsing public key JWTValidationPubKeys[1]: RSA keys have 2048 to 8192 bits here";
    check_jwt(json!({ "JWTValidationPubKeys": [RSA.pem(), SMALL] }), text).await;
    // A method that another server has accepted still works with its other keys.
    let stored = method("jwt", json!({ "JWTValidationPubKeys": [SMALL, RSA.pem()] }));
    let token = RSA.token("RS256", &json!({ "exp": seconds(100) }));
    log_in(&Verifier::default(), &stored, &token).await.unwrap();
}

#[tokio::test]
async fn kubernetes_needs_its_three_settings() {
    let authority = rcgen::generate_simple_self_signed(["h".to_owned()]).unwrap().cert.pem();
    let token = RSA.token("RS256", &json!({}));
    let all = json!({ "Host": "h", "CACert": authority, "ServiceAccountJWT": token });
    let not_a_jwt = "Config.ServiceAccountJWT is not a valid JWT: ";
    let bad_ca = "error parsing kubernetes ca cert: ";
    for (more, text) in [
        (json!({}), String::new()),
        (json!({ "Host": "http://h:1/sub/" }), String::new()),
        (json!({ "Host": null }), "Config.Host is required".into()),
        (json!({ "CACert": null }), "Config.CACert is required".into()),
        (json!({ "CACert": "x" }), format!("{bad_ca}data does not contain any valid RSA or ECDSA certificates")),
        (json!({ "ServiceAccountJWT": null }), "Config.ServiceAccountJWT is required".into()),
        (
            json!({ "ServiceAccountJWT": "x" }),
            format!("{not_a_jwt}go-jose/go-jose: compact JWS format must have three parts"),
        ),
        (json!({ "ServiceAccountJWT": "a.b.c" }), format!("{not_a_jwt}illegal base64 data at input byte 0")),
        (json!({ "Host": "::bad" }), "parse \"https://::bad\": invalid port \":bad\" after host".into()),
        (json!({ "Host": "unix:///run/x" }), "host must be a URL or a host:port pair: \"unix:///run/x\"".into()),
    ] {
        let text = if text.is_empty() { text } else { format!("Invalid Auth Method: {text}") };
        assert_eq!(told("kubernetes", &merged(&all, &more)).await, text, "{more}");
    }
}

#[test]
fn binding_rules_are_checked_against_their_method() {
    let mut state = State::default();
    let jwt = json!({ "JWTValidationPubKeys": [RSA.pem()], "ClaimMappings": { "t": "team" } });
    let auth_methods = vec![method("jwt", jwt)];
    let command = Command::Acl(AclCommand::AuthMethodSet(AuthMethodBatchSet { auth_methods }));
    assert_eq!(state.apply(Index(1), command).outcome, Outcome::Done);
    let told = |method: &str, selector: &str, name: &str| {
        let [auth_method, selector, bind_name] = [method, selector, name].map(str::to_owned);
        let bind_type = "service".to_owned();
        let rule = BindingRule { auth_method, selector, bind_type, bind_name, ..BindingRule::default() };
        let admitted = binding_rule(&state, rule, "dddddddd-0000-0000-0000-000000000001");
        admitted.err().map(|error| error.to_string()).unwrap_or_default()
    };
    assert_eq!(told("m", "value.team == x and a in list.any", "web-${value.team}"), "");
    let invalid = "invalid Binding Rule: Selector is invalid: ";
    assert_eq!(told("m", "team == x", "web"), format!("{invalid}Selector \"team\" is not valid"));
    assert_eq!(
        told("m", "list.groups == x", "web"),
        format!("{invalid}Invalid match operator \"Equal\" for selector \"list.groups\"")
    );
    assert!(told("m", "", "${value.other}").ends_with("unknown variable accessed: value.other"));
    assert_eq!(told("n", "", "web"), "cannot find auth method with name \"n\"");
}
