//! The servers' side of enrollment.
//!
//! Invariants: only certificates for client agents are signed. A JWT gets a certificate and a token only for the node
//! that it was verified for. Enrolling a node again creates no further token.

use std::sync::Arc;

use acl::{AllowAll, Authorizer, Secret};
use bytes::Bytes;
use ca::{Csr, Subject};
use cluster::Error;
use cluster::features::ca::Sign;
use cluster::rpc::{AUTO_CONFIG, AUTO_ENCRYPT};
use cluster::serve::{Call, Method};
use cluster::tokens::auth_method::Introductions;
use cluster::tokens::endpoint::create_agent_token;
use net::tls::enrolled::Part;
use net::tls::rpc::Policy;
use prost::Message as _;
use server::{ReadOptions, Server};
use state::Index;
use state::acl::{NodeIdentity, Token, TokenList};
use state::ca::admit;

use super::message::{Config, Grant, Request, Signed, Tokens};
use super::roots::keep_trusted;
use crate::Agent;

/// Enrolls client agents.
pub struct Registrar {
    pub agent: Agent,
    pub tls: Policy,
    /// `auto_encrypt.allow_tls`
    pub allows_auto_encrypt: bool,
    /// `None` if `auto_config.authorization` is off.
    pub introductions: Option<Introductions>,
    /// The settings that are the same for all agents.
    pub config: Config,
}

impl Registrar {
    /// Lets enrolled agents in from now on. Returns the methods by which they enroll.
    #[must_use]
    pub fn start(self) -> [Method; 2] {
        if let (Part::Server(trusted), Some(server)) = (self.tls.part(), self.agent.cluster().server()) {
            tokio::spawn(keep_trusted(Server::clone(server), self.agent.watch_roots(), trusted));
        }
        let one = Arc::new(self);
        let other = Arc::clone(&one);
        [
            Method::new(&AUTO_ENCRYPT, move |call| Arc::clone(&one).auto_encrypt(call)),
            Method::new(&AUTO_CONFIG, move |call| Arc::clone(&other).auto_config(call)),
        ]
    }

    async fn auto_encrypt(self: Arc<Self>, call: Call) -> Result<Signed, Error> {
        if !self.allows_auto_encrypt {
            return Err(refused("AutoEncrypt.AllowTLS must be enabled in order to use this endpoint"));
        }
        let (request, may): (Sign, _) = (call.read()?, &call.may);
        node_of(&request.csr)?;
        self.sign(request, may).await
    }

    async fn auto_config(self: Arc<Self>, call: Call) -> Result<Bytes, Error> {
        let introductions = self.introductions.as_ref().ok_or_else(|| refused("Auto Config is disabled"))?;
        let Request { datacenter, node, segment, jwt, csr, partition } =
            Request::decode(call.read::<Bytes>()?).map_err(|error| refused(error.to_string()))?;
        if !datacenter.is_empty() && datacenter != self.config.datacenter {
            return Err(refused(format!(
                "invalid datacenter {datacenter:?} - agent auto configuration cannot target a remote datacenter"
            )));
        }
        if !segment.is_empty() || !matches!(partition.as_str(), "" | "default") {
            return Err(refused("segments and partitions are Consul Enterprise features"));
        }
        introductions.verify(&Secret::new(jwt), &node).await?;
        let named = node_of(&csr)?;
        if named != node {
            return Err(refused(format!(
                "Spiffe ID agent name ({named}) of the certificate signing request is not for the correct node ({node})"
            )));
        }
        let may: Arc<dyn Authorizer> = Arc::new(AllowAll);
        let signed = self.sign(Sign { csr }, &may).await?;
        let grant = Grant { config: Some(self.config_for(node, &may).await?), ..signed.into() };
        Ok(grant.encode_to_vec().into())
    }

    async fn sign(&self, request: Sign, may: &Arc<dyn Authorizer>) -> Result<Signed, Error> {
        let cluster = self.agent.cluster();
        Ok(Signed {
            issued_cert: cluster.run(&request, may).await?,
            roots: cluster.roots(Index(0)).await?.answer,
            authorities: self.tls.authorities().iter().map(|der| ca::to_pem("CERTIFICATE", der)).collect(),
            verify_server_hostname: self.config.tls.as_ref().is_some_and(|tls| tls.verify_server_hostname),
        })
    }

    async fn config_for(&self, node: String, may: &Arc<dyn Authorizer>) -> Result<Config, Error> {
        let mut config = self.config.clone();
        // The RPC port opens before the pool. Without the pool, the answer would lack the gossip key.
        let members = self.agent.members(false).ok_or(Error::NoLeader)?;
        let servers = members.iter().filter(|member| member.tags.get("role").is_some_and(|role| role == "consul"));
        let gossip = config.gossip.get_or_insert_default();
        gossip.retry_join_lan =
            servers.map(|server| std::net::SocketAddr::new(server.address, server.port).to_string()).collect();
        match self.agent.gossip_key() {
            Some(key) => gossip.encryption.get_or_insert_default().key = key.expose().to_owned(),
            None => gossip.encryption = None,
        }
        if let Some(acl) = config.acl.as_mut().filter(|acl| acl.enabled) {
            acl.tokens = Some(Tokens { agent: self.token_for(&node, may).await?.expose().to_owned() });
        }
        Ok(Config { node_name: node, ..config })
    }

    /// A local token with the identity of this node and no other permission.
    async fn token_for(&self, node: &str, may: &Arc<dyn Authorizer>) -> Result<Secret, Error> {
        let identity = NodeIdentity { node_name: node.to_owned(), datacenter: self.config.datacenter.clone() };
        let description = format!("Auto Config Token for Node {node:?}");
        let wanted = Token { description, local: true, node_identities: vec![identity], ..Token::default() };
        let is_wanted = |token: &Token| {
            (&token.description, &token.node_identities) == (&wanted.description, &wanted.node_identities)
                && token.policies.is_empty()
                && token.roles.is_empty()
                && token.service_identities.is_empty()
                && token.templated_policies.is_empty()
                && token.rules.is_empty()
                && token.expiration_time.is_none()
        };
        let (cluster, local) = (self.agent.cluster(), TokenList { include_local: true, ..TokenList::default() });
        let tokens = cluster.read(&local, &ReadOptions::default(), may).await?.answer;
        match tokens.iter().find(|token| is_wanted(token)) {
            Some(token) => Ok(token.secret_id.clone()),
            None => Ok(create_agent_token(cluster.server().ok_or(Error::NoLeader)?, wanted).await?.secret_id),
        }
    }
}

/// The node that a signing request is for.
fn node_of(csr: &str) -> Result<String, Error> {
    match admit::identity(&Csr::from_pem(csr)?)?.subject {
        Subject::Agent { node, .. } => Ok(node),
        _ => Err(refused("SPIFFE ID is not an Agent ID")),
    }
}

fn refused(text: impl Into<String>) -> Error {
    state::Error::failed(text.into()).into()
}
