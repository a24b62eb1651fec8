//! Joins a cluster with an invitation.
//!
//! Invariants: the secret goes only to a server that the invitation's root vouches for. Nothing is stored for a bad
//! invitation. The key is stored before it is listed, so a lost answer wastes nothing.

use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use ca::PrivateKey;
use cluster::features::member::{Enroll, Enrolled, Voucher, new_key};
use net::blocking::DATA_DIRECTORY;
use net::tls::members::{Listing, Members};
use state::member::{Grant, Refusal, SERVER_NAME, Ticket, self_signed};

use super::{Host, SERVER_PORT, Stored, ask};
use crate::pool::resolve_servers;

/// Why a host has not joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinError {
    /// The same attempt may succeed later.
    Temporary(String),
    Final(String),
}

impl From<String> for JoinError {
    fn from(text: String) -> Self {
        JoinError::Final(text)
    }
}

impl From<Refusal> for JoinError {
    fn from(refusal: Refusal) -> Self {
        if refusal.is_temporary() {
            JoinError::Temporary(refusal.to_string())
        } else {
            JoinError::Final(refusal.to_string())
        }
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (JoinError::Temporary(text) | JoinError::Final(text)) = self;
        f.write_str(text)
    }
}

/// Whether the cluster would admit this host with a new key. It stores nothing.
pub async fn could_join(host: &Host, ticket: &Ticket) -> Result<(), JoinError> {
    let key = new_key().await.map_err(|error| error.to_string())?;

    match Visit::new(host, ticket, key).await?.ask(true).await? {
        Enrolled::Refused(refusal) => Err(refusal.into()),
        Enrolled::Admissible(_) | Enrolled::Granted(_) => Ok(()),
    }
}

/// Whether the leader says that this host's stored key is barred.
pub async fn is_barred(host: &Host, ticket: &Ticket) -> bool {
    let files = host.files.clone();
    let Ok(Some(key)) = DATA_DIRECTORY.run(move || files.key()).await else { return false };
    let Ok(visit) = Visit::new(host, ticket, key).await else { return false };

    matches!(visit.ask(true).await, Ok(Enrolled::Refused(Refusal::Expelled)))
}

/// Returns what is stored afterwards. `before_key` runs once the invitation is known to be good.
pub async fn join(
    host: &Host,
    ticket: &Ticket,
    before_key: impl FnOnce() -> Result<(), JoinError>,
) -> Result<Stored, JoinError> {
    let files = host.files.clone();
    let (stored_key, before) = DATA_DIRECTORY.run(move || Ok::<_, String>((files.key()?, files.stored()?))).await?;
    let key = match stored_key {
        Some(key) => key,
        None => new_key().await.map_err(|error| error.to_string())?,
    };
    let pem = key.pem().clone();
    let visit = Visit::new(host, ticket, key).await?;

    let mut answer = visit.ask(true).await?;
    if let Enrolled::Admissible(cluster) = &answer {
        if before.as_ref().is_some_and(|before| before.grant.cluster != *cluster) {
            return Err(format!("{} belongs to another cluster", host.files.dir.display()).into());
        }
        before_key()?;
        let files = host.files.clone();
        DATA_DIRECTORY.run(move || files.write_key(&pem)).await?;
        answer = visit.ask(false).await?;
    }

    let grant = match answer {
        Enrolled::Granted(grant) => *grant,
        Enrolled::Refused(refusal) => return Err(refusal.into()),
        Enrolled::Admissible(_) => return Err("the server has not listed this host".to_owned().into()),
    };
    // A repeated command changes nothing. The agent keeps its grant current.
    let is_current = |old: &Grant| {
        // After a restore, the servers may have this host's generation number but a different root.
        old.generation == grant.generation && old.root == grant.root && old.agent_token == grant.agent_token
    };
    if let Some(before) = before.filter(|old| is_current(&old.grant) && !old.expelled) {
        return Ok(before);
    }

    let stored = Stored { grant, seeds: ticket.addresses.clone(), expelled: false };
    let files = host.files.clone();
    Ok(DATA_DIRECTORY.run(move || files.write_stored(&stored).map(|()| stored)).await?)
}

struct Visit<'a> {
    host: &'a Host,
    ticket: &'a Ticket,
    servers: Vec<SocketAddr>,
    tls: Members,
}

impl<'a> Visit<'a> {
    async fn new(host: &'a Host, ticket: &'a Ticket, key: PrivateKey) -> Result<Self, JoinError> {
        let mut errors = Vec::new();
        let servers = resolve_servers(&ticket.addresses, SERVER_PORT, &mut errors).await;
        if servers.is_empty() {
            let text = format!("the invitation's addresses lead to no server. {}", errors.join("; "));
            return Err(JoinError::Temporary(text));
        }

        let pem = key.pem().clone();
        let certificate = self_signed(key).map_err(|error| error.to_string())?.certificate().pem();
        let tls = Members::default();
        tls.identity.set(&certificate, pem.expose()).map_err(|error| error.to_string())?;

        let root = ticket.root;
        tls.set_list(move |_| Listing::Unknown { root, name: SERVER_NAME });
        Ok(Visit { host, ticket, servers, tls })
    }

    async fn ask(&self, is_trial: bool) -> Result<Enrolled, JoinError> {
        let id = Bytes::copy_from_slice(&self.ticket.id);
        let secret = Bytes::copy_from_slice(&self.ticket.secret);
        let voucher = Some(Voucher { id, secret, is_trial });

        let request = Enroll { host: self.host.applicant.clone(), voucher, ..Enroll::default() };
        let foreign_before = self.tls.foreign_peers();

        ask(&self.servers, &self.tls, self.host.source, &request).await.map_err(|text| {
            let are_all_foreign = self.tls.foreign_peers() - foreign_before >= self.servers.len();
            if are_all_foreign { JoinError::Final(text) } else { JoinError::Temporary(text) }
        })
    }
}
