//! The certificate authority of a managed cluster, and its gossip keys.
//!
//! Roots have no end. A host trusts only the newest root that it knows, so a rotation retires the old one. With dates,
//! a wrong clock could make a root that never becomes valid.

use std::time::Duration;

use acl::Secret;
use ca::{Certificate, Issuer, Names, PrivateKey, Terms};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::Member;

/// The name in each server's certificate.
pub const SERVER_NAME: &str = "server.curule";
/// A certificate begins this many seconds before it is made, for hosts with slow clocks.
const BACKDATED: i64 = 3600;
/// `ca` adds this to what is backdated.
const CA_SKEW: i64 = 60;
/// From 2001 to the year 9000.
const ROOT_TERMS: Terms = Terms { serial: 1, now: 1_000_000_000, ttl: Duration::from_secs(7000 * 365 * 24 * 3600) };
/// Browsers refuse two certificates of one issuer with the same serial number.
const SUCCESSOR_TERMS: Terms = Terms { serial: 2, ..ROOT_TERMS };
/// A host that has missed more rotations finds no path to its root. It still accepts the servers that it knows.
const CHAIN_MAX: usize = 48;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Authority {
    /// Random. It outlives rotations and restores.
    pub cluster: String,
    pub datacenter: String,
    /// Rises with each change that all members must fetch: of the root, the gossip keys or the servers.
    pub generation: u64,
    /// The hash of the current root's public key.
    pub root: String,
    #[serde(with = "acl::secret::exposed")]
    pub root_key: Secret,
    pub root_created: i64,
    /// The current root and those before it, as PEM. Each is signed by the next one.
    pub chain: Vec<String>,
    /// The lifetime of the members' certificates, in seconds.
    pub certificate_ttl: i64,
    pub gossip: GossipKeys,
}

/// Keys in base64. A rotation has three steps, so that two running members always share a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GossipKeys {
    #[serde(with = "acl::secret::exposed")]
    pub primary: Secret,
    /// Accepted, and not used yet.
    #[serde(with = "acl::secret::exposed")]
    pub next: Secret,
    /// Accepted, and not used any more.
    #[serde(with = "acl::secret::exposed")]
    pub former: Secret,
}

impl GossipKeys {
    /// The accepted keys, the primary one first.
    pub fn all(&self) -> impl Iterator<Item = &Secret> {
        [&self.primary, &self.next, &self.former].into_iter().filter(|key| !key.is_empty())
    }

    #[must_use]
    pub fn is_rotating(&self) -> bool {
        self.all().count() > 1
    }

    pub(super) fn advance(&mut self) {
        self.former = match std::mem::take(&mut self.next) {
            next if next.is_empty() => next,
            next => std::mem::replace(&mut self.primary, next),
        };
    }
}

/// What a rotation brings in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewKeys {
    #[serde(with = "acl::secret::exposed")]
    pub gossip: Secret,
    pub root: Option<NewRoot>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewRoot {
    /// The root that has signed `certificate`. It must still be the current one.
    pub follows: String,
    pub id: String,
    pub certificate: String,
    #[serde(with = "acl::secret::exposed")]
    pub key: Secret,
    pub created: i64,
}

/// The text form of the hash of a public key.
#[must_use]
pub fn key_id(digest: &[u8]) -> String {
    HEXLOWER.encode(digest)
}

/// The reverse of [`key_id`]. A damaged text gives zeros, which match no key.
#[must_use]
pub fn key_digest(id: &str) -> [u8; 32] {
    HEXLOWER.decode(id.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok()).unwrap_or_default()
}

/// Whether a member's certificate has passed half of its lifetime, or comes from a clock that was ahead.
#[must_use]
pub fn is_due([not_before, not_after]: [i64; 2], now: i64) -> bool {
    now < not_before || now >= i64::midpoint(not_before.saturating_add(BACKDATED), not_after)
}

/// A root for this key. A host that has no certificate yet shows its key in one too.
pub fn self_signed(key: PrivateKey) -> Result<Issuer, ca::Error> {
    let name = format!("Curule {:.16}", key_id(&key.public_digest()));
    Issuer::new_root_for(key, &Names { uris: vec!["curule://root".to_owned()], ..Names::default() }, &name, ROOT_TERMS)
}

impl Authority {
    fn issuer(&self) -> Result<Issuer, ca::Error> {
        let root = Certificate::from_pem(self.chain.first().map_or("", String::as_str))?;
        Issuer::new(root, PrivateKey::from_pem(&self.root_key)?)
    }

    /// The successor of the current root.
    pub fn next_root(&self, key: PrivateKey, now: i64) -> Result<NewRoot, ca::Error> {
        let id = key_id(&key.public_digest());
        let pem = key.pem().clone();
        let signed = self.issuer()?.cross_sign(self_signed(key)?.certificate(), SUCCESSOR_TERMS)?;

        Ok(NewRoot { follows: self.root.clone(), id, certificate: signed.pem(), key: pem, created: now })
    }

    pub(super) fn set_root(&mut self, root: NewRoot) {
        self.root = root.id;
        self.root_key = root.key;
        self.root_created = root.created;
        self.chain.insert(0, root.certificate);
        self.chain.truncate(CHAIN_MAX);
    }

    /// The certificate that a member should have. It keeps the one that it has shown, if that is current and fresh.
    pub fn certify(
        &self,
        member: &Member,
        shown: Certificate,
        serial: u64,
        now: i64,
    ) -> Result<Certificate, ca::Error> {
        let issuer = self.issuer()?;
        let dates = [shown.not_before, shown.not_after];
        // The member's clock may be a little ahead.
        let is_fresh = !is_due(dates, now) && !is_due(dates, now + self.certificate_ttl / 4);
        if is_fresh && shown.is_issued_by(issuer.certificate()) {
            return Ok(shown);
        }

        let names = Names {
            uris: vec![format!("curule://node/{}", member.node_id)],
            dns: Vec::from_iter(member.is_server.then(|| SERVER_NAME.to_owned())),
            ips: Vec::new(),
        };
        self.sign(&shown, &names, serial, now)
    }

    /// A certificate with these names, for the key of `shown`. Use [`is_due`] to renew it.
    pub fn sign(&self, shown: &Certificate, names: &Names, serial: u64, now: i64) -> Result<Certificate, ca::Error> {
        let ttl = Duration::from_secs((self.certificate_ttl + BACKDATED).unsigned_abs());
        self.issuer()?.sign_key_of(shown, names, Terms { serial, now: now - BACKDATED + CA_SKEW, ttl })
    }

    /// The current root for a CA file, as PEM. OpenSSL accepts only one that has signed itself.
    pub fn anchor(&self) -> Result<String, ca::Error> {
        match &self.chain[..] {
            [first] => Ok(first.clone()),
            _ => Ok(self_signed(PrivateKey::from_pem(&self.root_key)?)?.certificate().pem()),
        }
    }

    /// What a member shows in a handshake. A server adds the roots, so that every earlier one leads to it.
    #[must_use]
    pub fn chain_of(&self, member: &Member, certificate: &Certificate) -> String {
        let roots = if member.is_server { self.chain.concat() } else { String::new() };
        certificate.pem() + &roots
    }

    /// Proves to the leader that a call comes from a server.
    #[must_use]
    pub fn server_secret(&self) -> Secret {
        Secret::new(key_id(&Sha256::digest(self.root_key.expose())))
    }
}
