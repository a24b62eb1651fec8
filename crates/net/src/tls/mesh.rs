//! Mutual TLS between services of the mesh.
//!
//! Invariants: both sides show a certificate that leads to one of the roots, in every handshake.
//! Not here: whether the peer is the right service. The caller checks its certificate before it passes any data.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::error::explained;
use super::identity::private_key;
use super::verifier::{Name, Verifier};
use super::{SettingsError, certificates, configs, provider, versions};

/// The certificate of a service, and the roots that it trusts.
#[derive(Clone)]
pub struct MeshTls {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl MeshTls {
    /// All arguments are PEM.
    pub fn new(roots: &str, chain: &str, key: &str) -> Result<Self, SettingsError> {
        let (roots, chain, provider) =
            (certificates(roots.as_bytes()), certificates(chain.as_bytes()), provider(&[], &[]));
        let key = private_key(key.as_bytes()).map_err(|reason| SettingsError::Identity(reason.to_owned()))?;
        let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::from_der(chain, key, &provider)?));

        let clients = Arc::new(Verifier::of_clients(&roots)?);
        let server = configs::server(
            Arc::clone(&provider),
            versions(false),
            clients,
            Arc::<SingleCertAndKey>::clone(&identity),
        )?;

        let servers = Arc::new(Verifier::of_servers(&roots, Name::Any));
        let client = configs::client(provider, versions(false), servers, Some(identity))?;

        Ok(MeshTls { acceptor: Arc::new(server).into(), connector: Arc::new(client).into() })
    }

    /// Returns the connection and the client's certificate.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(TlsStream<S>, CertificateDer<'static>)> {
        with_peer(self.acceptor.accept(stream).await.map_err(explained)?.into())
    }

    /// Returns the connection and the server's certificate.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(TlsStream<S>, CertificateDer<'static>)> {
        // With an address as the name, no SNI is sent.
        let name = ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        with_peer(self.connector.connect(name, stream).await.map_err(explained)?.into())
    }
}

fn with_peer<S>(stream: TlsStream<S>) -> io::Result<(TlsStream<S>, CertificateDer<'static>)> {
    let peer = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
    Ok((stream, peer.ok_or_else(|| io::Error::other("the peer sent no certificate"))?))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    use super::MeshTls;

    fn authority() -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    async fn connects(client: &MeshTls, server: &MeshTls) -> bool {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::try_join!(client.connect(near), server.accept(far)).is_ok()
    }

    #[tokio::test]
    async fn both_sides_refuse_foreign_and_expired_certificates() {
        let trusted = authority();
        let service = |issuer: &CertifiedIssuer<'_, KeyPair>, until| {
            let (mut params, key) = (CertificateParams::new(["web".to_owned()]).unwrap(), KeyPair::generate().unwrap());
            params.not_after = rcgen::date_time_ymd(until, 1, 1);
            MeshTls::new(&trusted.pem(), &params.signed_by(&key, issuer).unwrap().pem(), &key.serialize_pem()).unwrap()
        };
        let good = service(&trusted, 2200);
        assert!(connects(&good, &good).await);
        for bad in [service(&authority(), 2200), service(&trusted, 2020)] {
            assert!(!connects(&bad, &good).await);
            assert!(!connects(&good, &bad).await);
        }
    }
}
