//! Distributes the changes of one source to the queues of the subscriptions that select them.
//!
//! Invariants: a queue has every selected change between its `complete_after` and the hub's index. A change costs
//! nothing for members that do not select it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cluster::Error;
use parking_lot::Mutex;
use state::Index;
use state::watch::{Change, Epoch, Selection, Selector, SelectorMap};
use tokio::sync::Notify;

/// A larger queue is dropped, and its subscription reads from the history instead. Queues share their records.
const QUEUE_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Hub {
    /// Shared by the feeding task and the members, but not by the replica's thread.
    members: Mutex<Members>,
    /// Notified when the set of selectors changes or the last member leaves.
    pub(super) changed: Notify,
}

#[derive(Default)]
struct Members {
    /// All changes up to this index have been distributed.
    index: Index,
    /// The epoch of the last delivery.
    epoch: Epoch,
    queues: HashMap<u64, Queue>,
    by_selector: SelectorMap<BTreeSet<u64>>,
    next_id: u64,
    /// Whether the source delivers only the selectors that it was asked for.
    is_filtered: bool,
    /// Whether selectors were added since the source was last asked.
    has_new_selectors: bool,
    /// The members that have joined since then.
    uncovered: Vec<u64>,
    /// Set when the hub has stopped. An error ends the members' streams.
    end: Option<Result<(), Error>>,
}

struct Queue {
    complete_after: Index,
    changes: Vec<(Index, Change)>,
    bytes: usize,
    wake: Arc<Notify>,
}

impl Queue {
    fn push(&mut self, index: Index, change: &Change, bytes: usize) {
        if index <= self.complete_after {
            return;
        }
        self.bytes += bytes;
        if self.bytes > QUEUE_BYTES_MAX {
            return self.skip_to(index);
        }
        if self.changes.is_empty() {
            self.wake.notify_one();
        }
        self.changes.push((index, change.clone()));
    }

    fn skip_to(&mut self, index: Index) {
        (self.complete_after, self.changes, self.bytes) = (index, Vec::new(), 0);
        self.wake.notify_one();
    }
}

impl Hub {
    pub(super) fn new(index: Index, is_filtered: bool) -> Arc<Hub> {
        Arc::new(Hub { members: Mutex::new(Members { index, is_filtered, ..Members::default() }), ..Hub::default() })
    }

    /// Returns `None` if the hub has stopped.
    pub(super) fn join(self: &Arc<Self>, selection: &Arc<Selection>) -> Option<Member> {
        let members = &mut *self.members.lock();
        if members.end.is_some() {
            return None;
        }
        members.next_id += 1;
        let (id, wake) = (members.next_id, Arc::new(Notify::new()));
        for Selector(kind, name) in selection.selectors() {
            let ids = members.by_selector.of_kind(kind).entry(name).or_default();
            members.has_new_selectors |= members.is_filtered && ids.is_empty();
            ids.insert(id);
        }
        if members.has_new_selectors {
            members.uncovered.push(id);
            self.changed.notify_one();
        }
        let queue = Queue { complete_after: members.index, changes: Vec::new(), bytes: 0, wake: Arc::clone(&wake) };
        members.queues.insert(id, queue);
        Some(Member { hub: Arc::clone(self), id, selection: Arc::clone(selection), wake })
    }

    /// The selectors of all members. Later deliveries must cover them.
    pub(super) fn take_selectors(&self) -> Vec<Selector> {
        let members = &mut *self.members.lock();
        (members.has_new_selectors, members.uncovered) = (false, Vec::new());
        members.by_selector.selectors().collect()
    }

    /// Distributes all changes since the last delivery, up to and including `until`.
    pub(super) fn deliver(&self, changes: &mut dyn Iterator<Item = (Index, &Change)>, until: Index, epoch: Epoch) {
        let members = &mut *self.members.lock();
        for id in &members.uncovered {
            if let Some(queue) = members.queues.get_mut(id) {
                queue.skip_to(until);
            }
        }
        let mut ids: Vec<u64> = Vec::new();
        for (index, change) in changes {
            members.by_selector.visit(change, &mut |selecting| ids.extend(selecting));
            // A member may select the change in several ways.
            ids.sort_unstable();
            ids.dedup();
            let bytes = if ids.is_empty() { 0 } else { change.bytes() };
            for id in ids.drain(..) {
                members.queues.get_mut(&id).expect("selectors are removed with their queue").push(index, change, bytes);
            }
        }
        (members.index, members.epoch) = (until, epoch);
    }

    pub(super) fn wake_all(&self) {
        self.members.lock().queues.values().for_each(|queue| queue.wake.notify_one());
    }

    pub(super) fn stop(&self, result: Result<(), Error>) {
        self.members.lock().end = Some(result);
        self.wake_all();
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.members.lock().end.is_some()
    }
}

/// A subscription's place in a hub. The hub stops when its last member is dropped.
pub(super) struct Member {
    hub: Arc<Hub>,
    id: u64,
    selection: Arc<Selection>,
    pub(super) wake: Arc<Notify>,
}

/// The result of reading a member's queue.
#[derive(Debug, PartialEq)]
pub(super) enum Queued {
    /// All selected changes up to this index, which is in this epoch. The member may be further already.
    Changes(Vec<(Index, Change)>, Index, Epoch),
    /// The queue does not reach back far enough.
    Gap,
    Stopped(Result<(), Error>),
}

impl Member {
    /// Takes the changes above this index.
    pub(super) fn take(&self, after: Index) -> Queued {
        let members = &mut *self.hub.members.lock();
        if let Some(result) = &members.end {
            return Queued::Stopped(result.clone());
        }
        let queue = members.queues.get_mut(&self.id).expect("a queue lives as long as its member");
        if after < queue.complete_after {
            return Queued::Gap;
        }
        let mut changes = std::mem::take(&mut queue.changes);
        changes.retain(|(index, _)| *index > after);
        (queue.complete_after, queue.bytes) = (members.index, 0);
        Queued::Changes(changes, members.index, members.epoch)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let members = &mut *self.hub.members.lock();
        members.queues.remove(&self.id);
        for Selector(kind, name) in self.selection.selectors() {
            let names = members.by_selector.of_kind(kind);
            if names.get_mut(&name).is_some_and(|ids| ids.remove(&self.id) && ids.is_empty()) {
                names.remove(&name);
                self.hub.changed.notify_one();
            }
        }
        if members.queues.is_empty() {
            members.end = Some(Ok(()));
            self.hub.changed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use state::Index;
    use state::watch::{Change, Epoch, Kind, Selection};

    use super::{Hub, Member, QUEUE_BYTES_MAX, Queued};

    fn join(hub: &Arc<Hub>, prefixes: &[&str]) -> Member {
        let mut selection = Selection::default();
        prefixes.iter().for_each(|prefix| selection.add(Kind::Prefix, prefix.as_bytes()));
        hub.join(&Arc::new(selection)).unwrap()
    }

    /// Returns what a member that selects the key should take.
    fn deliver(hub: &Hub, index: u64, key: &str) -> Queued {
        let (index, change) = (Index(index), Change::KeyDeleted(key.into()));
        hub.deliver(&mut [(index, &change)].into_iter(), index, Epoch(7));
        Queued::Changes(vec![(index, change)], index, Epoch(7))
    }

    #[test]
    fn a_full_queue_is_a_gap_for_its_member_only() {
        let hub = Hub::new(Index(1), false);
        let (slow, other) = (join(&hub, &["a", "ab"]), join(&hub, &["b"]));
        deliver(&hub, 2, &"a".repeat(QUEUE_BYTES_MAX));
        let next = deliver(&hub, 3, "abc");
        assert_eq!(slow.take(Index(1)), Queued::Gap);
        assert_eq!(slow.take(Index(2)), next);
        assert_eq!(other.take(Index(1)), Queued::Changes(Vec::new(), Index(3), Epoch(7)));
        drop((slow, other));
        assert!(hub.has_stopped() && hub.take_selectors().is_empty());
    }

    #[test]
    fn a_delivery_for_older_selectors_is_a_gap_for_new_ones() {
        let hub = Hub::new(Index(1), true);
        let first = join(&hub, &["a"]);
        hub.take_selectors();
        let (same, new, also_new) = (join(&hub, &["a"]), join(&hub, &["b"]), join(&hub, &["b"]));
        let delivered = deliver(&hub, 2, "a");
        assert!(first.take(Index(1)) == delivered && same.take(Index(1)) == delivered);
        assert!(new.take(Index(1)) == Queued::Gap && also_new.take(Index(1)) == Queued::Gap);
        hub.take_selectors();
        assert_eq!(deliver(&hub, 3, "b"), new.take(Index(2)));
    }
}
