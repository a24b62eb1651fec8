//! The cache of leaf certificates. Each entry has a task that renews it (`renewal`).
//!
//! Invariants: a certificate is given only to the token that it was signed for. Concurrent requests share one signing
//! request. An entry that is watched is never evicted.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use acl::Secret;
use cluster::Error;
use parking_lot::Mutex;
use server::{ReadOptions, wall_clock};
use sha2::{Digest as _, Sha256};
use state::ca::IssuedCert;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::renewal::Renewal;
use super::{Latest, Watched, current};
use crate::Agent;

const ENTRIES_MAX: usize = 4096;
/// A server also has one for each proxy without an agent.
const SERVER_ENTRIES_MAX: usize = 65_536;
/// How long a request waits for a first certificate while the leader's rate limit holds it back.
const FIRST_WAIT: Duration = Duration::from_secs(60);
/// How long a request waits for a certificate from the new root before it gets the old one, which is still valid.
const ROTATION_WAIT: Duration = Duration::from_secs(2);

/// Whom a leaf certificate identifies.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum LeafSubject {
    Service(String),
    MeshGateway,
}

/// What a leaf certificate is requested for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafRequest {
    pub subject: LeafSubject,
    pub token: Secret,
    /// Further names, for ingress gateways. Ports are ignored.
    pub dns_names: Vec<String>,
}

impl LeafRequest {
    #[must_use]
    pub fn service(name: &str, token: Secret) -> Self {
        LeafRequest { subject: LeafSubject::Service(name.to_owned()), token, dns_names: Vec::new() }
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub datacenter: String,
    pub subject: LeafSubject,
    pub dns_names: Vec<String>,
    token_hash: [u8; 32],
}

/// What requests share with the task that renews a certificate.
#[derive(Default)]
pub(super) struct Slot {
    pub latest: watch::Sender<Latest<IssuedCert>>,
    /// The signing key has changed, and renewal has not been tried yet.
    pub is_outdated: AtomicBool,
    /// Ends the wait for the next renewal.
    pub renew_now: Notify,
    /// That of the last certificate, in Unix seconds. It stays when an expired one is withdrawn.
    pub validity: Mutex<Option<Range<i64>>>,
}

struct Entry {
    slot: Arc<Slot>,
    used_at: Instant,
    _renewal: AbortOnDropHandle<()>,
}

impl Entry {
    fn is_idle(&self, idle: Duration) -> bool {
        self.slot.latest.is_closed() && self.used_at.elapsed() >= idle
    }
}

/// Receivers are created and entries removed under this lock, so no receiver gets an entry that is being removed.
#[derive(Default)]
pub(super) struct Leaves(Mutex<HashMap<Key, Entry>>);

impl Leaves {
    pub(super) fn len(&self) -> usize {
        self.0.lock().len()
    }

    /// Whether an entry has no watchers and was not requested for this long.
    pub(super) fn is_idle(&self, key: &Key, idle: Duration) -> bool {
        self.0.lock().get(key).is_none_or(|entry| entry.is_idle(idle))
    }

    /// Removes an entry if it is idle. Returns whether it is gone.
    pub(super) fn remove_idle(&self, key: &Key, idle: Duration) -> bool {
        let mut entries = self.0.lock();
        let is_idle = entries.get(key).is_none_or(|entry| entry.is_idle(idle));
        if is_idle {
            entries.remove(key);
        }
        is_idle
    }
}

impl Agent {
    /// A leaf certificate that is renewed before it expires and after the signing key changes.
    #[must_use]
    pub fn watch_leaf(&self, request: LeafRequest) -> Watched<IssuedCert> {
        match self.leaf_slot(&self.settings().datacenter, request) {
            Ok((_, watched)) => watched,
            Err(error) => watch::channel(Some(Err(error))).1,
        }
    }

    /// The validity of the leaf that expires first, among those that are watched now.
    pub(crate) fn first_leaf_to_expire(&self) -> Option<Range<i64>> {
        let entries = self.shared.certificates.leaves.0.lock();
        let watched = entries.values().filter(|entry| !entry.slot.latest.is_closed());
        watched.filter_map(|entry| entry.slot.validity.lock().clone()).min_by_key(|validity| validity.end)
    }

    /// A blocking query for a leaf certificate. Also returns whether the certificate was in the cache.
    pub async fn leaf(
        &self,
        datacenter: &str,
        request: LeafRequest,
        options: &ReadOptions,
    ) -> Result<(Arc<IssuedCert>, bool), Error> {
        let (slot, mut watched) = self.leaf_slot(datacenter, request)?;
        let cached = current(&mut watched);
        let is_expired = |leaf: &IssuedCert| leaf.valid_before <= wall_clock();
        let (wait, is_urgent) = match &cached {
            None if watched.borrow().is_none() => (FIRST_WAIT, false),
            // The clock has jumped, or the machine was suspended.
            Some(leaf) if is_expired(leaf) => (FIRST_WAIT, true),
            Some(_) if options.min_index.is_zero() && slot.is_outdated.load(Ordering::Relaxed) => (ROTATION_WAIT, true),
            // Any new certificate ends the wait, even with a lower index: the servers may have been rebuilt.
            Some(leaf) if leaf.modify_index <= options.min_index => (options.blocks(), false),
            _ => (Duration::ZERO, false),
        };
        if is_urgent {
            slot.renew_now.notify_waiters();
        }
        if !wait.is_zero() {
            // After a timeout, the current certificate is the answer.
            let _ = timeout(wait, watched.changed()).await;
        }
        let leaf = watched.borrow().clone().ok_or(Error::Busy)??;
        if is_expired(&leaf) {
            return Err(super::renewal::expired());
        }
        let is_cached = cached.is_some_and(|cached| Arc::ptr_eq(&cached, &leaf));
        Ok((leaf, is_cached))
    }

    fn leaf_slot(&self, datacenter: &str, request: LeafRequest) -> Result<(Arc<Slot>, Watched<IssuedCert>), Error> {
        let LeafRequest { subject, token, dns_names } = request;
        let hosts = dns_names.iter().filter_map(|name| name.split(':').next()).filter(|host| !host.is_empty());
        let mut dns_names: Vec<String> = hosts.map(str::to_owned).collect();
        dns_names.sort();
        dns_names.dedup();
        let key = Key {
            datacenter: datacenter.to_owned(),
            subject,
            dns_names,
            token_hash: Sha256::digest(token.expose()).into(),
        };

        let mut entries = self.shared.certificates.leaves.0.lock();
        let limit = if self.cluster().server().is_some() { SERVER_ENTRIES_MAX } else { ENTRIES_MAX };
        if entries.len() >= limit && !entries.contains_key(&key) {
            let unwatched = entries.iter().filter(|(_, entry)| entry.slot.latest.is_closed());
            let oldest = unwatched.min_by_key(|(_, entry)| entry.used_at).ok_or(Error::Busy)?.0.clone();
            entries.remove(&oldest);
        }
        let entry = entries.entry(key).or_insert_with_key(|key| {
            let slot = Arc::<Slot>::default();
            let renewal = Renewal::new(self.clone(), key.clone(), token, Arc::clone(&slot));
            Entry { slot, used_at: Instant::now(), _renewal: AbortOnDropHandle::new(tokio::spawn(renewal.run())) }
        });
        entry.used_at = Instant::now();
        Ok((Arc::clone(&entry.slot), entry.slot.latest.subscribe()))
    }
}
