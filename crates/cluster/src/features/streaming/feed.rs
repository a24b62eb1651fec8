//! Publishes successive revisions of a service's instance list. All subscribers share one query evaluation.
//!
//! Invariants: each revision is the query's result for some published state, and revisions are in state order.
//! Unchanged instances are shared between revisions. A feed without subscribers is dropped.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use acl::{AllowAll, Authorizer};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use server::Registration;
use state::catalog::{CheckServiceNode, ServiceQuery};
use state::health::HealthServiceNodes;
use state::{Index, ReadSet, execute};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::message;
use crate::{Error, LocalServer};

/// The service that a feed follows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Subject {
    pub service: String,
    pub peer: String,
    /// Follows the service's mesh endpoints instead of its own instances.
    pub connect: bool,
}

impl Subject {
    pub(super) fn query(&self) -> HealthServiceNodes {
        let Subject { service, peer, connect } = self.clone();
        HealthServiceNodes(ServiceQuery { service_name: service, peer_name: peer, connect, ..ServiceQuery::default() })
    }
}

/// An instance with its node and checks, encoded once for all subscribers.
#[derive(Debug)]
pub(super) struct Instance {
    row: CheckServiceNode,
    pub encoded: Bytes,
}

impl Instance {
    fn new(row: CheckServiceNode) -> Self {
        Instance { encoded: message::CheckServiceNode::from(&row).encode_to_vec().into(), row }
    }

    /// Whether `row` has the same node, service and checks. In the local datacenter, unchanged ones are shared
    /// pointers.
    fn is(&self, row: &CheckServiceNode) -> bool {
        fn same<T: PartialEq>(ours: &Arc<T>, theirs: &Arc<T>) -> bool {
            Arc::ptr_eq(ours, theirs) || ours == theirs
        }
        let checks = self.row.checks.iter().zip(&row.checks);
        same(&self.row.node, &row.node)
            && same(&self.row.service, &row.service)
            && self.row.checks.len() == row.checks.len()
            && checks.into_iter().all(|(ours, theirs)| same(ours, theirs))
    }

    /// Its encoding, without the secrets that this token may not see.
    pub(super) fn shown_to(&self, may: &dyn Authorizer) -> Bytes {
        if !self.row.checks.iter().any(|check| check.has_secrets_from(may)) {
            return self.encoded.clone();
        }

        let mut row = self.row.clone();
        state::health::hide_secrets(&mut row.checks, may);
        Instance::new(row).encoded
    }

    pub(super) fn may_be_seen(&self, may: &dyn Authorizer) -> bool {
        may.allows_everything() || self.row.is_readable(may)
    }
}

/// The node name and service id, which identify an instance for clients.
pub(super) type Key = (String, String);

/// All instances at one moment.
#[derive(Debug, Default)]
pub(super) struct Revision {
    /// The revision number, starting at 1.
    number: u64,
    /// The generation, incremented by each restore. Revisions of different generations cannot be compared.
    pub generation: u64,
    pub index: Index,
    pub instances: BTreeMap<Key, Arc<Instance>>,
    /// The changes since the previous revision.
    changes: Vec<Change>,
}

/// A change to one instance.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Put(Arc<Instance>),
    Gone(Arc<Instance>),
}

impl Change {
    pub(super) fn instance(&self) -> &Instance {
        match self {
            Change::Put(instance) | Change::Gone(instance) => instance,
        }
    }
}

impl Revision {
    pub(super) fn after(before: &Revision, index: Index, rows: Vec<CheckServiceNode>, generation: u64) -> Self {
        let instances = rows.into_iter().map(|row| {
            let key = (row.node.node.clone(), row.service.id.clone());
            let known = before.instances.get(&key).filter(|known| known.is(&row));
            let instance = known.map_or_else(|| Arc::new(Instance::new(row)), Arc::clone);
            (key, instance)
        });
        let instances = instances.collect();
        let changes = changes(&before.instances, &instances);
        Revision { number: before.number + 1, generation, index, instances, changes }
    }

    /// The changes since an earlier revision of the same generation.
    pub(super) fn since(&self, seen: &Revision) -> Vec<Change> {
        match self.number - seen.number {
            0 => Vec::new(),
            1 => self.changes.clone(),
            // A slow subscriber catches up in one step.
            _ => changes(&seen.instances, &self.instances),
        }
    }
}

fn changes(before: &BTreeMap<Key, Arc<Instance>>, now: &BTreeMap<Key, Arc<Instance>>) -> Vec<Change> {
    let gone = before.iter().filter(|(key, _)| !now.contains_key(*key)).map(|(_, old)| Change::Gone(Arc::clone(old)));
    let is_new = |(key, new): &(&Key, &Arc<Instance>)| before.get(*key).is_none_or(|old| !Arc::ptr_eq(old, new));
    gone.chain(now.iter().filter(is_new).map(|(_, new)| Change::Put(Arc::clone(new)))).collect()
}

type Table = Arc<Mutex<HashMap<Subject, Weak<Feed>>>>;

/// The active feeds, by subject.
///
/// A mutex, since subscriptions come and go rarely and each holds it for a look-up.
#[derive(Debug, Default)]
pub(crate) struct Feeds(Table);

/// The revisions of one subject. Updated until the feed is dropped.
#[derive(Debug)]
pub(super) struct Feed {
    subject: Subject,
    revisions: watch::Receiver<Arc<Revision>>,
    table: Table,
    _following: AbortOnDropHandle<()>,
}

impl Feed {
    /// Returns a receiver for the current and future revisions.
    pub(super) fn revisions(&self) -> watch::Receiver<Arc<Revision>> {
        self.revisions.clone()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        // A new feed may have replaced this one in the meantime.
        if table.get(&self.subject).is_some_and(|feed| feed.strong_count() == 0) {
            table.remove(&self.subject);
        }
    }
}

impl Feeds {
    /// Returns the feed for a subject, starting it if necessary.
    pub(super) fn follow(&self, server: &LocalServer, subject: &Subject) -> Result<Arc<Feed>, Error> {
        if let Some(feed) = self.0.lock().get(subject).and_then(Weak::upgrade) {
            return Ok(feed);
        }
        // Concurrent first subscribers each start a feed; later subscribers share the last one.
        let (revision, registration) = look(server, subject, &Revision::default(), 1)?;
        let (sender, revisions) = watch::channel(Arc::new(revision));
        let following = tokio::spawn(keep_up(server.clone(), subject.clone(), registration, sender));
        let feed = Arc::new(Feed {
            subject: subject.clone(),
            revisions,
            table: Arc::clone(&self.0),
            _following: AbortOnDropHandle::new(following),
        });
        self.0.lock().insert(subject.clone(), Arc::downgrade(&feed));
        Ok(feed)
    }
}

/// Evaluates the query and registers for the next change.
fn look(
    server: &LocalServer,
    subject: &Subject,
    before: &Revision,
    generation: u64,
) -> Result<(Revision, Registration), Error> {
    let (state, mut seen) = (server.state(), ReadSet::default());
    let found = execute(&subject.query(), &state, &mut seen, &AllowAll)?;
    // Compat: zero would tell clients that there is no response yet.
    let index = Index(found.index.0.max(1));
    Ok((Revision::after(before, index, found.answer, generation), server.watch(&seen, &state)))
}

async fn keep_up(
    server: LocalServer,
    subject: Subject,
    mut registration: Registration,
    revisions: watch::Sender<Arc<Revision>>,
) {
    loop {
        registration.touched().await;
        let before = Arc::clone(&revisions.borrow());
        let generation = before.generation + u64::from(registration.signal().is_replaced());
        // The query succeeded before, and its errors do not depend on the state.
        let Ok((revision, next)) = look(&server, &subject, &before, generation) else { return };
        registration = next;
        revisions.send_replace(Arc::new(revision));
    }
}
