//! Inbound and outbound TLS for the server RPC port (`tls.internal_rpc`), including which peers count as servers.
//!
//! Invariants: all connections to servers use the same handshake, regardless of protocol; a failed reload keeps the
//! previous settings; established connections are unaffected by reloads.
//! Not here: the leading bytes that announce TLS and select the protocol.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConnection;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::client::TlsStream;

use super::connector::Connector;
use super::enrolled::{Part, is_client_agent};
use super::members::{Listing, MemberVerifier, Members, Stranger};
use super::verifier::{Name, Verifier};
use super::x509::{Certificate, Purpose, Refusal, check_host};
use super::{SettingsError, TlsError, authorities, certificates, configs, provider, read_identity, server, versions};

/// TLS settings for RPC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The certificate and key. Without them, inbound TLS fails and no client certificate is sent.
    pub identity: Option<(PathBuf, PathBuf)>,
    pub ca_file: Option<PathBuf>,
    pub ca_path: Option<PathBuf>,
    /// Requires clients to use TLS with a certificate signed by our CAs.
    pub verify_incoming: bool,
    pub outgoing: Outgoing,
    /// Disables TLS 1.2.
    pub is_tls13_only: bool,
    /// The allowed TLS 1.2 cipher suites by IANA name; empty allows all.
    pub cipher_suites: Vec<String>,
    /// Key exchange groups, by their names in `tls_ecdh_curves`; empty for the defaults.
    pub ecdh_curves: Vec<String>,
    /// Also prepares for connections through mesh gateways, which need a certificate and a CA.
    pub uses_gateways: bool,
}

/// The TLS mode for connections to servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Outgoing {
    #[default]
    Plain,
    /// TLS, accepting any certificate signed by our CAs (`verify_outgoing`).
    Verified,
    /// TLS, requiring a certificate for `server.<datacenter>.<domain>` (`verify_server_hostname`). A client that
    /// presents a certificate counts as a server only if it has this name. Other datacenters use their own name
    /// ([`Policy::of_datacenter`]).
    Named(String),
}

impl Settings {
    /// Loads the configured files and checks that the certificate and key match.
    pub fn load(&self) -> Result<Policy, SettingsError> {
        self.load_as(&Part::None)
    }

    /// The same for an agent that takes part in enrollment.
    pub fn load_as(&self, part: &Part) -> Result<Policy, SettingsError> {
        Ok(Policy { rules: Arc::new(ArcSwap::from_pointee(self.read(part)?)), datacenter: None })
    }

    fn read(&self, part: &Part) -> Result<Rules, SettingsError> {
        if let Part::Member(members) = part {
            return self.of_member(members);
        }
        let name = match &self.outgoing {
            Outgoing::Named(name) => Some(name.clone()),
            Outgoing::Plain | Outgoing::Verified => None,
        };
        let is_plain = self.outgoing == Outgoing::Plain && !matches!(part, Part::Client { .. });
        let enrolls = matches!(part, Part::Server(_));
        Ok(Rules {
            verify_incoming: self.verify_incoming,
            connector: if is_plain { None } else { Some(self.connector(name.is_some(), part)?) },
            acceptor: self.acceptor(self.verify_incoming, part)?,
            enrollment: if enrolls { self.acceptor(false, part)? } else { None },
            authorities: if enrolls && self.has_authorities() { self.authorities()? } else { Vec::new() },
            gateways: if self.uses_gateways && self.has_authorities() { self.for_gateways()? } else { None },
            part: part.clone(),
            name,
        })
    }

    fn of_member(&self, members: &Members) -> Result<Rules, SettingsError> {
        let provider = provider(&self.cipher_suites, &self.ecdh_curves);
        let versions = versions(self.is_tls13_only);
        let identity = Arc::new(members.identity.clone());
        let acceptor = |verifier| {
            let config = configs::server(Arc::clone(&provider), versions, verifier, identity.clone());
            config.map(|config| Some(TlsAcceptor::from(Arc::new(config))))
        };

        let listed = MemberVerifier::new(Some(members.clone()));
        let client = configs::client(Arc::clone(&provider), versions, listed.clone(), Some(identity.clone()))?;
        Ok(Rules {
            verify_incoming: true,
            acceptor: acceptor(listed)?,
            enrollment: acceptor(MemberVerifier::new(None))?,
            connector: Some(Connector::judged_by(client)),
            part: Part::Member(members.clone()),
            ..Rules::default()
        })
    }

    /// Both ends are verified, whatever the other settings say.
    fn for_gateways(&self) -> Result<Option<(Connector, TlsAcceptor)>, SettingsError> {
        let Some(acceptor) = self.acceptor(true, &Part::None)? else { return Ok(None) };
        let mut config = rustls::ServerConfig::clone(acceptor.config());
        config.alpn_protocols = crate::gateways::PROTOCOLS.map(|(_, name)| name.to_vec()).into();
        Ok(Some((self.connector(true, &Part::None)?, Arc::new(config).into())))
    }

    fn has_authorities(&self) -> bool {
        self.ca_file.is_some() || self.ca_path.is_some()
    }

    fn authorities(&self) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
        authorities(self.ca_file.as_deref(), self.ca_path.as_deref())
    }

    fn acceptor(&self, verify_incoming: bool, part: &Part) -> Result<Option<TlsAcceptor>, SettingsError> {
        let Some((cert_file, key_file)) = self.identity.clone() else { return Ok(None) };
        let settings = server::Settings {
            cert_file,
            key_file,
            ca_file: self.ca_file.clone(),
            ca_path: self.ca_path.clone(),
            verify_incoming,
            is_tls13_only: self.is_tls13_only,
            cipher_suites: self.cipher_suites.clone(),
            ecdh_curves: self.ecdh_curves.clone(),
            alpn: Vec::new(),
        };
        Ok(Some(TlsAcceptor::from(Arc::new(settings.read(part)?))))
    }

    fn connector(&self, checks_name: bool, part: &Part) -> Result<Connector, SettingsError> {
        let provider = provider(&self.cipher_suites, &self.ecdh_curves);
        let trusted = match part {
            Part::Client { authorities, .. } if !self.has_authorities() => {
                Some(certificates(authorities.as_bytes())).filter(|sent| checks_name || !sent.is_empty())
            }
            _ => Some(self.authorities()?),
        };
        let name = if checks_name { Name::Dialled } else { Name::Any };
        // Compat: `auto_encrypt` works without a CA file, and then has no verifier. The configuration warns about this.
        let verifier = trusted.map(|trusted| Verifier::of_servers(&trusted, name));
        let identity: Option<Arc<dyn ResolvesClientCert>> = match (part, &self.identity) {
            (Part::Client { identity, .. }, _) => Some(Arc::new(identity.clone())),
            (_, None) => None,
            (_, Some((cert, key))) => Some(read_identity(cert, key)?),
        };
        Ok(Connector::new(provider, self.is_tls13_only, verifier, identity)?)
    }
}

/// The current TLS policy, shared between clones. The default uses no encryption.
#[derive(Clone, Default)]
pub struct Policy {
    rules: Arc<ArcSwap<Rules>>,
    /// The datacenter of the servers being called; `None` for the local one.
    datacenter: Option<Arc<str>>,
}

#[derive(Default)]
struct Rules {
    verify_incoming: bool,
    acceptor: Option<TlsAcceptor>,
    /// Verifies no client certificate.
    enrollment: Option<TlsAcceptor>,
    authorities: Vec<CertificateDer<'static>>,
    part: Part,
    connector: Option<Connector>,
    name: Option<String>,
    gateways: Option<(Connector, TlsAcceptor)>,
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Policy").finish_non_exhaustive()
    }
}

impl Policy {
    /// This agent's part in enrollment.
    #[must_use]
    pub fn part(&self) -> Part {
        self.rules.load().part.clone()
    }

    /// The configured authorities of a server that enrolls agents, as DER.
    #[must_use]
    pub fn authorities(&self) -> Vec<Vec<u8>> {
        self.rules.load().authorities.iter().map(|der| der.to_vec()).collect()
    }

    pub(crate) fn enrollment_acceptor(&self) -> Option<TlsAcceptor> {
        self.rules.load().enrollment.clone()
    }

    /// Adopts the settings of another policy.
    pub fn follow(&self, newer: &Policy) {
        self.rules.store(newer.rules.load_full());
    }

    /// This policy, adapted for calling the servers of another datacenter.
    #[must_use]
    pub fn of_datacenter(&self, datacenter: &str) -> Policy {
        Policy { datacenter: Some(datacenter.into()), ..self.clone() }
    }

    pub(crate) fn datacenter(&self) -> Option<&str> {
        self.datacenter.as_deref()
    }

    fn for_gateways(&self) -> io::Result<(Connector, TlsAcceptor)> {
        self.rules
            .load()
            .gateways
            .clone()
            .ok_or_else(|| io::Error::other("tls.internal_rpc has no certificate or no CA"))
    }

    /// Performs the handshake with the server of this name, behind a mesh gateway.
    pub(crate) async fn connect_through_gateway(
        &self,
        socket: TcpStream,
        server: &str,
        protocol: &[u8],
    ) -> io::Result<TlsStream<TcpStream>> {
        let connector = self.for_gateways()?.0.offering(&[protocol]);
        Caller { connector, name: Some(server.to_owned()) }.connect(socket).await
    }

    pub(crate) async fn accept_from_gateway<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<tokio_rustls::server::TlsStream<S>> {
        self.for_gateways()?.1.accept(stream).await
    }

    /// Whether inbound connections must use TLS.
    pub(crate) fn verifies_incoming(&self) -> bool {
        self.rules.load().verify_incoming
    }

    /// The TLS connector for servers; `None` if outbound connections are plaintext.
    pub(crate) fn caller(&self) -> Option<Caller> {
        let rules = self.rules.load();
        let name = match (&rules.name, &self.datacenter) {
            (Some(own), Some(datacenter)) => Some(name_in(own, datacenter)),
            (own, _) => own.clone(),
        };
        Some(Caller { connector: rules.connector.clone()?, name })
    }

    /// Performs the server side of the handshake.
    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(tokio_rustls::server::TlsStream<S>, Admitted)> {
        let rules = self.rules.load_full();
        let Some(acceptor) = &rules.acceptor else { return Err(io::Error::other("tls: no certificates configured")) };
        let shaken = acceptor.accept(stream).await?;
        let admitted = rules.admit(shaken.get_ref().1)?;
        Ok((shaken, admitted))
    }
}

/// A client after its handshake.
pub(crate) struct Admitted {
    /// Why it does not count as a server, if it does not.
    pub as_server: Result<(), String>,
    member: Option<(Members, CertificateDer<'static>, Listing)>,
}

impl Admitted {
    /// Returns when the client is no longer a member; never in a cluster that is not managed.
    pub(crate) async fn until_refused(&self, is_raft: bool) {
        match &self.member {
            Some((members, certificate, listing)) => members.until_refused(certificate, *listing, is_raft).await,
            None => std::future::pending().await,
        }
    }
}

/// Derives another datacenter's server name from the local one.
fn name_in(own: &str, datacenter: &str) -> String {
    let labels = own.split('.').enumerate().map(|(at, label)| if at == 1 { datacenter } else { label });
    labels.collect::<Vec<_>>().join(".")
}

/// Calls servers with TLS.
pub(crate) struct Caller {
    connector: Connector,
    name: Option<String>,
}

impl Caller {
    /// Performs the client side of the handshake.
    pub(crate) async fn connect(self, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        // IP addresses are not sent in SNI.
        let name = self.name.clone().unwrap_or(socket.peer_addr()?.ip().to_string());
        self.connector.connect(&name, socket).await.map_err(|error| {
            let error = match TlsError::from_handshake(&error, &[]) {
                // Compat: Consul verifies such a chain after the handshake, so its error has no prefix.
                TlsError::Verification(reason) if self.name.is_none() => TlsError::Io(reason),
                other => other,
            };
            io::Error::other(error)
        })
    }
}

impl Rules {
    fn admit(&self, connection: &ServerConnection) -> io::Result<Admitted> {
        let Part::Member(members) = &self.part else {
            return Ok(Admitted { as_server: self.verify_server_identity(connection), member: None });
        };

        // The list may have changed since the handshake began.
        let chain = connection.peer_certificates().unwrap_or_default();
        let (shown, others) = chain.split_first().ok_or_else(|| io::Error::other("no certificate"))?;
        let listing = members.verify(shown, others, Purpose::Client, UnixTime::now()).map_err(io::Error::other)?;

        let as_server = if listing == Listing::Client { Err(Stranger::Client.to_string()) } else { Ok(()) };
        Ok(Admitted { as_server, member: Some((members.clone(), shown.clone(), listing)) })
    }

    /// The handshake has verified the chain; what remains is the name, which tells a server from a client.
    fn verify_server_identity(&self, connection: &ServerConnection) -> Result<(), String> {
        let shown = connection.peer_certificates().and_then(<[_]>::first);
        if shown.is_some_and(is_client_agent) {
            return Err("the certificate is that of a client agent".to_owned());
        }
        let Some(name) = self.name.as_ref().filter(|_| self.verify_incoming) else { return Ok(()) };
        let shown = shown.ok_or("the client has sent no certificate")?;
        let verdict = Certificate::parse(shown).and_then(|certificate| check_host(&certificate, name));
        verdict.map_err(Refusal::from).map_err(|reason| {
            format!(
                "AuthorizeServerConn failed certificate validation for certificate with a SAN.DNSName of {name}: \
                 {reason}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::name_in;

    #[test]
    fn server_name_includes_the_datacenter() {
        assert_eq!(name_in("server.dc1.example.org", "dc-2"), "server.dc-2.example.org");
        assert_eq!(name_in("server.dc1.consul", "dc-"), "server.dc-.consul");
    }
}
