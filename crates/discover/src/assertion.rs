//! JSON Web Tokens with which Azure's applications and Google's service accounts prove that they have their RSA key.

use std::time::SystemTime;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RsaEncoding, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;

/// An assertion is used at once. Its lifetime allows for a clock that is behind.
const LIFE_SECONDS: u64 = 600;

/// Adds the claims `start_claim` and `exp`, and signs with the first key in `pem`. `header` must name the algorithm of
/// `encoding`.
pub(crate) fn sign(
    header: &Value,
    mut claims: Value,
    start_claim: &str,
    pem: &str,
    encoding: &'static dyn RsaEncoding,
) -> Result<String, String> {
    let unusable = "the private key cannot be used: it must be an RSA key in PEM, without a password";
    let key = PrivateKeyDer::pem_reader_iter(pem.as_bytes()).map_while(Result::ok).find_map(|item| match item {
        PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()).ok(),
        PrivateKeyDer::Pkcs8(key) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok(),
        _ => None,
    });
    let key = key.ok_or(unusable)?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    // Google refuses a token from its future, so the token begins a little earlier.
    let start = now.saturating_sub(10);
    (claims[start_claim], claims["exp"]) = (start.into(), (start + LIFE_SECONDS).into());
    let text = [header, &claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let mut signature = vec![0; key.public_modulus_len()];
    key.sign(encoding, &SystemRandom::new(), text.as_bytes(), &mut signature).map_err(|_| unusable)?;
    Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
}
