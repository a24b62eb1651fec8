//! Private and public keys: ECDSA and RSA.

use acl::Secret;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};
use x509_parser::oid_registry as oid;
use x509_parser::prelude::{AlgorithmIdentifier, FromDer as _, SubjectPublicKeyInfo};

use crate::Error;

/// The algorithm of a key, with its size in bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    Ec(u32),
    Rsa(u32),
}

impl KeyKind {
    /// The values of `PrivateKeyType` and `PrivateKeyBits`.
    #[must_use]
    pub fn type_and_bits(self) -> (&'static str, u32) {
        match self {
            KeyKind::Ec(bits) => ("ec", bits),
            KeyKind::Rsa(bits) => ("rsa", bits),
        }
    }
}

/// A key that can sign.
pub struct PrivateKey {
    pub(crate) pair: KeyPair,
    pub(crate) public: PublicKey,
    pem: Secret,
}

impl PrivateKey {
    /// Reads a key in the form of SEC 1, PKCS #1 or PKCS #8.
    pub fn from_pem(pem: &Secret) -> Result<Self, Error> {
        let unusable = || {
            Error::new(
                "error parsing private key: expected an unencrypted PEM key, either ECDSA on P-256, P-384 or P-521, or \
                 RSA with at least 2048 bits",
            )
        };
        // OpenSSL puts a block with the curve in front of the key.
        let blocks = pem::parse_many(pem.expose()).map_err(|_| unusable())?;
        let block = blocks.iter().find(|block| block.tag().ends_with("PRIVATE KEY")).ok_or_else(unusable)?;
        let pair = KeyPair::try_from(block.contents()).map_err(|_| unusable())?;
        let info = pair.subject_public_key_info();
        let (_, info) = SubjectPublicKeyInfo::from_der(&info).map_err(|_| unusable())?;
        let public = PublicKey::new(&info).map_err(|_| unusable())?;
        Ok(PrivateKey { pair, public, pem: Secret::new(crate::to_pem(block.tag(), block.contents())) })
    }

    #[must_use]
    pub fn pem(&self) -> &Secret {
        &self.pem
    }

    /// The SHA-256 of the public key.
    #[must_use]
    pub fn public_digest(&self) -> Vec<u8> {
        self.public.id()
    }

    /// Whether the certificate is for this key.
    #[must_use]
    pub fn belongs_to(&self, certificate: &crate::Certificate) -> bool {
        certificate.key == self.public
    }

    pub(crate) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.pair.sign(message).map_err(|error| Error(format!("error generating certificate: {error}")))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PublicKey {
    /// The whole `SubjectPublicKeyInfo`.
    pub der: Vec<u8>,
    pub kind: KeyKind,
    bits: Vec<u8>,
}

impl PublicKey {
    pub(crate) fn new(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, Error> {
        let curve = info.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
        let kind = match (info.parsed(), curve) {
            (Ok(x509_parser::public_key::PublicKey::RSA(key)), _) => {
                let bytes = key.modulus.iter().skip_while(|byte| **byte == 0).count();
                KeyKind::Rsa(u32::try_from(bytes * 8).unwrap_or(u32::MAX))
            }
            (_, Some(curve)) if curve == oid::OID_EC_P256 => KeyKind::Ec(256),
            (_, Some(curve)) if curve == oid::OID_NIST_EC_P384 => KeyKind::Ec(384),
            (_, Some(curve)) if curve == oid::OID_NIST_EC_P521 => KeyKind::Ec(521),
            _ => return Err(Error::new("unsupported key type: expected RSA, or ECDSA on P-256, P-384 or P-521")),
        };
        Ok(PublicKey { der: info.raw.to_vec(), kind, bits: info.subject_public_key.data.to_vec() })
    }

    /// The key identifier, computed as Consul does.
    pub(crate) fn id(&self) -> Vec<u8> {
        digest(&SHA256, &self.der).as_ref().to_vec()
    }

    /// Whether this key has made the signature. `x509-parser` cannot check signatures on P-521.
    pub(crate) fn has_signed(&self, message: &[u8], algorithm: &AlgorithmIdentifier<'_>, signed: &[u8]) -> bool {
        let hashes = match self.kind {
            KeyKind::Ec(_) => {
                [oid::OID_SIG_ECDSA_WITH_SHA256, oid::OID_SIG_ECDSA_WITH_SHA384, oid::OID_SIG_ECDSA_WITH_SHA512]
            }
            KeyKind::Rsa(_) => {
                [oid::OID_PKCS1_SHA256WITHRSA, oid::OID_PKCS1_SHA384WITHRSA, oid::OID_PKCS1_SHA512WITHRSA]
            }
        };
        let verifiers: [&'static dyn VerificationAlgorithm; 3] = match self.kind {
            KeyKind::Ec(256) => [
                &signature::ECDSA_P256_SHA256_ASN1,
                &signature::ECDSA_P256_SHA384_ASN1,
                &signature::ECDSA_P256_SHA512_ASN1,
            ],
            KeyKind::Ec(384) => [
                &signature::ECDSA_P384_SHA256_ASN1,
                &signature::ECDSA_P384_SHA384_ASN1,
                &signature::ECDSA_P384_SHA512_ASN1,
            ],
            KeyKind::Ec(_) => [
                &signature::ECDSA_P521_SHA256_ASN1,
                &signature::ECDSA_P521_SHA384_ASN1,
                &signature::ECDSA_P521_SHA512_ASN1,
            ],
            KeyKind::Rsa(_) => [
                &signature::RSA_PKCS1_2048_8192_SHA256,
                &signature::RSA_PKCS1_2048_8192_SHA384,
                &signature::RSA_PKCS1_2048_8192_SHA512,
            ],
        };
        hashes.iter().zip(verifiers).any(|(hash, verifier)| {
            *hash == algorithm.algorithm && UnparsedPublicKey::new(verifier, &self.bits).verify(message, signed).is_ok()
        })
    }
}
