//! Issuers that publish their keys: logins while these change, are invalid, or cannot be fetched.

use std::time::Duration;

use serde_json::{Value, json};

use super::super::issuer::{Issuers, RefreshIntervals};
use super::stand_in::StandIn;
use super::{OTHER_RSA, P256, P521, RSA, Verifier, check_refused, log_in, merged, method, seconds};

const UNSIGNED: &str = "error verifying token: failed to verify id token signature";

fn good() -> Value {
    json!({ "exp": seconds(100) })
}

fn keys(of: &[Value]) -> Value {
    json!({ "keys": of })
}

/// A verifier without a pause between requests for keys.
fn impatient() -> Verifier {
    with(RefreshIntervals { pause: Duration::ZERO, ..RefreshIntervals::default() })
}

fn with(patience: RefreshIntervals) -> Verifier {
    Verifier { issuers: Issuers::with(patience), ..Verifier::default() }
}

#[tokio::test]
async fn keys_are_fetched_and_kept() {
    for issuer in [StandIn::plain().await, StandIn::encrypted().await] {
        let verifier = Verifier::default();
        issuer.answer_json("/keys", &keys(&[RSA.jwk("r"), P256.jwk("p"), P521.jwk("q")]));
        let config = json!({ "JWKSURL": format!("{}/keys", issuer.url), "JWKSCACert": issuer.authority });
        let method = method("jwt", config);
        verifier.check(&method).await.unwrap();
        assert_eq!(issuer.asked().len(), 1);
        for token in [RSA.token("RS256", &good()), P256.token("ES256", &good()), P521.token("ES512", &good())] {
            log_in(&verifier, &method, &token).await.unwrap();
        }
        assert_eq!(issuer.asked().len(), 1);
        let named = |id: &str| RSA.token_with(&json!({ "alg": "RS256", "kid": id }), &good());
        log_in(&verifier, &method, &named("r")).await.unwrap();
        // Invalid tokens do not cause further requests.
        for token in [named("p"), named("x"), OTHER_RSA.token("RS256", &good())] {
            check_refused(log_in(&verifier, &method, &token).await, UNSIGNED);
        }
        assert!(issuer.asked().len() <= 1);
    }
}

#[tokio::test]
async fn new_keys_are_found() {
    let (issuer, verifier) = (StandIn::plain().await, impatient());
    let method = method("jwt", json!({ "JWKSURL": format!("{}/keys", issuer.url) }));
    issuer.answer_json("/keys", &keys(&[RSA.jwk("1")]));
    log_in(&verifier, &method, &RSA.token("RS256", &good())).await.unwrap();
    issuer.answer_json("/keys", &keys(&[OTHER_RSA.jwk("2")]));
    log_in(&verifier, &method, &OTHER_RSA.token("RS256", &good())).await.unwrap();
    // The old key is gone.
    check_refused(log_in(&verifier, &method, &RSA.token("RS256", &good())).await, UNSIGNED);
    // Known keys are accepted while the issuer cannot be reached.
    issuer.answer("/keys", 500, "");
    log_in(&verifier, &method, &OTHER_RSA.token("RS256", &good())).await.unwrap();
}

#[tokio::test]
async fn cached_keys_expire() {
    let issuer = StandIn::plain().await;
    let method = method("jwt", json!({ "JWKSURL": format!("{}/keys", issuer.url) }));
    let token = RSA.token("RS256", &good());
    let old_at_once = with(RefreshIntervals { pause: Duration::ZERO, keys_good_for: Duration::ZERO });
    issuer.answer_json("/keys", &keys(&[RSA.jwk("1")]));
    log_in(&old_at_once, &method, &token).await.unwrap();
    issuer.answer_json("/keys", &keys(&[OTHER_RSA.jwk("2")]));
    check_refused(log_in(&old_at_once, &method, &token).await, UNSIGNED);
    // Writing the method again also drops the old keys.
    let patient = Verifier::default();
    issuer.answer_json("/keys", &keys(&[RSA.jwk("1")]));
    log_in(&patient, &method, &token).await.unwrap();
    issuer.answer_json("/keys", &keys(&[]));
    log_in(&patient, &method, &token).await.unwrap();
    patient.check(&method).await.unwrap();
    check_refused(log_in(&patient, &method, &token).await, UNSIGNED);
}

#[tokio::test]
async fn unusable_keys_in_a_set_are_ignored() {
    let (issuer, verifier) = (StandIn::plain().await, impatient());
    let method = method("jwt", json!({ "JWKSURL": format!("{}/keys", issuer.url) }));
    let secret = json!({ "kty": "oct", "k": "c2VjcmV0" });
    let broken = json!({ "kty": "RSA", "e": "AQAB" });
    issuer.answer_json("/keys", &keys(&[json!({ "kty": "new" }), secret, broken, RSA.jwk("r")]));
    verifier.check(&method).await.unwrap();
    log_in(&verifier, &method, &RSA.token("RS256", &good())).await.unwrap();
    // In Consul, anybody who can read the key set can sign with a symmetric key in it.
    let message = super::unsigned(&json!({ "alg": "HS256" }), &good());
    let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, b"secret");
    let signature = base64::Engine::encode(
        &base64::engine::general_purpose::URL_SAFE_NO_PAD,
        aws_lc_rs::hmac::sign(&key, message.as_bytes()),
    );
    check_refused(log_in(&verifier, &method, &format!("{message}.{signature}")).await, UNSIGNED);
    issuer.answer_json("/keys", &keys(&[merged(&RSA.jwk("r"), &json!({ "use": "enc" }))]));
    check_refused(log_in(&impatient(), &method, &RSA.token("RS256", &good())).await, UNSIGNED);
}

#[tokio::test]
async fn invalid_issuers_are_rejected() {
    let issuer = StandIn::plain().await;
    let check = async |config: Value, text: &str| {
        let told = Verifier::default().check(&method("jwt", config)).await.unwrap_err().to_string();
        assert_eq!(told, format!("Invalid Auth Method: {text}"));
    };
    let url = format!("{}/keys", issuer.url);
    let checking = "error checking JWKSURL: fetching keys ";
    let undecodable = "oidc: failed to decode keys: got Content-Type = application/json, \
                       but could not unmarshal as JSON: ";
    issuer.answer("/keys", 200, "hello");
    let text = format!("{checking}{undecodable}invalid character 'h' looking for beginning of value hello");
    check(json!({ "JWKSURL": url }), &text).await;
    issuer.answer("/keys", 404, "nope");
    check(json!({ "JWKSURL": url }), &format!("{checking}oidc: get keys failed: 404 Said nope")).await;
    // Redirects are not followed.
    issuer.answer("/keys", 302, "/others");
    issuer.answer_json("/others", &keys(&[RSA.jwk("r")]));
    check(json!({ "JWKSURL": url }), &format!("{checking}oidc: get keys failed: 302 Said /others")).await;
    let too_much = " ".repeat(2 << 20);
    issuer.answer("/keys", 200, too_much);
    assert!(Verifier::default().check(&method("jwt", json!({ "JWKSURL": url }))).await.is_err());
    let text = format!("{checking}oidc: get keys failed Get \"x\": unsupported protocol scheme \"\"");
    check(json!({ "JWKSURL": "x" }), &text).await;
    let unreadable = "error checking JWKSCACert: could not parse CA PEM value successfully";
    check(json!({ "JWKSURL": url, "JWKSCACert": "x" }), unreadable).await;
}

#[tokio::test]
async fn urls_cannot_reach_local_files_or_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("socket");
    let socket = tokio::net::UnixListener::bind(&path).unwrap();
    for url in [format!("unix://{}", path.display()), "file:///etc/passwd".to_owned()] {
        let told = Verifier::default().check(&method("jwt", json!({ "JWKSURL": url }))).await.unwrap_err();
        assert!(told.to_string().contains("unsupported protocol scheme"), "{told}");
    }
    assert!(futures_util::FutureExt::now_or_never(socket.accept()).is_none(), "a client connected");
}

#[tokio::test]
async fn certificates_from_unknown_cas_are_rejected() {
    let (issuer, other) = (StandIn::encrypted().await, StandIn::encrypted().await);
    issuer.answer_json("/keys", &keys(&[RSA.jwk("r")]));
    let config = json!({ "JWKSURL": format!("{}/keys", issuer.url), "JWKSCACert": other.authority });
    let told = log_in(&Verifier::default(), &method("jwt", config), &RSA.token("RS256", &good())).await;
    check_refused(told, "error verifying token: fetching keys oidc: get keys failed Get \"https://127.0.0.1");
    assert!(issuer.asked().is_empty());
}

#[tokio::test]
async fn providers_say_where_their_keys_are() {
    for provider in [StandIn::plain().await, StandIn::encrypted().await] {
        let verifier = impatient();
        let url = &provider.url;
        let document = json!({ "issuer": url, "jwks_uri": format!("{url}/keys") });
        let well_known = "/.well-known/openid-configuration";
        provider.answer_json(well_known, &document);
        provider.answer_json("/keys", &keys(&[RSA.jwk("r"), P256.jwk("p")]));
        let config = json!({ "OIDCDiscoveryURL": url, "OIDCDiscoveryCACert": provider.authority });
        let config = merged(&config, &json!({ "BoundAudiences": ["us"] }));
        let method = method("jwt", config.clone());
        verifier.check(&method).await.unwrap();
        let good = json!({ "iss": url, "aud": "us", "exp": seconds(100) });
        log_in(&verifier, &method, &RSA.token("RS256", &good)).await.unwrap();
        let invalid = "error validating signature: ";
        let unsupported =
            format!("{invalid}oidc: id token signed with unsupported algorithm, expected [\"RS256\"] got \"ES256\"");
        check_refused(log_in(&verifier, &method, &P256.token("ES256", &good)).await, &unsupported);
        let unverified = format!("{invalid}failed to verify signature: failed to verify id token signature");
        check_refused(log_in(&verifier, &method, &OTHER_RSA.token("RS256", &good)).await, &unverified);
        for (more, text) in [
            (json!({ "aud": "x" }), "error validating claims: aud claim does not match any bound audience".to_owned()),
            (json!({ "aud": null }), "error validating claims: aud claim does not match any bound audience".to_owned()),
            (json!({ "exp": seconds(-2) }), format!("{invalid}oidc: token is expired (Token Expiry: ")),
            (json!({ "exp": null }), format!("{invalid}oidc: token is expired (Token Expiry: 0001-")),
            (json!({ "iss": "x" }), format!("{invalid}oidc: id token issued by a different provider, expected ")),
            (json!({ "iss": null }), format!("{invalid}oidc: id token issued by a different provider, expected ")),
        ] {
            let token = RSA.token("RS256", &merged(&good, &more));
            check_refused(log_in(&verifier, &method, &token).await, &text);
        }
        // What the provider announces counts, unless the configuration says otherwise.
        let announced = json!({ "id_token_signing_alg_values_supported": ["ES256", "HS256", "none"] });
        provider.answer_json(well_known, &merged(&document, &announced));
        log_in(&impatient(), &method, &P256.token("ES256", &good)).await.unwrap();
        let only_rsa = super::method("jwt", merged(&config, &json!({ "JWTSupportedAlgs": ["RS256"] })));
        log_in(&impatient(), &only_rsa, &RSA.token("RS256", &good)).await.unwrap();
        assert!(log_in(&impatient(), &only_rsa, &P256.token("ES256", &good)).await.is_err());
        // The provider reports another name than the configured one.
        provider.answer_json(well_known, &merged(&document, &json!({ "issuer": "x" })));
        let told = verifier.check(&method).await.unwrap_err().to_string();
        let text = format!("issuer did not match the issuer returned by provider, expected \"{url}\" got \"x\"");
        assert_eq!(told, format!("Invalid Auth Method: error checking OIDCDiscoveryURL: oidc: {text}"));
    }
}
