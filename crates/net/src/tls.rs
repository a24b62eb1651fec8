//! TLS for outbound connections. Settings mirror the agent's configuration, and errors match Go's `crypto/tls`.
//!
//! Invariants: certificates are verified unless `skip_verify` is set; if no CA is configured, the system roots are
//! used.
//! Not here: listening (`server.rs`), the servers' RPC port (`rpc.rs`).

mod any_certificate;
mod cbc;
mod configs;
mod connector;
pub mod enrolled;
mod error;
mod identity;
pub mod members;
pub mod mesh;
mod p521;
pub mod rpc;
pub mod server;
mod trust;
mod verifier;
pub mod x509;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use connector::Connector;
use futures_util::future::BoxFuture;
use p521::P521;
use rustls::SupportedProtocolVersion;
use rustls::client::ResolvesClientCert;
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::pki_types::pem::{PemObject as _, SectionKind};
use rustls::pki_types::{CertificateDer, UnixTime};
use verifier::{Name, Verifier};
use x509::{Certificate, Demand, Purpose, Roots};
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

use self::identity::read_identity;
pub use self::identity::{PemIdentity, check_authorities};
pub use self::trust::ca_files;
use crate::blocking::{CREDENTIALS, Lane};
use crate::dial::{Socket, Stream};

pub(crate) use error::explained;
pub use error::{TlsError, io_error_text};

/// The size limit for CA data, far above what a few certificates need.
const PEM_BYTES_MAX: u64 = 16 << 20;

/// Trusted authorities, our own certificate, and the expected server name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub ca_file: Option<PathBuf>,
    /// A directory with its subdirectories. It is not read if there is a `ca_file`.
    pub ca_path: Option<PathBuf>,
    /// CA certificates as PEM text, in addition to those from files.
    pub ca_pem: Option<String>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// Used if there are no files with a certificate and key.
    pub identity_pem: Option<PemIdentity>,
    pub is_tls13_only: bool,
    /// Expected instead of the dialled host.
    pub server_name: Option<String>,
    /// A certificate for this name is accepted too.
    pub other_name: Option<String>,
    pub skip_verify: bool,
    /// Also offers cipher suites in CBC mode: some old servers have no others.
    pub offers_cbc: bool,
}

/// The CAs and client certificate for connections. Cheap to clone; clones share the loaded files.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    shared: Arc<Shared>,
    server_name: Option<String>,
    /// Application protocols to offer, best first.
    protocols: &'static [&'static [u8]],
}

type Read = Result<Connector, SettingsError>;

/// The settings and the configuration loaded from them, cached until [`ClientConfig::reload`].
#[derive(Debug)]
struct Shared {
    settings: Settings,
    cached: ArcSwap<Cached>,
}

#[derive(Debug)]
struct Cached {
    read: OnceLock<Read>,
    /// One handshake reads the files for all. If one of them hangs, the other settings still get threads.
    reader: Lane,
}

impl Default for Cached {
    fn default() -> Self {
        Cached { read: OnceLock::new(), reader: Lane::new(1) }
    }
}

impl Shared {
    fn rustls(&self) -> Read {
        self.cached.load().read.get_or_init(|| self.settings.read()).clone()
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("Error loading CA File: {0}")]
    CaFile(String),
    /// An agent's CA file could not be loaded: the path and the reason.
    #[error("Error loading from {0}: {1}")]
    Authorities(String, String),
    #[error("Error loading CA Path: {0}")]
    CaPath(String),
    #[error("{0}")]
    CaWalk(String),
    #[error("Error appending CA: Couldn't parse PEM in: {0}")]
    CaPem(String),
    #[error("both client cert and client key must be provided")]
    HalfIdentity,
    #[error("{0}")]
    Identity(String),
    #[error("{0}")]
    Rustls(#[from] rustls::Error),
}

impl Settings {
    /// Loads the configured files and checks that the certificate and key match.
    pub fn load(&self) -> Result<ClientConfig, SettingsError> {
        let config = self.when_needed();
        config.shared.rustls()?;
        Ok(config)
    }

    /// Reads nothing until the first handshake, which then fails if the settings are bad. The system's root
    /// certificates take a megabyte, which most agents never need.
    pub fn when_needed(&self) -> ClientConfig {
        ClientConfig {
            server_name: self.server_name.clone().filter(|name| !name.is_empty()),
            shared: Arc::new(Shared { settings: self.clone(), cached: ArcSwap::default() }),
            protocols: &[],
        }
    }

    fn read(&self) -> Result<Connector, SettingsError> {
        let mut provider = aws_lc_rs::default_provider();
        provider.kx_groups.push(&P521);
        if self.offers_cbc {
            provider.cipher_suites.extend(cbc::suites());
        }
        let name = self.other_name.clone().map_or(Name::Dialled, Name::DialledOr);
        let verifier = if self.skip_verify { None } else { Some(Verifier::of_servers(&self.roots()?, name)) };
        let identity: Option<Arc<dyn ResolvesClientCert>> = match (&self.cert_file, &self.key_file, &self.identity_pem)
        {
            (None, None, None) => None,
            (None, None, Some(identity)) => Some(identity.parse()?),
            (Some(cert), Some(key), _) => Some(read_identity(cert, key)?),
            _ => return Err(SettingsError::HalfIdentity),
        };
        Ok(Connector::new(Arc::new(provider), self.is_tls13_only, verifier, identity)?)
    }

    fn roots(&self) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
        let mut roots = match (&self.ca_file, &self.ca_path) {
            (Some(file), _) => trust::in_file(file)?,
            (None, Some(path)) => trust::below(path)?,
            (None, None) if self.ca_pem.is_none() => trust::of_system(),
            (None, None) => Vec::new(),
        };

        if let Some(pem) = &self.ca_pem {
            let found = certificates(pem.as_bytes());
            if found.is_empty() {
                return Err(SettingsError::CaPem("PEM".to_owned()));
            }
            roots.extend(found);
        }
        Ok(roots)
    }
}

/// The certificates that an agent trusts.
fn authorities(ca_file: Option<&Path>, ca_path: Option<&Path>) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let settings =
        Settings { ca_file: ca_file.map(Into::into), ca_path: ca_path.map(Into::into), ..Settings::default() };
    settings.roots().map_err(|error| match (error, ca_file) {
        // Compat: agents and CLI commands use different messages.
        (SettingsError::CaFile(reason), Some(file)) => SettingsError::Authorities(file.display().to_string(), reason),
        (error, _) => error,
    })
}

/// The cryptography provider with these cipher suites of TLS 1.2, by their registered names, or with all if the list is
/// empty. The suites of TLS 1.3 cannot be chosen and are always there. `ecdh_curves` replace the key exchange groups.
fn provider(cipher_suites: &[String], ecdh_curves: &[String]) -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    if !ecdh_curves.is_empty() {
        provider.kx_groups = ecdh_curves.iter().filter_map(|name| key_exchange_group(name)).collect();
    }
    if !cipher_suites.is_empty() {
        provider.cipher_suites.retain(|suite| {
            let name = format!("{:?}", suite.suite());
            suite.tls13().is_some() || cipher_suites.contains(&name)
        });
    }
    Arc::new(provider)
}

/// A group by its name in `tls_ecdh_curves`.
fn key_exchange_group(name: &str) -> Option<&'static dyn SupportedKxGroup> {
    match name {
        "X25519MLKEM768" => Some(aws_lc_rs::kx_group::X25519MLKEM768),
        "X25519" => Some(aws_lc_rs::kx_group::X25519),
        "P-256" => Some(aws_lc_rs::kx_group::SECP256R1),
        "P-384" => Some(aws_lc_rs::kx_group::SECP384R1),
        "P-521" => Some(&P521),
        _ => None,
    }
}

fn versions(is_tls13_only: bool) -> &'static [&'static SupportedProtocolVersion] {
    static NEWEST: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];
    if is_tls13_only { NEWEST } else { rustls::ALL_VERSIONS }
}

fn open_error(path: &Path, error: &io::Error) -> String {
    format!("open {}: {}", path.display(), go::reason(error))
}

#[expect(clippy::disallowed_methods, reason = "runs at start-up, or in a lane")]
fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut io::Read::take(fs::File::open(path)?, PEM_BYTES_MAX), &mut bytes)?;
    Ok(pem_text(&bytes).into_bytes())
}

/// The text of a PEM file. PEM is ASCII, so dropping all other bytes decodes UTF-16 and removes byte-order marks, also
/// those between joined files.
#[must_use]
pub fn pem_text(file: &[u8]) -> String {
    file.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)).collect()
}

/// The certificates in a PEM text. Each block is read by itself, so one that is cut off does not hide the next.
#[must_use]
pub fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    let begins_block = |at: &usize| *at == 0 || pem[at - 1..].starts_with(b"\n-----BEGIN ");
    let mut bounds: Vec<usize> = (0..pem.len()).filter(begins_block).collect();
    bounds.push(pem.len());

    let mut found = Vec::new();
    for block in bounds.windows(2) {
        found.extend(CertificateDer::pem_reader_iter(&pem[block[0]..block[1]]).filter_map(Result::ok));
    }
    found
}

/// The first certificate of a PEM file, in DER.
#[must_use]
pub fn first_certificate(path: &Path) -> Option<Vec<u8>> {
    certificates(&read_bounded(path).ok()?).first().map(|der| der.to_vec())
}

/// Fails if the PEM text contains no CA certificate, or a malformed one.
pub fn check_certificates(pem: &str) -> Result<(), &'static str> {
    let found = certificates(pem.as_bytes());
    if found.is_empty() {
        return Err("data does not contain any valid RSA or ECDSA certificates");
    }
    if found.iter().all(|certificate| Certificate::parse(certificate).is_ok()) {
        Ok(())
    } else {
        Err("x509: malformed certificate")
    }
}

/// The first public key in a PEM text, standalone or in a certificate, as DER (`SubjectPublicKeyInfo`).
#[must_use]
pub fn public_key(pem: &str) -> Option<Vec<u8>> {
    match <(SectionKind, Vec<u8>)>::from_pem_reader(pem.as_bytes()).ok()? {
        (SectionKind::PublicKey, der) => Some(der),
        // Compat: Go ignores the label, and HashiCorp's auto_config tutorial labels a bare key as a certificate.
        (SectionKind::Certificate, der) if SubjectPublicKeyInfo::from_der(&der).is_ok() => Some(der),
        (SectionKind::Certificate, der) => {
            let der = CertificateDer::from(der);
            let certificate = rustls::server::ParsedCertificate::try_from(&der).ok()?;
            Some(certificate.subject_public_key_info().as_ref().to_vec())
        }
        _ => None,
    }
}

/// Verifies a PEM certificate for `name` against a PEM CA. Errors match Go's.
pub fn verify(authority: &str, certificate: &str, name: &str) -> Result<(), String> {
    let certificate = certificates(certificate.as_bytes());
    let certificate = certificate.first().ok_or("failed to parse certificate")?;
    let roots = Roots::new(&certificates(authority.as_bytes()));
    let demand = Demand { purpose: Purpose::Server, host: Some(name), now: error::seconds(UnixTime::now()) };

    roots.verify(certificate, &[] as &[&[u8]], demand).map_err(|refusal| refusal.to_string())
}

impl ClientConfig {
    /// The same trust and identity, expecting another name.
    pub fn with_server_name(&self, name: Option<String>) -> ClientConfig {
        ClientConfig { server_name: name.filter(|name| !name.is_empty()), ..self.clone() }
    }

    /// The same trust and identity, offering these application protocols, best first.
    pub fn with_protocols(&self, protocols: &'static [&'static [u8]]) -> ClientConfig {
        ClientConfig { protocols, ..self.clone() }
    }

    /// Reads the files again for future connections, also for those of clones.
    pub fn reload(&self) {
        self.shared.cached.store(Arc::default());
    }

    /// Performs the TLS handshake on a new connection. `host` is the dialled host, without port or brackets.
    #[inline(never)]
    pub fn connect<'a>(
        &'a self,
        stream: Stream,
        host: &'a str,
        timeout: Option<Duration>,
    ) -> BoxFuture<'a, Result<Stream, TlsError>> {
        Box::pin(async move {
            // An address's zone has a meaning on this machine only.
            let host = host.split_once('%').map_or(host, |(address, _)| address);
            let expected = self.server_name.as_deref().unwrap_or(host);
            let socket = Socket::from(stream);
            let handshake = async {
                let connector = self.rustls().await.map_err(|error| TlsError::Io(error.to_string()))?;
                connector
                    .offering(self.protocols)
                    .connect(expected, socket)
                    .into_fallible()
                    .await
                    .map_err(|(error, socket)| TlsError::from_handshake(&error, socket.first_bytes()))
            };
            let shaken = match timeout {
                Some(limit) => tokio::time::timeout(limit, handshake).await.map_err(|_| TlsError::Timeout)?,
                None => handshake.await,
            };
            Ok(Stream::Tls(Box::new(shaken?)))
        })
    }

    async fn rustls(&self) -> Result<Connector, SettingsError> {
        let cached = self.shared.cached.load_full();
        if let Some(read) = cached.read.get() {
            return read.clone();
        }
        let (turn, shared) = (cached.reader.turn().await, Arc::clone(&self.shared));
        let read = move || {
            let _turn = turn;
            shared.rustls()
        };
        CREDENTIALS.run(read).await
    }
}

#[cfg(test)]
mod tests;
