//! TLS for inbound connections: our certificate, and the verification of clients.
//!
//! Invariants: if a reload fails, the old settings stay in force; a connection keeps the certificate that it began
//! with.
//! Not here: listening, and what to say to a client that speaks plain text.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, ResolvesServerCert};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::enrolled::{AgentVerifier, IssuedIdentity, Part};
use super::error::explained;
use super::verifier::Verifier;
use super::{SettingsError, authorities, configs, provider, read_identity, versions};

/// The certificate of a listener, and what it requires of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
    pub ca_file: Option<PathBuf>,
    pub ca_path: Option<PathBuf>,
    /// Requires clients to present a certificate signed by these CAs.
    pub verify_incoming: bool,
    /// Disables TLS 1.2.
    pub is_tls13_only: bool,
    /// The allowed TLS 1.2 cipher suites by IANA name; empty allows all.
    pub cipher_suites: Vec<String>,
    /// Key exchange groups, by their names in `tls_ecdh_curves`; empty for the defaults.
    pub ecdh_curves: Vec<String>,
    /// Application protocols to choose from, best first.
    pub alpn: Vec<Vec<u8>>,
}

impl Settings {
    /// Loads the configured files and checks that the certificate and key match.
    pub fn load(&self) -> Result<Acceptor, SettingsError> {
        Ok(Acceptor { config: Arc::new(ArcSwap::from_pointee(self.read(&Part::None)?)) })
    }

    /// The same with the certificate of an enrolled agent instead of `cert_file` and `key_file`.
    pub fn load_issued(&self, identity: IssuedIdentity) -> Result<Acceptor, SettingsError> {
        let config = self.read(&Part::Client { identity, authorities: String::new() })?;
        Ok(Acceptor { config: Arc::new(ArcSwap::from_pointee(config)) })
    }

    pub(super) fn read(&self, part: &Part) -> Result<rustls::ServerConfig, SettingsError> {
        let provider = provider(&self.cipher_suites, &self.ecdh_curves);
        let verifier: Arc<dyn ClientCertVerifier> = if self.verify_incoming {
            let roots = authorities(self.ca_file.as_deref(), self.ca_path.as_deref())?;
            let configured = Verifier::of_clients(&roots)?;
            match part {
                Part::Server(mesh) => Arc::new(AgentVerifier { configured, mesh: mesh.clone() }),
                _ => Arc::new(configured),
            }
        } else {
            Arc::new(NoClientAuth)
        };
        let identity: Arc<dyn ResolvesServerCert> = match part {
            Part::Client { identity, .. } => Arc::new(identity.clone()),
            _ => read_identity(&self.cert_file, &self.key_file)?,
        };

        let mut config = configs::server(provider, versions(self.is_tls13_only), verifier, identity)?;
        config.alpn_protocols.clone_from(&self.alpn);
        Ok(config)
    }
}

/// Accepts TLS connections. Clones share the loaded files.
#[derive(Clone, Debug)]
pub struct Acceptor {
    config: Arc<ArcSwap<rustls::ServerConfig>>,
}

impl Acceptor {
    /// Uses the certificate and the settings of `other` for future connections.
    pub fn follow(&self, other: &Acceptor) {
        self.config.store(other.config.load_full());
    }

    pub(crate) fn config(&self) -> Arc<rustls::ServerConfig> {
        self.config.load_full()
    }

    /// Performs the TLS handshake on a new connection.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<TlsStream<S>> {
        TlsAcceptor::from(self.config.load_full()).accept(stream).await.map_err(explained)
    }
}
