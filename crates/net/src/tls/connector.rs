//! The client's side of TLS, for any name that Go can expect of a server.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{Connect, TlsConnector};

use super::any_certificate::AnyCertificate;
use super::verifier::Verifier;
use super::{configs, versions};

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    config: Arc<rustls::ClientConfig>,
    verifier: Option<Verifier>,
}

impl Connector {
    /// Without a verifier, any certificate is accepted.
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        is_tls13_only: bool,
        verifier: Option<Verifier>,
        identity: Option<Arc<dyn ResolvesClientCert>>,
    ) -> Result<Connector, rustls::Error> {
        let judge: Arc<dyn ServerCertVerifier> = match &verifier {
            Some(verifier) => Arc::new(verifier.clone()),
            None => Arc::new(AnyCertificate),
        };
        let config = configs::client(provider, versions(is_tls13_only), judge, identity)?;
        Ok(Connector { config: Arc::new(config), verifier })
    }

    /// With a verifier that has its own rules for names.
    pub(super) fn judged_by(config: rustls::ClientConfig) -> Connector {
        Connector { config: Arc::new(config), verifier: None }
    }

    /// Offers these application protocols, best first.
    pub(super) fn offering(mut self, protocols: &[&[u8]]) -> Connector {
        if !protocols.is_empty() {
            Arc::make_mut(&mut self.config).alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        }
        self
    }

    pub(super) fn connect<S: AsyncRead + AsyncWrite + Unpin>(mut self, name: &str, stream: S) -> Connect<S> {
        // rustls takes no name such as `web.1` or `*.corp.test`, and drops a final dot.
        let dialled = ServerName::try_from(name.to_owned());
        if let Some(verifier) = self.verifier.as_ref().filter(|_| dialled.is_err() || name.ends_with('.')) {
            Arc::make_mut(&mut self.config).dangerous().set_certificate_verifier(Arc::new(verifier.expecting(name)));
        }

        // With an address as the name, no SNI is sent.
        let dialled = dialled.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED).into());
        TlsConnector::from(self.config).connect(dialled, stream)
    }
}
