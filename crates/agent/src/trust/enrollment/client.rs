//! The client agent's side of enrollment: it gets the first certificate, and renews it.
//!
//! Invariants: an agent whose certificate has expired, or is not valid yet, enrolls again, without a restart. So does one
//! that finds no server in gossip after its start. Once it has seen one, a later outage causes no enrollment.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use bytes::Bytes;
use ca::{Certificate, Names, SpiffeId, Subject};
use cluster::Servers;
use cluster::features::ca::{Sign, begins_later};
use cluster::rpc::{AUTO_CONFIG, AUTO_ENCRYPT};
use net::blocking::{CREDENTIALS, DATA_DIRECTORY};
use net::rpc::Dialer;
use net::tls::enrolled::IssuedIdentity;
use parking_lot::Mutex;
use prost::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::wall_clock;
use state::ca::Roots;
use wire::msgpack;
use wire::time::GoTime;

use super::message::{Config, Grant, Request, Signed};
use crate::node::tokens::Tokens;
use crate::pool::resolve_servers;
use crate::trust::ca::{current, new_request, schedule};
use crate::{Agent, Settings};

/// In the data directory. It lets an agent restart after its intro token has expired.
const FILE: &str = "auto-config.json";
/// The servers replace it with the real one.
const UNKNOWN_TRUST_DOMAIN: &str = "unknown";
/// The shortest time between two renewals.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);
/// How long an agent looks for a server in gossip, before it suspects its stored key and addresses.
const GOSSIP_PATIENCE: Duration = Duration::from_secs(3);
const GOSSIP_POLL: Duration = Duration::from_millis(250);
/// The pause before it asks again, if the servers' settings have not helped.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(600);

/// What an agent shows to the servers.
pub enum Credential {
    /// `auto_encrypt`
    AgentToken,
    /// `auto_config`
    IntroToken(Secret),
    /// `auto_config`. The file is read for each attempt.
    IntroTokenFile(PathBuf),
}

pub struct EnrollmentSettings {
    pub agent: Settings,
    pub credential: Credential,
    /// Written like `retry_join`. With `auto_encrypt` their ports are those of gossip, and are ignored.
    pub servers: Vec<String>,
    /// The RPC port of servers that are given without one.
    pub server_port: u16,
    /// The DNS names and IP addresses for the certificate.
    pub names: Names,
    pub dialer: Dialer,
    /// Receives each new certificate.
    pub identity: IssuedIdentity,
}

/// An enrolled agent.
pub struct Enrollment {
    settings: EnrollmentSettings,
    /// Replaced by each renewal.
    grant: Mutex<Grant>,
}

impl Enrollment {
    /// Reads the stored enrollment, or else asks the servers until one agrees.
    pub async fn obtain(settings: EnrollmentSettings) -> Result<Self, String> {
        let enrollment = Enrollment { settings, grant: Mutex::default() };
        if let Some(path) = enrollment.file()
            && let Some(stored) = read(path.clone()).await
        {
            let loaded = stored.and_then(|grant| enrollment.adopt(grant));
            return loaded.map(|()| enrollment).map_err(|error| format!("failed to load {}: {error}", path.display()));
        }
        let own = &enrollment.settings.agent;
        let token = Tokens::new(own.tokens.clone(), own.tokens_file.clone()).for_agent();
        retry(|| enrollment.enroll(&token, None)).await;
        Ok(enrollment)
    }

    /// The settings from the servers. With `auto_encrypt` they say only how servers are verified.
    #[must_use]
    pub fn config(&self) -> Config {
        self.grant.lock().config.clone().unwrap_or_default()
    }

    /// The authorities of the servers' certificates, as PEM.
    #[must_use]
    pub fn authorities(&self) -> String {
        self.grant.lock().extra_ca_certificates.join("\n")
    }

    fn certificate(&self) -> Option<Certificate> {
        Certificate::from_pem(&self.grant.lock().certificate.as_ref()?.cert_pem).ok()
    }

    /// Renews the certificate for as long as this runs. `reload` is called if the servers have sent other settings.
    pub async fn keep_renewed<F: Future>(&self, agent: &Agent, reload: impl Fn() -> F) {
        let mut roots = agent.watch_roots();
        let mut basis = Arc::<Roots>::default();
        let mut renewed_at = None;

        if !self.is_auto_encrypt() {
            tokio::select! {
                () = server_appears(agent) => {}
                () = self.catch_up(agent, &reload) => {}
            }
        }
        while let Some(leaf) = self.certificate() {
            // The first certificate may be from the data directory. A restart must not postpone its renewal.
            let received = renewed_at.unwrap_or_else(|| GoTime::from_unix(leaf.not_before, 0));
            agent.renewal_due(&leaf, received, &basis, &mut roots, || ()).await;

            basis = current(&mut roots).unwrap_or_default();
            let before = (self.config(), self.authorities());
            retry(|| self.renew(agent, &leaf, &basis)).await;
            renewed_at = Some(wall_clock());
            if before != (self.config(), self.authorities()) {
                reload().await;
            }
            tokio::time::sleep(RENEWAL_PAUSE).await;
        }
    }

    /// Fetches the gossip key and the servers' addresses again, because they may have changed while this agent was off.
    async fn catch_up<F: Future>(&self, agent: &Agent, reload: impl Fn() -> F) {
        tokio::time::sleep(GOSSIP_PATIENCE).await;
        tracing::warn!(target: "agent.auto_config", "no server is in gossip: asking for the current key with the intro token");

        loop {
            let token = agent.with_own_tokens(|own| own.for_agent().clone());
            let before = (self.config().acl, self.authorities());
            retry(|| self.enroll(&token, None)).await;
            if before != (self.config().acl, self.authorities()) {
                reload().await;
            }

            let gossip = self.config().gossip.unwrap_or_default();
            if agent.adopt_gossip_key(&gossip.encryption.unwrap_or_default().key).await {
                tracing::info!(target: "agent.auto_config", "the gossip key was rotated: using that of the servers");
            }
            if let Err(error) = agent.join(&gossip.retry_join_lan, false).await {
                tracing::warn!(target: "agent.auto_config", error, "cannot join the servers");
            }
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
    }

    async fn renew(&self, agent: &Agent, old: &Certificate, roots: &Roots) -> Result<(), String> {
        let (cluster, token) = (agent.cluster(), agent.with_own_tokens(|own| own.for_agent().clone()));
        let known = cluster.servers().and_then(Servers::pick);
        if self.is_auto_encrypt() {
            return self.enroll(&token, known).await;
        }
        let (request, key) = self.new_request().await?;
        let signed = async { cluster.run(&request, &cluster.on_behalf_of(&token).await?).await };
        let is_invalid = || old.not_after <= wall_clock().unix_seconds() || begins_later(old.not_before);
        match signed.await {
            Ok(leaf) => {
                let mut grant = Grant { certificate: Some(leaf.into()), ..self.grant.lock().clone() };
                if !roots.roots.is_empty() {
                    grant.ca_roots = Some(roots.clone().into());
                }
                self.accept(grant, &key).await
            }
            // The intro token may have expired long ago, so it is the last resort.
            Err(error) if matches!(error, cluster::Error::Refused(_)) || is_invalid() => {
                self.enroll(&token, known).await.map_err(|second| format!("{error}; {second}"))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Asks each server once, beginning with `known`.
    async fn enroll(&self, token: &Secret, known: Option<SocketAddr>) -> Result<(), String> {
        let (request, key) = self.new_request().await?;
        let (port, mut errors) = (self.settings.server_port, Vec::new());
        let mut servers = resolve_servers(&self.settings.servers, port, &mut errors).await;
        if self.is_auto_encrypt() {
            servers.iter_mut().for_each(|server| server.set_port(port));
        }
        for server in known.into_iter().chain(servers) {
            match self.ask(server, token, &request.csr).await {
                Ok(grant) => return self.accept(grant, &key).await,
                Err(error) => errors.push(format!("{server}: {error}")),
            }
        }
        Err(if errors.is_empty() {
            "no server addresses are configured; set retry_join".to_owned()
        } else {
            errors.join("; ")
        })
    }

    async fn ask(&self, server: SocketAddr, token: &Secret, csr: &str) -> Result<Grant, String> {
        let Settings { datacenter, node_name, .. } = &self.settings.agent;
        let jwt = match &self.settings.credential {
            Credential::AgentToken => {
                let args = serde_json::json!({"Datacenter": datacenter, "Token": token.expose(), "CSR": csr});
                return self.call::<Signed>(server, AUTO_ENCRYPT.name, args).await.map(Grant::from);
            }
            Credential::IntroToken(token) => token.expose().to_owned(),
            Credential::IntroTokenFile(path) => read_intro_token(path.clone()).await.map_err(|error| {
                format!("Failed to read intro token from {}: {}", path.display(), go::reason(&error))
            })?,
        };
        let request = Request {
            datacenter: datacenter.clone(),
            node: node_name.clone(),
            jwt: jwt.trim().to_owned(),
            csr: csr.to_owned(),
            ..Request::default()
        };
        let answer: Bytes = self.call(server, AUTO_CONFIG.name, Bytes::from(request.encode_to_vec())).await?;
        Grant::decode(answer).map_err(|error| error.to_string())
    }

    async fn call<A: DeserializeOwned>(
        &self,
        server: SocketAddr,
        method: &str,
        args: impl Serialize,
    ) -> Result<A, String> {
        let args = msgpack::to_vec(&args).map_err(|error| error.to_string())?;
        let answer = net::rpc::enroll(server, &self.settings.dialer, method, &args).await;
        msgpack::from_slice(&answer.map_err(|error| format!("{method} RPC failed: {error}"))?)
            .map_err(|error| error.to_string())
    }

    async fn new_request(&self) -> Result<(Sign, Secret), String> {
        let own = &self.settings.agent;
        let known = self.grant.lock().ca_roots.as_ref().map(|roots| roots.trust_domain.clone());
        let subject = Subject::Agent { datacenter: own.datacenter.clone(), node: own.node_name.clone() };
        let id = SpiffeId::new(known.as_deref().unwrap_or(UNKNOWN_TRUST_DOMAIN), subject);
        let names = Names { uris: vec![id.to_string()], ..self.settings.names.clone() };
        new_request(&names).await.map_err(|error| error.to_string())
    }

    /// Uses and stores a new certificate.
    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    async fn accept(&self, mut grant: Grant, key: &Secret) -> Result<(), String> {
        if let Some(leaf) = &mut grant.certificate {
            key.expose().clone_into(&mut leaf.private_key_pem);
        }
        let json = serde_json::to_vec_pretty(&grant).map_err(|error| error.to_string())?;
        self.adopt(grant)?;
        tracing::info!(target: "agent.auto_config", "received a TLS certificate from the servers");
        // A full disk must not keep the agent from using the certificate.
        if let Some(path) = self.file()
            && let Err(error) = DATA_DIRECTORY.run(move || crate::node::persist::write_private(&path, &json)).await
        {
            tracing::error!(target: "agent.auto_config", %error, "failed to write {FILE}");
        }
        Ok(())
    }

    fn adopt(&self, grant: Grant) -> Result<(), String> {
        let leaf = grant.certificate.as_ref().ok_or("there is no certificate; the servers need connect.enabled")?;
        Certificate::from_pem(&leaf.cert_pem).map_err(|error| error.to_string())?;
        self.settings.identity.set(&leaf.cert_pem, &leaf.private_key_pem).map_err(|error| error.to_string())?;
        *self.grant.lock() = grant;
        Ok(())
    }

    fn is_auto_encrypt(&self) -> bool {
        matches!(self.settings.credential, Credential::AgentToken)
    }

    fn file(&self) -> Option<PathBuf> {
        self.settings.agent.data_dir.as_ref().filter(|_| !self.is_auto_encrypt()).map(|dir| dir.join(FILE))
    }
}

async fn server_appears(agent: &Agent) {
    while agent.cluster().servers().and_then(Servers::pick).is_none() {
        tokio::time::sleep(GOSSIP_POLL).await;
    }
}

/// The stored enrollment, if there is one.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
async fn read(path: PathBuf) -> Option<Result<Grant, String>> {
    let json = DATA_DIRECTORY.run(move || path.exists().then(|| std::fs::read(path))).await?;
    Some(json.map_err(|error| go::reason(&error)).and_then(|json| {
        // The parser's message could quote a secret.
        serde_json::from_slice(&json).map_err(|error| format!("invalid contents in line {}", error.line()))
    }))
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
async fn read_intro_token(path: PathBuf) -> std::io::Result<String> {
    CREDENTIALS.run(move || std::fs::read_to_string(path)).await
}

/// Repeats an attempt until it succeeds. The agent cannot work without a certificate, so this never gives up.
async fn retry<F: Future<Output = Result<(), String>>>(attempt: impl Fn() -> F) {
    let mut failures = 0;
    while let Err(error) = Box::pin(attempt()).await {
        tracing::error!(target: "agent.auto_config", error, "failed to get a TLS certificate, will retry");
        failures += 1;
        tokio::time::sleep(schedule::RETRY.pause(failures, rand::random())).await;
    }
}
