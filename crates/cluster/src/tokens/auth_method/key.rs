//! Public keys that verify the signatures of tokens.
//!
//! Invariants: the kind of the key decides which algorithms are accepted, never the token alone. A token with the
//! algorithm `none` or a symmetric one is never accepted.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::PublicEncryptingKey;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ED25519, ParsedPublicKey,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaPublicKeyComponents, VerificationAlgorithm,
};
use serde_json::Value;

use super::signed::{SignedToken, base64url};

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Key {
    /// The key id (`kid`). Empty for statically configured keys.
    id: String,
    kind: Kind,
    bytes: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Rsa,
    /// An RSA key shorter than 2048 or longer than 8192 bits. Verification always fails.
    OddRsa,
    P256,
    P384,
    P521,
    Ed25519,
}

impl Kind {
    /// Looks up an algorithm by name, if this key type supports it.
    fn algorithm(self, name: &str) -> Option<&'static dyn VerificationAlgorithm> {
        Some(match (self, name) {
            (Kind::Rsa, "RS256") => &RSA_PKCS1_2048_8192_SHA256,
            (Kind::Rsa, "RS384") => &RSA_PKCS1_2048_8192_SHA384,
            (Kind::Rsa, "RS512") => &RSA_PKCS1_2048_8192_SHA512,
            (Kind::Rsa, "PS256") => &RSA_PSS_2048_8192_SHA256,
            (Kind::Rsa, "PS384") => &RSA_PSS_2048_8192_SHA384,
            (Kind::Rsa, "PS512") => &RSA_PSS_2048_8192_SHA512,
            (Kind::P256, "ES256") => &ECDSA_P256_SHA256_FIXED,
            (Kind::P384, "ES384") => &ECDSA_P384_SHA384_FIXED,
            (Kind::P521, "ES512") => &ECDSA_P521_SHA512_FIXED,
            (Kind::Ed25519, "EdDSA") => &ED25519,
            _ => return None,
        })
    }
}

impl Key {
    /// Parses a PEM public key or certificate.
    pub(super) fn from_pem(pem: &str) -> Result<Key, &'static str> {
        const NONE: &str = "data does not contain any valid RSA, ECDSA, or ED25519 public keys";
        if !pem.contains("-----BEGIN ") {
            return Err(NONE);
        }
        let bytes = net::tls::public_key(pem).ok_or("x509: malformed certificate")?;
        let is = |algorithm| ParsedPublicKey::new(algorithm, &bytes).is_ok();
        let kind = match () {
            () if is(&ECDSA_P256_SHA256_FIXED) => Kind::P256,
            () if is(&ECDSA_P384_SHA384_FIXED) => Kind::P384,
            () if is(&ECDSA_P521_SHA512_FIXED) => Kind::P521,
            () if is(&ED25519) => Kind::Ed25519,
            () if PublicEncryptingKey::from_der(&bytes).is_ok() => Kind::Rsa,
            () if is(&RSA_PKCS1_2048_8192_SHA256) => Kind::OddRsa,
            () => return Err("x509: malformed certificate"),
        };
        Ok(Key { id: String::new(), kind, bytes })
    }

    /// Parses a key of a JSON web key set. Keys that are unknown, too small, or for encryption are ignored, as RFC 7517
    /// demands: a set may hold keys for other purposes. Symmetric keys are ignored too, because a set is public.
    pub(super) fn from_jwk(jwk: &Value) -> Option<Key> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let bytes = |name: &str| base64url(text(name)?).ok();
        if text("use") == Some("enc") {
            return None;
        }
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let (kind, bytes) = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let number = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
                let der = RsaPublicKeyComponents { n: number("n")?, e: number("e")? }.as_der().ok()?;
                PublicEncryptingKey::from_der(der.as_ref()).ok()?;
                (Kind::Rsa, der.as_ref().to_vec())
            }
            ("EC", Some("P-256")) => (Kind::P256, point()?),
            ("EC", Some("P-384")) => (Kind::P384, point()?),
            ("EC", Some("P-521")) => (Kind::P521, point()?),
            ("OKP", Some("Ed25519")) => (Kind::Ed25519, bytes("x")?),
            _ => return None,
        };
        Some(Key { id: text("kid").unwrap_or_default().to_owned(), kind, bytes })
    }

    /// Whether the key has a supported size.
    pub(super) fn is_strong(&self) -> bool {
        self.kind != Kind::OddRsa
    }

    pub(super) fn is_called(&self, id: &str) -> bool {
        self.id == id
    }

    /// Whether this key verifies the token's signature.
    pub(super) fn signed(&self, token: &SignedToken) -> bool {
        let algorithm = self.kind.algorithm(&token.algorithm);
        algorithm.is_some_and(|it| it.verify_sig(&self.bytes, token.message.as_bytes(), &token.signature).is_ok())
    }
}
