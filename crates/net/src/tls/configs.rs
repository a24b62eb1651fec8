//! Makes every configuration of rustls. `clippy.toml` bans the library's builders elsewhere.
//!
//! Invariants: no session is resumed. A resumed session shows no certificate, so it would outlive the one that it began
//! with.

#![expect(clippy::disallowed_methods, reason = "this module turns resumption off")]

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::{ClientConfig, Error, ServerConfig, SupportedProtocolVersion};

pub(super) fn client(
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<Arc<dyn ResolvesClientCert>>,
) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    };

    config.resumption = Resumption::disabled();
    Ok(config)
}

pub(super) fn server(
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    identity: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(identity);

    config.session_storage = Arc::new(NoServerSessionStorage {});
    // Raft's connections need this too: they never read, and closing a socket with unread data resets the connection.
    config.send_tls13_tickets = 0;
    Ok(config)
}
