//! TLS with certificates from the mesh's authority, which client agents get by `auto_encrypt` or `auto_config`.
//!
//! Invariants: the mesh's roots vouch only for client agents. They never identify a server, and the certificate of a
//! service does not open the RPC port.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::client::ResolvesClientCert;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::identity::private_key;
use super::members::Members;
use super::verifier::Verifier;
use super::x509::Certificate;
use super::{SettingsError, certificates, provider};

/// An agent's part in enrollment.
#[derive(Clone, Debug, Default)]
pub enum Part {
    #[default]
    None,
    /// A server that enrolls client agents.
    Server(MeshRoots),
    /// `authorities` are those that the servers have sent, as PEM. They are used if none are configured.
    Client { identity: IssuedIdentity, authorities: String },
    /// A host of a managed cluster. No files are used for RPC.
    Member(Members),
}

/// The current certificate of a client agent, or the one that a server shows to peers. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct IssuedIdentity(Arc<ArcSwapOption<CertifiedKey>>);

impl IssuedIdentity {
    /// The certificate, as DER.
    #[must_use]
    pub fn certificate(&self) -> Option<Vec<u8>> {
        Some(self.0.load().as_ref()?.cert.first()?.to_vec())
    }

    /// New connections use this chain and key, both PEM.
    pub fn set(&self, chain: &str, key: &str) -> Result<(), SettingsError> {
        let key = private_key(key.as_bytes()).map_err(|reason| SettingsError::Identity(reason.to_owned()))?;
        self.0.store(Some(Arc::new(CertifiedKey::from_der(certificates(chain.as_bytes()), key, &provider(&[], &[]))?)));
        Ok(())
    }
}

impl ResolvesServerCert for IssuedIdentity {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.load_full()
    }
}

impl ResolvesClientCert for IssuedIdentity {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.load_full()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The current roots of the mesh, by which a server verifies client agents. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct MeshRoots(Arc<ArcSwapOption<Verifier>>);

impl MeshRoots {
    /// New connections are verified against these roots.
    pub fn set(&self, pem: &str) -> Result<(), SettingsError> {
        self.0.store(Some(Arc::new(Verifier::of_clients(&certificates(pem.as_bytes()))?)));
        Ok(())
    }
}

/// Accepts what the configured authorities have signed, and the mesh's certificates for client agents.
#[derive(Debug)]
pub(super) struct AgentVerifier {
    pub configured: Verifier,
    pub mesh: MeshRoots,
}

impl ClientCertVerifier for AgentVerifier {
    /// None, since the roots change: a client then sends the certificate that it has.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.configured.verify_client_cert(leaf, chain, now).or_else(|error| match &*self.mesh.0.load() {
            Some(mesh) if is_client_agent(leaf) => mesh.verify_client_cert(leaf, chain, now),
            _ => Err(error),
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.configured.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.configured.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.configured.supported_verify_schemes()
    }
}

/// Whether a certificate has the SPIFFE ID of a client agent.
pub(super) fn is_client_agent(leaf: &CertificateDer<'_>) -> bool {
    let Ok(parsed) = Certificate::parse(leaf) else { return false };
    parsed.uris().iter().any(|uri| {
        let host_and_path = uri.strip_prefix("spiffe://").and_then(|rest| rest.split_once('/'));
        host_and_path.is_some_and(|(_, path)| path.starts_with("agent/client/"))
    })
}
