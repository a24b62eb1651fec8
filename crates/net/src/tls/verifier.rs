//! Verifies certificates with rustls, and accepts the exceptions that Go's `crypto/x509` accepts.
//!
//! Invariants: a certificate that is itself among the authorities is trusted, even if it is marked as an authority,
//! for the purposes that it names and as long as it is valid.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use rustls_webpki::KeyUsage;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ExtendedKeyUsage;
use x509_parser::time::ASN1Time;

use super::SettingsError;
use super::version_1::{Version1, readable};
use crate::dial::is_domain_name;

/// Verifies servers.
#[derive(Debug)]
pub(super) struct GoVerifier {
    /// Absent when there is no root at all: then nothing can be trusted.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    pub(super) roots: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl GoVerifier {
    pub(super) fn new(
        roots: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<GoVerifier, SettingsError> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots.iter().cloned());
        let algorithms = provider.signature_verification_algorithms;
        let webpki = if store.is_empty() {
            None
        } else {
            let built = WebPkiServerVerifier::builder_with_provider(Arc::new(store), provider)
                .build()
                .map_err(|error| SettingsError::Identity(error.to_string()))?;
            Some(built)
        };
        Ok(GoVerifier { webpki, roots, algorithms })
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
        let verdict = match &self.webpki {
            Some(webpki) => webpki.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        // rustls refuses a certificate that is marked as an authority before it checks the name. Go checks the name
        // first, then the chain, and accepts a certificate that is itself a root.
        if !may_be_root(&verdict) {
            return verdict;
        }
        rustls::client::verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        if is_root(&self.roots, end_entity, |purposes| purposes.server_auth) {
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
    webpki: Arc<dyn ClientCertVerifier>,
    roots: Vec<CertificateDer<'static>>,
    store: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl GoClientVerifier {
    pub(super) fn new(
        roots: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<GoClientVerifier, SettingsError> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots.iter().cloned());
        let (store, algorithms) = (Arc::new(store), provider.signature_verification_algorithms);
        let webpki = WebPkiClientVerifier::builder_with_provider(Arc::clone(&store), provider)
            .build()
            .map_err(|error| SettingsError::Identity(error.to_string()))?;
        Ok(GoClientVerifier { webpki, roots, store, algorithms })
    }
}

impl ClientCertVerifier for GoClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verdict = match Version1::parse(end_entity) {
            Some(old) => old
                .verify(KeyUsage::client_auth(), &self.store, intermediates, now, self.algorithms.all)
                .map(|()| ClientCertVerified::assertion()),
            None => self.webpki.verify_client_cert(end_entity, intermediates, now),
        };
        if !may_be_root(&verdict) {
            return verdict;
        }
        if is_root(&self.roots, end_entity, |purposes| purposes.client_auth) {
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
        self.webpki.verify_tls12_signature(message, &readable(cert), dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, &readable(cert), dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

/// Whether a certificate may have been refused only because it is itself an authority. Its validity period is checked
/// by then.
pub(super) fn may_be_root<T>(verdict: &Result<T, Error>) -> bool {
    matches!(verdict, Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_))))
}

/// Whether a certificate is itself one of these roots and allows the given key usage. One that lists no usages allows
/// all.
pub(super) fn is_root(
    roots: &[CertificateDer<'static>],
    certificate: &CertificateDer<'_>,
    serves: impl Fn(&ExtendedKeyUsage<'_>) -> bool,
) -> bool {
    let is_known = roots.iter().any(|root| root.as_ref() == certificate.as_ref());
    is_known
        && parsed(certificate).is_some_and(|certificate| match certificate.extended_key_usage() {
            Ok(None) => true,
            Ok(Some(purposes)) => purposes.value.any || serves(purposes.value),
            Err(_) => false,
        })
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
    let moment = |time: ASN1Time| {
        let seconds = u64::try_from(time.timestamp()).unwrap_or(0);
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    };
    let (not_before, not_after) = (moment(certificate.validity().not_before), moment(certificate.validity().not_after));
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }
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
