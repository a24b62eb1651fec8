//! Logins with tokens made here, and with simulated issuers. Error messages are those of Consul 1.22, unless noted
//! otherwise.

mod configuration;
mod issuers;
mod kubernetes;
mod stand_in;
mod tokens;

use std::sync::{Arc, LazyLock};

use acl::Secret;
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair,
    EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512,
    RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaEncoding, RsaKeyPair,
};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};
use state::acl::AuthMethod;

use super::{Identity, Verifier};

/// A private key that signs tokens.
enum Signer {
    Rsa(RsaKeyPair),
    Ec(EcdsaKeyPair),
    Ed(Ed25519KeyPair),
}

static RSA: LazyLock<Signer> = LazyLock::new(|| Signer::rsa(KeySize::Rsa2048));
static OTHER_RSA: LazyLock<Signer> = LazyLock::new(|| Signer::rsa(KeySize::Rsa2048));
static P256: LazyLock<Signer> = LazyLock::new(|| Signer::ec(&ECDSA_P256_SHA256_FIXED_SIGNING));
static P384: LazyLock<Signer> = LazyLock::new(|| Signer::ec(&ECDSA_P384_SHA384_FIXED_SIGNING));
static P521: LazyLock<Signer> = LazyLock::new(|| Signer::ec(&ECDSA_P521_SHA512_FIXED_SIGNING));
static ED: LazyLock<Signer> = LazyLock::new(|| Signer::Ed(Ed25519KeyPair::generate().unwrap()));

impl Signer {
    fn rsa(size: KeySize) -> Signer {
        Signer::Rsa(RsaKeyPair::generate(size).unwrap())
    }

    fn ec(algorithm: &'static EcdsaSigningAlgorithm) -> Signer {
        Signer::Ec(EcdsaKeyPair::generate(algorithm).unwrap())
    }

    fn sign(&self, algorithm: &str, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        match self {
            Signer::Rsa(pair) => {
                let encoding: &'static dyn RsaEncoding = match algorithm {
                    "RS384" => &RSA_PKCS1_SHA384,
                    "RS512" => &RSA_PKCS1_SHA512,
                    "PS256" => &RSA_PSS_SHA256,
                    "PS384" => &RSA_PSS_SHA384,
                    "PS512" => &RSA_PSS_SHA512,
                    _ => &RSA_PKCS1_SHA256,
                };
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(encoding, &random, message, &mut signature).unwrap();
                signature
            }
            Signer::Ec(pair) => pair.sign(&random, message).unwrap().as_ref().to_vec(),
            Signer::Ed(pair) => pair.sign(message).as_ref().to_vec(),
        }
    }

    fn pem(&self) -> String {
        let der = match self {
            Signer::Rsa(pair) => pair.public_key().as_der(),
            Signer::Ec(pair) => pair.public_key().as_der(),
            Signer::Ed(pair) => pair.public_key().as_der(),
        };
        format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", STANDARD.encode(der.unwrap().as_ref()))
    }

    fn jwk(&self, id: &str) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        match self {
            Signer::Rsa(pair) => {
                // PKCS #1: the modulus after nine bytes, the exponent in the last three.
                let der = pair.public_key().as_ref();
                let (modulus, exponent) = (&der[9..9 + pair.public_modulus_len()], &der[der.len() - 3..]);
                json!({ "kty": "RSA", "kid": id, "n": text(modulus), "e": text(exponent) })
            }
            Signer::Ec(pair) => {
                let point = &pair.public_key().as_ref()[1..];
                let (x, y) = point.split_at(point.len() / 2);
                let curve = ["P-256", "P-384", "P-521"][(x.len() - 32) / 16];
                json!({ "kty": "EC", "kid": id, "crv": curve, "x": text(x), "y": text(y) })
            }
            Signer::Ed(pair) => {
                json!({ "kty": "OKP", "kid": id, "crv": "Ed25519", "x": text(pair.public_key().as_ref()) })
            }
        }
    }

    fn token(&self, algorithm: &str, claims: &Value) -> String {
        self.token_with(&json!({ "alg": algorithm }), claims)
    }

    fn token_with(&self, header: &Value, claims: &Value) -> String {
        let message = unsigned(header, claims);
        let signature = self.sign(header["alg"].as_str().unwrap_or_default(), message.as_bytes());
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn unsigned(header: &Value, claims: &Value) -> String {
    let text = |part: &Value| URL_SAFE_NO_PAD.encode(part.to_string());
    format!("{}.{}", text(header), text(claims))
}

fn method(kind: &str, config: Value) -> AuthMethod {
    let Value::Object(config) = config else { panic!("a configuration is an object") };
    AuthMethod { name: "m".to_owned(), r#type: kind.to_owned(), config: Some(config), ..AuthMethod::default() }
}

/// `base` with the members of `later`; those that are null there are removed.
fn merged(base: &Value, later: &Value) -> Value {
    let mut members: Map<String, Value> = base.as_object().unwrap().clone();
    for (key, value) in later.as_object().unwrap() {
        if value.is_null() {
            members.remove(key)
        } else {
            members.insert(key.clone(), value.clone())
        };
    }
    Value::Object(members)
}

/// A time this many seconds from now, in seconds since 1970.
fn seconds(from_now: i64) -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::SystemTime::UNIX_EPOCH).unwrap();
    i64::try_from(now.as_secs()).unwrap() + from_now
}

async fn log_in(verifier: &Verifier, method: &AuthMethod, token: &str) -> Result<Identity, String> {
    verifier.verify(method, &Secret::new(token)).await.map_err(|error| error.to_string())
}

#[track_caller]
fn check_refused(result: Result<Identity, String>, text: &str) {
    match result {
        Err(reason) => assert!(reason.starts_with(text), "{reason}\nis not\n{text}"),
        Ok(identity) => panic!("let in, not refused with {text}: {identity:?}"),
    }
}
