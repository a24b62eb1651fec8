//! Tokens signed with configured keys. For each rule about a claim there is a token that breaks it.

use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use wire::duration::GoDuration;

use super::super::claims::{Registered, Rules, check_of_provider};
use super::{
    AuthMethod, ED, Identity, OTHER_RSA, P256, P384, P521, RSA, Signer, Verifier, check_refused, log_in, merged,
    method, seconds, unsigned,
};

const UNSIGNED: &str = "no known key successfully validated the token signature";

fn config() -> Value {
    json!({
        "JWTValidationPubKeys": [RSA.pem(), P256.pem(), P384.pem(), P521.pem(), ED.pem()],
        "BoundIssuer": "issuer",
        "BoundAudiences": ["us", "them"],
        "ClaimMappings": { "team": "team", "/deep/a~1b/0": "deep" },
        "ListClaimMappings": { "groups": "groups" },
    })
}

fn good() -> Value {
    json!({ "iss": "issuer", "aud": "us", "exp": seconds(100) })
}

async fn verify(method: &AuthMethod, token: &str) -> Result<Identity, String> {
    log_in(&Verifier::default(), method, token).await
}

/// Logs in with a valid token that has additional claims.
async fn claim(more: Value) -> Result<Identity, String> {
    verify(&method("jwt", config()), &RSA.token("RS256", &merged(&good(), &more))).await
}

#[tokio::test]
async fn each_kind_of_key_signs_by_its_own_algorithms() {
    let signers: [(&Signer, &[&str]); 5] = [
        (&RSA, &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]),
        (&P256, &["ES256"]),
        (&P384, &["ES384"]),
        (&P521, &["ES512"]),
        (&ED, &["EdDSA"]),
    ];
    let method = method("jwt", config());
    for (signer, algorithms) in signers {
        for algorithm in algorithms {
            let token = signer.token(algorithm, &good());
            verify(&method, &token).await.unwrap_or_else(|reason| panic!("{algorithm}: {reason}"));
            verify(&method, &format!(" {token}\n")).await.unwrap();
        }
        // The signature is valid, but the token names another algorithm.
        for (_, others) in signers.iter().filter(|(_, others)| others != &algorithms) {
            let token = signer.token_with(&json!({ "alg": others[0] }), &good());
            check_refused(verify(&method, &token).await, UNSIGNED);
        }
    }
}

#[tokio::test]
async fn tokens_without_a_valid_signature_are_rejected() {
    let method = method("jwt", config());
    let stranger = OTHER_RSA.token("RS256", &good());
    check_refused(verify(&method, &stranger).await, UNSIGNED);
    for algorithm in ["none", "None", "", "HS256"] {
        let token = format!("{}.", unsigned(&json!({ "alg": algorithm }), &good()));
        check_refused(verify(&method, &token).await, UNSIGNED);
    }
    // The public key used as an HMAC secret.
    for secret in [RSA.pem().into_bytes(), net::tls::public_key(&RSA.pem()).unwrap()] {
        let message = unsigned(&json!({ "alg": "HS256" }), &good());
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), message.as_bytes());
        let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature));
        check_refused(verify(&method, &token).await, UNSIGNED);
    }
    // The claims of another token with a valid signature.
    let (ours, theirs) = (RSA.token("RS256", &good()), unsigned(&json!({ "alg": "RS256" }), &json!({ "team": "a" })));
    let (_, signature) = ours.rsplit_once('.').unwrap();
    check_refused(verify(&method, &format!("{theirs}.{signature}")).await, UNSIGNED);
}

#[tokio::test]
async fn malformed_tokens_are_rejected() {
    let method = method("jwt", config());
    check_refused(verify(&method, "").await, "missing jwt");
    let no_token = "error parsing token: ";
    let three = format!("{no_token}go-jose/go-jose: compact JWS format must have three parts");
    for text in ["x", "a.b", "a.b.c.d"] {
        check_refused(verify(&method, text).await, &three);
    }
    check_refused(verify(&method, "a.b.c").await, &format!("{no_token}illegal base64 data at input byte 0"));
    let list = format!("{}.e30.e30", URL_SAFE_NO_PAD.encode("[]"));
    let text = "json: cannot unmarshal array into Go value of type jose.rawHeader";
    check_refused(verify(&method, &list).await, &format!("{no_token}{text}"));
    let twice = format!("{}.e30.e30", URL_SAFE_NO_PAD.encode(r#"{"alg":"none","alg":"RS256"}"#));
    check_refused(verify(&method, &twice).await, &format!("{no_token}json: duplicate key \"alg\""));
    let must_be_understood = RSA.token_with(&json!({ "alg": "RS256", "crit": ["x"], "x": 1 }), &good());
    check_refused(verify(&method, &must_be_understood).await, no_token);
}

#[tokio::test]
async fn a_token_must_be_for_us_and_for_now() {
    let invalid = |reason: &str| format!("error validating claims: {reason}");
    let failed = |reason: &str| invalid(&format!("go-jose/go-jose/jwt: validation failed, {reason}"));
    assert!(claim(json!({})).await.is_ok());
    assert!(claim(json!({ "aud": ["others", "them"] })).await.is_ok());
    for (more, text) in [
        (json!({ "iss": "other" }), failed("invalid issuer claim (iss)")),
        (json!({ "iss": null }), failed("invalid issuer claim (iss)")),
        (json!({ "aud": "others" }), invalid("aud claim does not match any bound audience")),
        (json!({ "aud": null }), invalid("aud claim does not match any bound audience")),
        (json!({ "aud": [] }), invalid("aud claim does not match any bound audience")),
        (json!({ "exp": seconds(-70) }), failed("token is expired (exp)")),
        (json!({ "exp": -1 }), failed("token is expired (exp)")),
        // A number that is too large does not mean forever.
        (json!({ "exp": 1e30 }), failed("token is expired (exp)")),
        (json!({ "nbf": seconds(70) }), failed("token not valid yet (nbf)")),
        (json!({ "iat": seconds(70) }), failed("token not valid yet (nbf)")),
        (json!({ "exp": null }), "no issue time, notbefore, or expiration time encoded in token".to_owned()),
        (json!({ "exp": 0 }), "no issue time, notbefore, or expiration time encoded in token".to_owned()),
        // Claims of the wrong type give the same error as an invalid signature.
        (json!({ "exp": seconds(100).to_string() }), UNSIGNED.to_owned()),
        (json!({ "iss": ["issuer"] }), UNSIGNED.to_owned()),
        (json!({ "aud": 5 }), UNSIGNED.to_owned()),
        (json!({ "aud": ["us", 5] }), UNSIGNED.to_owned()),
        (json!({ "sub": 5 }), UNSIGNED.to_owned()),
    ] {
        check_refused(claim(more).await, &text);
    }
    let unbound = method("jwt", merged(&config(), &json!({ "BoundAudiences": null })));
    let text = invalid("audience claim found in JWT but no audiences are bound");
    check_refused(verify(&unbound, &RSA.token("RS256", &good())).await, &text);
}

#[test]
fn how_long_tokens_are_good() {
    const NOW: i64 = 1_000_000;
    let check = |rules: &Rules, claims: Value, expect: &str| {
        let claims = Registered::read(claims.as_object().unwrap(), "Claims").unwrap();
        let got = match rules.check(&claims, Duration::from_secs(NOW as u64)) {
            Ok(()) => "good",
            Err(text) if text.ends_with("(exp)") => "over",
            Err(text) if text.ends_with("(nbf)") => "too early",
            Err(_) => "refused",
        };
        assert_eq!(got, expect, "{claims:?} {rules:?}");
    };
    let usual = Rules::default();
    for (claims, expect) in [
        (json!({ "exp": NOW - 60 }), "good"),
        (json!({ "exp": NOW - 61 }), "over"),
        // Without an expiry, tokens are valid for two and a half minutes, plus one for clock differences.
        (json!({ "iat": NOW - 210 }), "good"),
        (json!({ "iat": NOW - 211 }), "over"),
        (json!({ "nbf": NOW - 211 }), "over"),
        (json!({ "iat": NOW - 500, "nbf": NOW - 100 }), "good"),
        // Without a start, they are valid for the same time before their expiry.
        (json!({ "exp": NOW + 210 }), "good"),
        (json!({ "exp": NOW + 211 }), "too early"),
        (json!({ "exp": NOW + 9000, "iat": NOW }), "good"),
        (json!({ "exp": NOW + 9000, "nbf": NOW + 60 }), "good"),
        (json!({ "exp": NOW + 9000, "nbf": NOW + 61 }), "too early"),
        (json!({ "exp": NOW + 9000, "nbf": NOW, "iat": NOW + 61 }), "refused"),
    ] {
        check(&usual, claims, expect);
    }
    let (none, long) = (GoDuration(-1), GoDuration::from_secs(1000));
    check(&Rules { clock_skew_leeway: none, ..usual.clone() }, json!({ "exp": NOW - 1 }), "over");
    check(&Rules { clock_skew_leeway: long, ..usual.clone() }, json!({ "exp": NOW - 999 }), "good");
    check(&Rules { expiration_leeway: none, ..usual.clone() }, json!({ "iat": NOW - 61 }), "over");
    check(&Rules { expiration_leeway: long, ..usual.clone() }, json!({ "iat": NOW - 1060 }), "good");
    check(&Rules { not_before_leeway: none, ..usual.clone() }, json!({ "exp": NOW + 61 }), "too early");
    check(&Rules { not_before_leeway: long, ..usual }, json!({ "exp": NOW + 1060 }), "good");
}

#[test]
fn provider_tokens_expire_without_leeway() {
    let check = |claims: Value, expect: &str| {
        let claims = Registered::read(claims.as_object().unwrap(), "idToken").unwrap();
        let got = check_of_provider("https://accounts.google.com", &claims, Duration::from_secs(1000));
        assert_eq!(got.err().unwrap_or_default(), expect);
    };
    let us = "https://accounts.google.com";
    check(json!({ "iss": us, "exp": 1000 }), "");
    check(json!({ "iss": "accounts.google.com", "exp": 1000 }), "");
    check(json!({ "iss": us, "exp": 999 }), "oidc: token is expired (Token Expiry: 1970-01-01 00:16:39 +0000 UTC)");
    check(json!({ "iss": us }), "oidc: token is expired (Token Expiry: 0001-01-01 00:00:00 +0000 UTC)");
    check(json!({ "iss": us, "exp": 9000, "nbf": 1300 }), "");
    let early = "oidc: current time 1970-01-01 00:16:40 +0000 UTC before the nbf (not before) time: \
                 1970-01-01 00:21:41 +0000 UTC";
    check(json!({ "iss": us, "exp": 9000, "nbf": 1301 }), early);
    let other = "oidc: id token issued by a different provider, expected \"https://accounts.google.com\" got ";
    check(json!({ "iss": "x", "exp": 9000 }), &format!("{other}\"x\""));
    check(json!({ "exp": 9000 }), &format!("{other}\"\""));
}

#[tokio::test]
async fn claims_are_mapped_to_rule_variables() {
    let team = async |value: Value| claim(json!({ "team": value })).await.unwrap().values["value.team"].clone();
    for (value, text) in [
        (json!("Ab c"), "Ab c"),
        (json!(true), "true"),
        (json!(5), "5"),
        (json!(-5.9), "-5"),
        (json!(1e18), "1000000000000000000"),
        (json!(1e30), "-9223372036854775808"),
    ] {
        assert_eq!(team(value).await, text);
    }
    let nobody = claim(json!({})).await.unwrap();
    assert_eq!(
        nobody.values,
        [("value.deep", ""), ("value.team", "")].map(|(k, v)| (k.to_owned(), v.to_owned())).into()
    );
    let deep = claim(json!({ "deep": { "a/b": ["x", "y"] } })).await.unwrap();
    assert_eq!(deep.values["value.deep"], "x");
    let unknown = "error converting claim 'team' to string from unknown type ";
    check_refused(claim(json!({ "team": {} })).await, &format!("{unknown}map[string]interface {{}}"));
    check_refused(claim(json!({ "team": ["a"] })).await, &format!("{unknown}[]interface {{}}"));
    let text = "\"groups\" list claim could not be converted to string list";
    check_refused(claim(json!({ "groups": {} })).await, text);
    let text = "value map[a:1] in \"groups\" list claim could not be parsed as string";
    check_refused(claim(json!({ "groups": [{ "a": 1 }] })).await, text);
}

#[tokio::test]
async fn selectors_see_the_claims_that_are_there() {
    let admin = claim(json!({ "team": "admins", "groups": ["a", 5, ""] })).await.unwrap();
    let nobody = claim(json!({})).await.unwrap();
    for (selector, of_admin, of_nobody) in [
        ("value.team == admins", true, false),
        ("value.team != admins", false, true),
        ("adm in value.team", true, false),
        ("value.team matches \"^adm\"", true, false),
        ("value.team not matches \"^adm\"", false, true),
        ("value.unmapped matches \".\"", false, false),
        ("value.team == \"\"", false, false),
        ("a in list.groups and 5 in list.groups", true, false),
        ("a not in list.groups", false, true),
        ("list.groups is empty", false, true),
        ("team in value", true, false),
        ("value is empty", false, true),
        ("this is no selector", false, false),
        ("serviceaccount.name != x", false, false),
    ] {
        assert_eq!((admin.selected(selector), nobody.selected(selector)), (of_admin, of_nobody), "{selector}");
    }
}

/// Consul reads the setting and lets such tokens in.
#[tokio::test]
async fn only_the_algorithms_that_are_supported_count() {
    let only = method("jwt", merged(&config(), &json!({ "JWTSupportedAlgs": ["ES256", "PS256"] })));
    assert!(verify(&only, &P256.token("ES256", &good())).await.is_ok());
    let text = "error verifying token: oidc: id token signed with unsupported algorithm, \
                expected [\"ES256\" \"PS256\"] got \"RS256\"";
    check_refused(verify(&only, &RSA.token("RS256", &good())).await, text);
}
