//! The one verifier that rustls gets, for servers and for clients. The rules for certificates are in `x509`.
//!
//! Invariants: the peer proves that it has the key of the certificate that was verified. rustls sees only that key.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerMisbehaved, SignatureScheme,
};
use rustls_webpki::RawPublicKeyEntity;

use super::SettingsError;
use super::error::seconds;
use super::x509::{Certificate, Demand, Fault, Purpose, Refusal, Roots};

/// Go has no such keys. A peer with several certificates must not be invited to show that one.
const NOT_OFFERED: [SignatureScheme; 3] =
    [SignatureScheme::ML_DSA_44, SignatureScheme::ML_DSA_65, SignatureScheme::ML_DSA_87];

#[derive(Clone, Debug)]
pub(super) struct Verifier {
    roots: Arc<Roots>,
    name: Name,
    /// The dialled name, if rustls cannot hold it.
    dialled: Option<String>,
    /// The names of the roots, by which a client chooses its certificate.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The name that a server's certificate must have.
#[derive(Clone, Debug)]
pub(super) enum Name {
    Any,
    /// The one that the connection was made for.
    Dialled,
    DialledOr(String),
}

impl Verifier {
    pub(super) fn of_servers(roots: &[CertificateDer<'_>], name: Name) -> Verifier {
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        Verifier { roots: Arc::new(Roots::new(roots)), name, dialled: None, hints: Vec::new(), algorithms }
    }

    /// Fails if no client could ever be accepted.
    pub(super) fn of_clients(roots: &[CertificateDer<'_>]) -> Result<Verifier, SettingsError> {
        let mut verifier = Verifier::of_servers(roots, Name::Dialled);
        verifier.hints = verifier.roots.subjects().cloned().map(DistinguishedName::from).collect();

        if verifier.hints.is_empty() {
            let cause = verifier.roots.first_malformed().map(|refusal| format!(": {refusal}")).unwrap_or_default();
            return Err(SettingsError::Identity(format!("no CA certificate can be used to verify clients{cause}")));
        }
        Ok(verifier)
    }

    pub(super) fn expecting(&self, name: &str) -> Verifier {
        Verifier { dialled: Some(name.to_owned()), ..self.clone() }
    }

    fn check_tls12(
        &self,
        message: &[u8],
        certificate: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = key_of(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;

        // In TLS 1.2, a scheme does not name the curve. Only the algorithm that fits the key does any work.
        let offered = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let (_, algorithms) = offered.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;

        if algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes().into_iter().filter(|scheme| !NOT_OFFERED.contains(scheme)).collect()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let host = match &self.name {
            Name::Any => None,
            Name::Dialled | Name::DialledOr(_) => {
                Some(self.dialled.as_ref().map_or_else(|| server_name.to_str(), Into::into))
            }
        };
        let verify = |host: Option<&str>| {
            self.roots.verify(end_entity, intermediates, Demand { purpose: Purpose::Server, host, now: seconds(now) })
        };

        if !matches!(&self.name, Name::DialledOr(other) if verify(Some(other)).is_ok()) {
            verify(host.as_deref()).map_err(with_text)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls12(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key_of(cert)?, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let demand = Demand { purpose: Purpose::Client, host: None, now: seconds(now) };

        self.roots.verify(end_entity, intermediates, demand).map_err(with_alert)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls12(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key_of(cert)?, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

fn key_of(certificate: &[u8]) -> Result<SubjectPublicKeyInfoDer<'_>, Error> {
    let key = Certificate::parse(certificate).map_err(|fault| with_text(fault.into()))?.key;

    key.check_supported().map_err(|fault| with_text(fault.into()))?;
    Ok(key.der.into())
}

/// Keeps the whole message, which may name an authority.
fn with_text(refusal: Refusal) -> Error {
    if refusal.authority.is_some() { as_other(refusal) } else { with_alert(refusal) }
}

/// A refused client sees only an alert. rustls chooses it by its own errors, which cannot name an authority.
fn with_alert(refusal: Refusal) -> Error {
    let time = |seconds: i64| UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)));

    Error::InvalidCertificate(match refusal.fault {
        Fault::UnknownAuthority => CertificateError::UnknownIssuer,
        Fault::Purpose => CertificateError::InvalidPurpose,
        Fault::Expired { now, end } => CertificateError::ExpiredContext { time: time(now), not_after: time(end) },
        Fault::NotYetValid { now, start } => {
            CertificateError::NotValidYetContext { time: time(now), not_before: time(start) }
        }
        _ => return as_other(refusal),
    })
}

fn as_other(refusal: Refusal) -> Error {
    CertificateError::Other(OtherError(Arc::new(refusal))).into()
}
