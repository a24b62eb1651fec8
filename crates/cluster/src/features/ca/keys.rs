//! Generates private keys.

use acl::Secret;
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rsa::{self, KeySize};
use aws_lc_rs::signature::{self, EcdsaKeyPair, EcdsaSigningAlgorithm};
use ca::{Error, KeyKind, PrivateKey};

/// Generates a key on a blocking thread: an RSA key can take seconds.
pub async fn generate_key(kind: KeyKind) -> Result<PrivateKey, Error> {
    let generate: fn() -> Result<String, Unspecified> = match kind {
        KeyKind::Ec(256) => || ec(&signature::ECDSA_P256_SHA256_ASN1_SIGNING),
        KeyKind::Ec(384) => || ec(&signature::ECDSA_P384_SHA384_ASN1_SIGNING),
        KeyKind::Ec(521) => || ec(&signature::ECDSA_P521_SHA512_ASN1_SIGNING),
        KeyKind::Rsa(2048) => || rsa(KeySize::Rsa2048),
        KeyKind::Rsa(4096) => || rsa(KeySize::Rsa4096),
        KeyKind::Ec(bits) | KeyKind::Rsa(bits) => {
            return Err(Error::new(format!("keys of {bits} bits are not supported yet")));
        }
    };
    match tokio::task::spawn_blocking(generate).await {
        Ok(Ok(pem)) => PrivateKey::from_pem(&Secret::new(pem)),
        _ => Err(Error::new("error generating private key")),
    }
}

/// Compat: in the form of SEC 1, which applications expect from Consul.
fn ec(algorithm: &'static EcdsaSigningAlgorithm) -> Result<String, Unspecified> {
    Ok(ca::to_pem("EC PRIVATE KEY", EcdsaKeyPair::generate(algorithm)?.private_key().as_der()?.as_ref()))
}

fn rsa(size: KeySize) -> Result<String, Unspecified> {
    Ok(ca::to_pem("PRIVATE KEY", rsa::KeyPair::generate(size)?.as_der()?.as_ref()))
}
