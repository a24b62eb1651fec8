//! Public keys and signature algorithms. This file only chooses an algorithm, and AWS-LC does the cryptography.

use aws_lc_rs::signature::{self as lc, ParsedPublicKey, UnparsedPublicKey, VerificationAlgorithm};

use super::Fault;
use super::der::{INTEGER, NESTED, NULL, Reader, SEQUENCE};

/// The sizes that the library verifies. The upper one is also Go's limit for all that a peer sends.
const RSA_BITS_MIN: usize = 2048;
const RSA_BITS_MAX: usize = 8192;

const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const MGF1: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";
const DSA: &[u8] = b"\x2a\x86\x48\xce\x38\x04\x01";
const EC: &[u8] = b"\x2a\x86\x48\xce\x3d\x02\x01";
const ED25519: &[u8] = b"\x2b\x65\x70";
const P256: &[u8] = b"\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x2b\x81\x04\x00\x22";
const P521: &[u8] = b"\x2b\x81\x04\x00\x23";
/// Families of algorithms. One more byte names the member.
const WITH_RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01";
const WITH_ECDSA: &[u8] = b"\x2a\x86\x48\xce\x3d\x04";
const WITH_ECDSA_SHA2: &[u8] = b"\x2a\x86\x48\xce\x3d\x04\x03";
const SHA2: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x02";

/// In the order of [`Hash`].
type ByHash = [&'static dyn VerificationAlgorithm; 3];

const ON_P256: ByHash = [&lc::ECDSA_P256_SHA256_ASN1, &lc::ECDSA_P256_SHA384_ASN1, &lc::ECDSA_P256_SHA512_ASN1];
const ON_P384: ByHash = [&lc::ECDSA_P384_SHA256_ASN1, &lc::ECDSA_P384_SHA384_ASN1, &lc::ECDSA_P384_SHA512_ASN1];
const ON_P521: ByHash = [&lc::ECDSA_P521_SHA256_ASN1, &lc::ECDSA_P521_SHA384_ASN1, &lc::ECDSA_P521_SHA512_ASN1];
const PSS: ByHash = [&lc::RSA_PSS_2048_8192_SHA256, &lc::RSA_PSS_2048_8192_SHA384, &lc::RSA_PSS_2048_8192_SHA512];
const PKCS1: ByHash =
    [&lc::RSA_PKCS1_2048_8192_SHA256, &lc::RSA_PKCS1_2048_8192_SHA384, &lc::RSA_PKCS1_2048_8192_SHA512];

pub(in crate::tls) struct Key<'a> {
    /// The whole `SubjectPublicKeyInfo`.
    pub der: &'a [u8],
    bytes: &'a [u8],
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Rsa { bits: usize },
    Ecdsa(ByHash),
    Ed25519,
    Unknown,
}

#[derive(Clone, Copy)]
pub(super) enum Scheme {
    Pkcs1(Hash),
    Pss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

pub(super) struct Algorithm<'a> {
    oid: &'a [u8],
    /// A whole element, or nothing.
    parameters: &'a [u8],
}

impl<'a> Key<'a> {
    pub(super) fn read(fields: &mut Reader<'a>) -> Option<Key<'a>> {
        let element = fields.element(SEQUENCE)?;
        let mut parts = Reader(element.content);
        let Algorithm { oid, parameters } = Algorithm::parse(parts.enter(SEQUENCE)?)?;
        let bytes = parts.bits().filter(|bits| !bits.is_padded)?.bytes;

        let kind = match oid {
            RSA => rsa(bytes).filter(|_| parameters == NULL)?,
            EC => ecdsa(parameters, bytes)?,
            DSA => dsa(parameters, bytes)?,
            ED25519 => (parameters.is_empty() && bytes.len() == 32).then_some(Kind::Ed25519)?,
            _ => Kind::Unknown,
        };
        Some(Key { der: element.whole, bytes, kind })
    }

    /// Fails if no signature of this key can be verified.
    pub(in crate::tls) fn check_supported(&self) -> Result<(), Fault> {
        match self.kind {
            Kind::Rsa { bits } if bits < RSA_BITS_MIN => Err(Fault::RsaSize(bits)),
            Kind::Unknown => Err(Fault::UnknownKey),
            _ => self.check_not_huge(),
        }
    }

    pub(super) fn check_not_huge(&self) -> Result<(), Fault> {
        match self.kind {
            Kind::Rsa { bits } if bits > RSA_BITS_MAX => Err(Fault::RsaSize(bits)),
            _ => Ok(()),
        }
    }

    pub(super) fn has_signed(&self, scheme: Scheme, message: &[u8], signature: &[u8]) -> Result<bool, Fault> {
        self.check_supported()?;

        let algorithm = match (self.kind, scheme) {
            (Kind::Rsa { .. }, Scheme::Pkcs1(hash)) => PKCS1[hash as usize],
            (Kind::Rsa { .. }, Scheme::Pss(hash)) => PSS[hash as usize],
            (Kind::Ecdsa(on_curve), Scheme::Ecdsa(hash)) => on_curve[hash as usize],
            (Kind::Ed25519, Scheme::Ed25519) => &lc::ED25519,
            _ => return Ok(false),
        };
        Ok(UnparsedPublicKey::new(algorithm, self.bytes).verify(message, signature).is_ok())
    }
}

impl<'a> Algorithm<'a> {
    pub(super) fn parse(mut fields: Reader<'a>) -> Option<Algorithm<'a>> {
        let oid = fields.oid()?;
        let parameters = if fields.is_empty() { &[] } else { fields.any()?.whole };
        Some(Algorithm { oid, parameters })
    }

    pub(super) fn scheme(&self) -> Result<Scheme, Fault> {
        match self.oid.split_last() {
            Some((4, WITH_RSA)) => Err(Fault::InsecureAlgorithm("MD5")),
            Some((5, WITH_RSA) | (1, WITH_ECDSA)) => Err(Fault::InsecureAlgorithm("SHA-1")),
            Some((10, WITH_RSA)) => pss_hash(self.parameters).map(Scheme::Pss).ok_or(Fault::UnknownAlgorithm),
            Some((11, WITH_RSA)) => Ok(Scheme::Pkcs1(Hash::Sha256)),
            Some((12, WITH_RSA)) => Ok(Scheme::Pkcs1(Hash::Sha384)),
            Some((13, WITH_RSA)) => Ok(Scheme::Pkcs1(Hash::Sha512)),
            Some((2, WITH_ECDSA_SHA2)) => Ok(Scheme::Ecdsa(Hash::Sha256)),
            Some((3, WITH_ECDSA_SHA2)) => Ok(Scheme::Ecdsa(Hash::Sha384)),
            Some((4, WITH_ECDSA_SHA2)) => Ok(Scheme::Ecdsa(Hash::Sha512)),
            _ if self.oid == ED25519 && self.parameters.is_empty() => Ok(Scheme::Ed25519),
            _ => Err(Fault::UnknownAlgorithm),
        }
    }
}

fn rsa(key: &[u8]) -> Option<Kind> {
    let mut fields = Reader(key).enter(SEQUENCE)?;
    let modulus = fields.positive()?;
    let exponent = fields.number(INTEGER).filter(|exponent| *exponent > 0)?;
    let bits = modulus.len() * 8 - modulus[0].leading_zeros() as usize;

    // The library takes larger exponents than Go does.
    let has_bad_exponent = !(3..1 << 31).contains(&exponent);
    Some(if has_bad_exponent && bits <= RSA_BITS_MAX { Kind::Unknown } else { Kind::Rsa { bits } })
}

fn ecdsa(parameters: &[u8], point: &[u8]) -> Option<Kind> {
    const UNCOMPRESSED: u8 = 4;

    let on_curve = match Reader(parameters).oid()? {
        P256 => ON_P256,
        P384 => ON_P384,
        P521 => ON_P521,
        _ => return None,
    };
    let is_valid = point.first() == Some(&UNCOMPRESSED) && ParsedPublicKey::new(on_curve[0], point).is_ok();
    is_valid.then_some(Kind::Ecdsa(on_curve))
}

/// Go reads such a key, but verifies nothing with it.
fn dsa(parameters: &[u8], key: &[u8]) -> Option<Kind> {
    let mut group = Reader(parameters).enter(SEQUENCE)?;
    for _ in 0..3 {
        group.positive()?;
    }
    Reader(key).positive().map(|_| Kind::Unknown)
}

/// The message and the mask must have the same hash, and the salt must be as long as that hash (RFC 4055, 3.1).
fn pss_hash(parameters: &[u8]) -> Option<Hash> {
    /// The only value of the last field, which is usually left out.
    const TRAILER: &[u8] = &[NESTED + 3, 3, INTEGER, 1, 1];

    let mut fields = Reader(parameters).enter(SEQUENCE)?;
    let mut field = |number| {
        let mut inside = fields.enter(NESTED + number)?;
        inside.any().filter(|_| inside.is_empty()).map(|only| Reader(only.whole))
    };
    let hash = sha2(field(0)?)?;
    let mask = Algorithm::parse(field(1)?.enter(SEQUENCE)?)?;
    let salt_bytes = field(2)?.number(INTEGER)?;

    let has_same_hash = mask.oid == MGF1 && sha2(Reader(mask.parameters))? == hash;
    (has_same_hash && salt_bytes == [32, 48, 64][hash as usize] && matches!(fields.0, [] | TRAILER)).then_some(hash)
}

fn sha2(mut element: Reader<'_>) -> Option<Hash> {
    let algorithm = Algorithm::parse(element.enter(SEQUENCE)?).filter(|it| matches!(it.parameters, [] | NULL))?;
    match algorithm.oid.strip_prefix(SHA2)? {
        [1] => Some(Hash::Sha256),
        [2] => Some(Hash::Sha384),
        [3] => Some(Hash::Sha512),
        _ => None,
    }
}
