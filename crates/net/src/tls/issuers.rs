//! Which certificates may sign others (RFC 5280, 4.2.1.3 and 4.2.1.9).
//!
//! rustls takes every trusted certificate for an authority, and reads no issuer's key usage. So it gets only the
//! certificates that pass here.
//!
//! Not here: a peer whose own certificate is trusted (`verifier.rs`).

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, Error, OtherError, RootCertStore};
use rustls_webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::x509::X509Version;

/// The trusted certificates at which a chain may end.
#[derive(Debug)]
pub(super) struct Anchors {
    pub store: Arc<RootCertStore>,
    /// Those that limit the number of intermediates below them. rustls drops that limit.
    limited: Vec<(TrustAnchor<'static>, usize)>,
}

impl Anchors {
    pub(super) fn new(trusted: &[CertificateDer<'_>]) -> Anchors {
        let issuers = among(trusted);
        let limits: Vec<_> = issuers
            .iter()
            .filter_map(|der| Some((rustls_webpki::anchor_from_trusted_cert(der).ok()?, path_limit(der))))
            .collect();

        // An authority may be trusted twice, with different limits.
        let is_raised = |anchor, limit| limits.iter().any(|(same, other)| same == anchor && *other > limit);
        let limited = limits.iter().filter(|(anchor, limit)| *limit < usize::MAX && !is_raised(anchor, *limit));
        let limited = limited.map(|(anchor, limit)| (anchor.to_owned(), *limit)).collect();

        let roots = limits.iter().map(|(anchor, _)| anchor.to_owned()).collect();
        Anchors { store: Arc::new(RootCertStore { roots }), limited }
    }

    pub(super) fn check_length(&self, path: &VerifiedPath<'_>) -> Result<(), rustls_webpki::Error> {
        let length = path.intermediate_certificates().count();
        let is_too_long = self.limited.iter().any(|(anchor, limit)| anchor == path.anchor() && length > *limit);

        if is_too_long { Err(rustls_webpki::Error::PathLenConstraintViolated) } else { Ok(()) }
    }

    /// Call it when rustls has accepted a peer. If its chain may be too long, this looks for one that is not.
    pub(super) fn confirm(
        &self,
        peer: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Error> {
        if self.limited.iter().all(|(_, limit)| intermediates.len() <= *limit) {
            return Ok(());
        }
        let peer = EndEntityCert::try_from(peer).map_err(|_| CertificateError::BadEncoding)?;
        let fits = |path: &VerifiedPath<'_>| self.check_length(path);

        let found = peer.verify_for_usage(algorithms, &self.store.roots, intermediates, now, usage, None, Some(&fits));
        found.map(drop).map_err(|error| CertificateError::Other(OtherError(Arc::new(error))).into())
    }
}

fn path_limit(der: &[u8]) -> usize {
    let certificate = x509_parser::parse_x509_certificate(der).ok();
    let limit = certificate.and_then(|(_, it)| it.basic_constraints().ok()??.value.path_len_constraint);

    limit.map_or(usize::MAX, |limit| limit as usize)
}

pub(super) fn among<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<CertificateDer<'a>> {
    certificates.iter().filter(|der| may_issue(der)).map(|der| CertificateDer::from(&der[..])).collect()
}

fn may_issue(der: &[u8]) -> bool {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(der) else { return false };
    let Ok(constraints) = certificate.basic_constraints() else { return false };
    let Ok(usage) = certificate.key_usage() else { return false };

    // Before version 3, a certificate cannot say that it is an authority. rustls accepts such an issuer only as a root.
    let is_old = certificate.version() != X509Version::V3;
    let is_authority = constraints.map_or(is_old, |constraints| constraints.value.ca);

    is_authority && usage.is_none_or(|usage| usage.value.flags == 0 || usage.value.key_cert_sign())
}
