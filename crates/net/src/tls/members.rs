//! TLS between the members of a managed cluster, which know each other by their keys.
//!
//! Invariants: the peer proves that it has the key. A certificate counts only for a server whose key is not known yet.
//! A client agent's key never passes for a server's.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use tokio::sync::watch;

use super::enrolled::IssuedIdentity;
use super::error::seconds;
use super::verifier::{Name, Verifier};
use super::x509::{Certificate, Demand, Fault, Purpose, Roots};

/// The SHA-256 of a public key.
pub type KeyDigest = [u8; 32];

/// What this agent knows about a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    Server,
    Client,
    Expelled,
    /// It needs a certificate for `name` that leads to the root with this key.
    Unknown {
        root: KeyDigest,
        name: &'static str,
    },
}

type List = Arc<dyn Fn(&KeyDigest) -> Listing + Send + Sync>;
type KeyTest = Box<dyn Fn(&KeyDigest) -> bool + Send + Sync>;

/// This member's certificate, and its list of the others. Clones share both.
#[derive(Clone)]
pub struct Members {
    pub identity: IssuedIdentity,
    list: watch::Sender<List>,
    is_left_out: Arc<OnceLock<KeyTest>>,
    foreign_peers: Arc<AtomicUsize>,
}

/// It refuses all peers until it has a list.
impl Default for Members {
    fn default() -> Self {
        Members {
            identity: IssuedIdentity::default(),
            list: watch::Sender::new(Arc::new(|_| Listing::Expelled)),
            is_left_out: Arc::default(),
            foreign_peers: Arc::default(),
        }
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Members").finish_non_exhaustive()
    }
}

/// Why a peer is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stranger {
    #[error("its key was expelled from the cluster")]
    Expelled,
    #[error("it is a client agent, and no server")]
    Client,
    #[error("it is no known member, or belongs to another cluster")]
    OtherCluster,
    #[error("the clock of this host or of the servers is wrong: {0}")]
    Clock(Fault),
    #[error("{0}")]
    Certificate(Fault),
}

impl Members {
    /// New connections are judged by this list. Open ones that it refuses are closed.
    pub fn set_list(&self, list: impl Fn(&KeyDigest) -> Listing + Send + Sync + 'static) {
        self.list.send_replace(Arc::new(list));
    }

    /// Servers that a recovery has left out get no answers to calls. They still need Raft's connections, on which they
    /// learn that they must not elect a leader. Only the first test that is set counts.
    pub fn set_left_out(&self, test: impl Fn(&KeyDigest) -> bool + Send + Sync + 'static) {
        let _ = self.is_left_out.set(Box::new(test));
    }

    /// How many handshakes have failed because the peer belongs to another cluster.
    #[must_use]
    pub fn foreign_peers(&self) -> usize {
        self.foreign_peers.load(Ordering::Relaxed)
    }

    fn is_left_out(&self, certificate: &[u8]) -> bool {
        self.is_left_out.get().is_some_and(|test| key_digest(certificate).is_ok_and(|key| test(&key)))
    }

    fn listing(&self, certificate: &[u8]) -> Result<Listing, Fault> {
        let key = key_digest(certificate)?;
        let list = Arc::clone(&self.list.borrow());
        Ok(list(&key))
    }

    /// Returns when the list no longer admits the holder of this certificate, which it has `admitted`.
    pub(super) async fn until_refused(&self, certificate: &[u8], mut admitted: Listing, is_raft: bool) {
        let mut lists = self.list.subscribe();
        lists.mark_changed();

        while lists.changed().await.is_ok() {
            match self.listing(certificate) {
                _ if !is_raft && self.is_left_out(certificate) => return,
                Ok(listed @ (Listing::Server | Listing::Client)) => admitted = listed,
                Ok(unknown @ Listing::Unknown { .. }) if unknown == admitted => {}
                _ => return,
            }
        }
    }

    pub(super) fn verify(
        &self,
        leaf: &[u8],
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Listing, Stranger> {
        let listing = self.listing(leaf).map_err(Stranger::Certificate)?;
        let (root, name) = match listing {
            Listing::Client if purpose == Purpose::Server => return Err(Stranger::Client),
            Listing::Server | Listing::Client => return Ok(listing),
            Listing::Expelled => return Err(Stranger::Expelled),
            Listing::Unknown { root, name } => (root, name),
        };

        // This agent knows only the hash of the root's public key, so the peer sends the root certificate too.
        // A forged root with that key is useless: the peer's certificate must be signed with the root's private key.
        let anchors: Vec<_> = others.iter().filter(|sent| key_digest(sent).is_ok_and(|key| key == root)).collect();
        if anchors.is_empty() {
            self.foreign_peers.fetch_add(1, Ordering::Relaxed);
            return Err(Stranger::OtherCluster);
        }
        let verified =
            Roots::new(&anchors).verify(leaf, others, Demand { purpose, host: Some(name), now: seconds(now) });
        verified.map(|()| listing).map_err(|refusal| match refusal.fault {
            fault @ (Fault::Expired { .. } | Fault::NotYetValid { .. }) => Stranger::Clock(fault),
            fault => Stranger::Certificate(fault),
        })
    }
}

fn key_digest(certificate: &[u8]) -> Result<KeyDigest, Fault> {
    let hash = digest(&SHA256, Certificate::parse(certificate)?.key.der);
    Ok(std::array::from_fn(|at| hash.as_ref()[at]))
}

#[derive(Debug)]
pub(super) struct MemberVerifier {
    /// `None` accepts any key: the host is about to ask for a certificate.
    members: Option<Members>,
    signatures: Verifier,
}

impl MemberVerifier {
    pub(super) fn new(members: Option<Members>) -> Arc<Self> {
        Arc::new(MemberVerifier { members, signatures: Verifier::of_servers(&[], Name::Any) })
    }

    fn verify(&self, leaf: &[u8], others: &[CertificateDer<'_>], purpose: Purpose, now: UnixTime) -> Result<(), Error> {
        let Some(members) = &self.members else { return Ok(()) };
        let verdict = members.verify(leaf, others, purpose, now);
        verdict.map(drop).map_err(|stranger| CertificateError::Other(OtherError(Arc::new(stranger))).into())
    }
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, others, Purpose::Server, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(&self.signatures, message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(&self.signatures, message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(&self.signatures)
    }
}

impl ClientCertVerifier for MemberVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, others, Purpose::Client, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(self)
    }
}
