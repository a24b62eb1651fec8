//! Verifies certificates with rustls, and accepts the exceptions that Go's `crypto/x509` accepts.
//!
//! Invariants: a certificate that is itself among the authorities is trusted, even if it is marked as an authority,
//! for the purposes that it names and as long as it is valid. It vouches for others only if it may issue them
//! (`issuers.rs`).

use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use rustls_webpki::KeyUsage;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ExtendedKeyUsage;
use x509_parser::time::ASN1Time;

use super::issuers::Anchors;
use super::version_1::{Version1, readable};
use super::{SettingsError, issuers};
use crate::dial::is_domain_name;

/// Verifies servers.
#[derive(Debug)]
pub(super) struct GoVerifier {
    /// Absent if no root may issue certificates.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    pub(super) roots: Vec<CertificateDer<'static>>,
    pub(super) anchors: Anchors,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl GoVerifier {
    pub(super) fn new(
        roots: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<GoVerifier, SettingsError> {
        let anchors = Anchors::new(&roots);
        let algorithms = provider.signature_verification_algorithms;
        let webpki = if anchors.store.is_empty() {
            None
        } else {
            let built = WebPkiServerVerifier::builder_with_provider(Arc::clone(&anchors.store), provider)
                .build()
                .map_err(|error| SettingsError::Identity(error.to_string()))?;
            Some(built)
        };
        Ok(GoVerifier { webpki, roots, anchors, algorithms })
    }
}

impl ServerCertVerifier for GoVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        refuse_nameless(end_entity, server_name, now)?;
        let intermediates = &issuers::among(intermediates);
        let verdict = match &self.webpki {
            Some(webpki) => webpki.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now),
            None => Err(without_issuer(end_entity, now)),
        };
        if verdict.is_ok() {
            self.anchors.confirm(end_entity, intermediates, KeyUsage::server_auth(), now, self.algorithms.all)?;
        }
        // rustls refuses a certificate that is marked as an authority before it checks the name. Go checks the name
        // first, then the chain, and accepts a certificate that is itself a root.
        if !may_be_root(&verdict) {
            return verdict;
        }
        rustls::client::verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        if is_root(&self.roots, end_entity, now, |purposes| purposes.server_auth)? {
            return Ok(ServerCertVerified::assertion());
        }
        verdict.map_err(as_unknown_issuer)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, &readable(cert), dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, &readable(cert), dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies clients (`verify_incoming`).
#[derive(Debug)]
pub(super) struct GoClientVerifier {
    /// Absent if no root may issue certificates.
    webpki: Option<Arc<dyn ClientCertVerifier>>,
    /// The names of all roots. A client chooses its certificate by them.
    hints: Vec<DistinguishedName>,
    roots: Vec<CertificateDer<'static>>,
    anchors: Anchors,
    algorithms: WebPkiSupportedAlgorithms,
}

impl GoClientVerifier {
    pub(super) fn new(
        roots: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<GoClientVerifier, SettingsError> {
        let mut trusted = RootCertStore::empty();
        trusted.add_parsable_certificates(roots.iter().cloned());

        let anchors = Anchors::new(&roots);
        let algorithms = provider.signature_verification_algorithms;
        let webpki = match WebPkiClientVerifier::builder_with_provider(Arc::clone(&anchors.store), provider).build() {
            Ok(webpki) => Some(webpki),
            Err(VerifierBuilderError::NoRootAnchors) if !trusted.is_empty() => None,
            Err(error) => return Err(SettingsError::Identity(error.to_string())),
        };

        Ok(GoClientVerifier { webpki, hints: trusted.subjects(), roots, anchors, algorithms })
    }
}

impl ClientCertVerifier for GoClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let intermediates = &issuers::among(intermediates);
        let verdict = match (Version1::parse(end_entity), &self.webpki) {
            (Some(old), _) => old
                .verify(KeyUsage::client_auth(), &self.anchors, intermediates, now, self.algorithms.all)
                .map(|()| ClientCertVerified::assertion()),
            (None, Some(webpki)) => {
                let verdict = webpki.verify_client_cert(end_entity, intermediates, now);
                if verdict.is_ok() {
                    self.anchors.confirm(
                        end_entity,
                        intermediates,
                        KeyUsage::client_auth(),
                        now,
                        self.algorithms.all,
                    )?;
                }
                verdict
            }
            (None, None) => Err(without_issuer(end_entity, now)),
        };
        if !may_be_root(&verdict) {
            return verdict;
        }
        if is_root(&self.roots, end_entity, now, |purposes| purposes.client_auth)? {
            return Ok(ClientCertVerified::assertion());
        }
        verdict.map_err(as_unknown_issuer)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, &readable(cert), dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, &readable(cert), dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether this refusal does not apply to a certificate that is itself trusted. Such a certificate may be an authority,
/// and needs no issuer. Its signature seems wrong if another root has the name of its issuer.
pub(super) fn may_be_root<T>(verdict: &Result<T, Error>) -> bool {
    matches!(
        verdict,
        Err(Error::InvalidCertificate(
            CertificateError::UnknownIssuer
                | CertificateError::BadSignature
                | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
                | CertificateError::Other(_)
        ))
    )
}

/// Whether a certificate is itself one of these roots and allows the given key usage. One that lists no usages allows
/// all. Fails for a root that is not valid now.
pub(super) fn is_root(
    roots: &[CertificateDer<'static>],
    certificate: &CertificateDer<'_>,
    now: UnixTime,
    serves: impl Fn(&ExtendedKeyUsage<'_>) -> bool,
) -> Result<bool, Error> {
    let known = roots.iter().find(|root| root.as_ref() == certificate.as_ref());
    let Some(root) = known.and_then(parsed) else { return Ok(false) };
    check_period(&root, now)?;

    Ok(match root.extended_key_usage() {
        Ok(None) => true,
        Ok(Some(purposes)) => purposes.value.any || serves(purposes.value),
        Err(_) => false,
    })
}

/// The refusal if no root may issue certificates. Like Go, it names a wrong period first.
fn without_issuer(certificate: &CertificateDer<'_>, now: UnixTime) -> Error {
    let wrong_period = parsed(certificate).and_then(|certificate| check_period(&certificate, now).err());
    wrong_period.unwrap_or_else(|| CertificateError::UnknownIssuer.into())
}

fn check_period(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let moment = |time: ASN1Time| {
        let seconds = u64::try_from(time.timestamp()).unwrap_or(0);
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    };
    let not_before = moment(certificate.validity().not_before);
    let not_after = moment(certificate.validity().not_after);

    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }
    Ok(())
}

/// Go has this error for everything that is wrong with a chain.
fn as_unknown_issuer(error: Error) -> Error {
    match error {
        Error::InvalidCertificate(CertificateError::Other(_)) => CertificateError::UnknownIssuer.into(),
        other => other,
    }
}

/// Rejects a certificate without a subject alternative name extension, which early X.509 versions lack. Go checks this
/// before the chain, and rustls cannot parse such certificates.
fn refuse_nameless(end_entity: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
    // If it cannot be read here, rustls reports the error.
    let Some(certificate) = parsed(end_entity) else { return Ok(()) };
    if !matches!(certificate.subject_alternative_name(), Ok(None)) {
        return Ok(());
    }
    check_period(&certificate, now)?;
    let mut common_names = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    if matches!(name, ServerName::DnsName(_)) && common_names.any(is_domain_name) {
        return Err(CertificateError::Other(OtherError(Arc::new(CommonNameOnly))).into());
    }
    Err(CertificateError::NotValidForNameContext { expected: name.to_owned(), presented: Vec::new() }.into())
}

/// The certificate has a host name only in its common name, as old certificates do.
#[derive(Debug, thiserror::Error)]
#[error("certificate relies on legacy Common Name field, use SANs instead")]
pub(super) struct CommonNameOnly;

fn parsed<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    x509_parser::parse_x509_certificate(certificate).ok().map(|(_, certificate)| certificate)
}
