//! Certificates of X.509 version 1, which `openssl x509 -req` makes if it is given no extensions. Go accepts them, and
//! the verifier of rustls reads only version 3.
//!
//! That verifier gets a copy that differs only in its version, and applies all its rules to it. The issuer's signature
//! is checked over the original bytes.
//!
//! Invariants: only the peer's own certificate is copied. Version 1 cannot mark an authority, so it is never accepted
//! for an intermediate.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime,
};
use rustls::{CertificateError, Error};
use rustls_webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use yasna::Tag;

use super::issuers::Anchors;

/// Serial number, signature algorithm, issuer, validity, subject and key. Later versions begin with their number.
const FIELDS: usize = 6;
/// Versions are counted from zero.
const VERSION_3: u8 = 2;

#[derive(Debug)]
pub(super) struct Version1 {
    /// What the issuer has signed.
    signed: Vec<u8>,
    /// The same part of the copy.
    signed_in_copy: Vec<u8>,
    copy: CertificateDer<'static>,
}

impl Version1 {
    /// `None` for other versions, and for malformed certificates.
    pub(super) fn parse(certificate: &[u8]) -> Option<Version1> {
        let [signed, algorithm, signature] = elements(certificate)?;
        let fields: [_; FIELDS] = elements(&signed)?;
        let version = yasna::construct_der(|der| der.write_tagged(Tag::context(0), |der| der.write_u8(VERSION_3)));
        let signed_in_copy = sequence(std::iter::once(&version).chain(&fields));
        let copy = sequence([&signed_in_copy, &algorithm, &signature].into_iter()).into();
        Some(Version1 { signed, signed_in_copy, copy })
    }

    /// Verifies the validity period and the chain to one of the roots.
    pub(super) fn verify(
        &self,
        usage: KeyUsage,
        anchors: &Anchors,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Error> {
        let algorithms: Vec<_> = algorithms.iter().map(|inner| OverOriginal { inner: *inner, of: self }).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = algorithms.iter().map(|each| each as _).collect();
        let copy = EndEntityCert::try_from(&self.copy).map_err(|_| CertificateError::BadEncoding)?;
        let roots = &anchors.store.roots;
        let fits = |path: &VerifiedPath<'_>| anchors.check_length(path);

        let reason = match copy.verify_for_usage(&algorithms, roots, intermediates, now, usage, None, Some(&fits)) {
            Ok(_) => return Ok(()),
            Err(rustls_webpki::Error::CertExpired { time, not_after }) => {
                CertificateError::ExpiredContext { time, not_after }
            }
            Err(rustls_webpki::Error::CertNotValidYet { time, not_before }) => {
                CertificateError::NotValidYetContext { time, not_before }
            }
            Err(rustls_webpki::Error::InvalidCertValidity) => CertificateError::Expired,
            Err(_) => CertificateError::UnknownIssuer,
        };
        Err(reason.into())
    }
}

/// A certificate with the same key and names, which rustls can read.
pub(super) fn readable<'a>(certificate: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    Version1::parse(certificate).map_or_else(|| CertificateDer::from(&certificate[..]), |old| old.copy)
}

/// Checks the signature of the copy over the original, and all other signatures as they are.
#[derive(Debug)]
struct OverOriginal<'a> {
    inner: &'a dyn SignatureVerificationAlgorithm,
    of: &'a Version1,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let message = if message == self.of.signed_in_copy { &self.of.signed } else { message };
        self.inner.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

/// The elements of a DER sequence, if it has exactly `N`.
fn elements<const N: usize>(sequence: &[u8]) -> Option<[Vec<u8>; N]> {
    let read = yasna::parse_der(sequence, |der| {
        der.read_sequence(|elements| (0..N).map(|_| elements.next().read_der()).collect::<Result<Vec<_>, _>>())
    });
    read.ok()?.try_into().ok()
}

fn sequence<'a>(elements: impl Iterator<Item = &'a Vec<u8>>) -> Vec<u8> {
    yasna::construct_der(|der| der.write_sequence(|list| elements.for_each(|element| list.next().write_der(element))))
}

#[cfg(test)]
pub(super) mod tests;
