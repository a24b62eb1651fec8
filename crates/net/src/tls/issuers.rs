//! Which certificates may sign others (RFC 5280, 4.2.1.3 and 4.2.1.9).
//!
//! rustls takes every trusted certificate for an authority, and reads no issuer's key usage. So it gets only the
//! certificates that pass here.
//!
//! Not here: a peer whose own certificate is trusted (`verifier.rs`).

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use x509_parser::x509::X509Version;

/// The trusted certificates at which a chain may end.
pub(super) fn anchors(trusted: &[CertificateDer<'_>]) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(among(trusted));
    store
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
