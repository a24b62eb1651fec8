//! Caches encoded responses, so that identical requests are encoded only once. A change to the data invalidates the
//! entry.
//!
//! Invariants: a cached response is correct for a state at least as new as any that was published before the request
//! arrived; the cache size is bounded, and stale entries are evicted promptly.

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use acl::Authorizer;
use bytes::Bytes;
use parking_lot::RwLock;
use state::{Index, ReadSet, State};

use crate::watch::{Registration, Registry};

/// The maximum total size of the cache, including keys.
pub(crate) const BYTES_MAX: usize = 32 << 20;
/// Memory used by an entry besides its key and body: map slot, registration and topics.
const ENTRY_OVERHEAD: usize = 512;
/// Stale entries are evicted once they exceed both this number and a quarter of the cache.
const STALE_MAX: usize = 32;

/// How many recent request keys are tracked, so that only repeated requests are cached. Must be a power of two.
const RECENT_KEYS_MAX: usize = 1024;

/// An encoded response, ready to send.
#[derive(Debug, Clone)]
pub struct Encoded {
    pub body: Bytes,
    pub index: Index,
}

/// What is needed to wait until a cached response changes.
pub(crate) struct Dependencies {
    /// The index of the response.
    pub(crate) index: Index,
    pub(crate) seen: ReadSet,
    /// No change up to this index has outdated the response.
    pub(crate) valid_at: Index,
}

#[derive(Debug)]
struct CacheEntry {
    encoded: Encoded,
    registration: Registration,
}

#[derive(Debug, Default)]
struct CacheEntries {
    by_question: HashMap<Box<str>, CacheEntry>,
    bytes: usize,
    /// An upper bound on the number of stale entries.
    dead: usize,
}

/// Cached responses by request key.
///
/// A reader-writer lock, since looking up is the common case by far.
#[derive(Debug)]
pub struct ResponseCache {
    registry: Arc<Registry>,
    kept: RwLock<CacheEntries>,
    bytes_max: usize,
    /// Set while readers can see a state whose changes have not invalidated the cache yet.
    is_suspended: AtomicBool,
    /// Hashes of recent request keys, indexed by hash. On a collision the newer key wins.
    asked: Box<[AtomicU64]>,
    hashing: RandomState,
}

impl ResponseCache {
    #[must_use]
    pub fn new(registry: Arc<Registry>, bytes_max: usize) -> Self {
        let asked = std::iter::repeat_with(AtomicU64::default).take(RECENT_KEYS_MAX).collect();
        ResponseCache {
            registry,
            kept: RwLock::default(),
            bytes_max,
            is_suspended: AtomicBool::new(false),
            asked,
            hashing: RandomState::new(),
        }
    }

    /// Adds the caller's permissions to a key. `None` if responses for this caller cannot be shared.
    #[must_use]
    pub fn key_for<'a>(may: &dyn Authorizer, key: &'a str) -> Option<Cow<'a, str>> {
        if may.allows_everything() { Some(key.into()) } else { Some(format!("{} {key}", may.number()?).into()) }
    }

    /// Whether this key was requested recently; one-off requests are not worth caching. False positives and false
    /// negatives are both possible.
    #[must_use]
    pub fn was_requested(&self, key: &str) -> bool {
        let hash = self.hashing.hash_one(key);
        let place = &self.asked[hash as usize & (RECENT_KEYS_MAX - 1)];
        // Check first: a write would invalidate the cache line of other readers.
        place.load(Ordering::Relaxed) == hash || place.swap(hash, Ordering::Relaxed) == hash
    }

    /// Serves nothing while `publish` stores a new state and invalidates the responses that it changes. Otherwise a
    /// client could read the new state, and then get a response from the old one.
    pub(crate) fn suspended<T>(&self, publish: impl FnOnce() -> T) -> T {
        self.is_suspended.store(true, Ordering::SeqCst);
        let published = publish();
        self.is_suspended.store(false, Ordering::SeqCst);
        published
    }

    /// The cached response for this key, unless it is stale.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Encoded> {
        // Read before the signal is checked.
        if self.is_suspended.load(Ordering::SeqCst) {
            return None;
        }
        let kept = self.kept.read();
        let found = kept.by_question.get(key)?;
        (!found.registration.signal().is_touched()).then(|| found.encoded.clone())
    }

    /// The dependencies of the cached response for this key, unless it is stale.
    pub(crate) fn dependencies(&self, key: &str) -> Option<Dependencies> {
        // Read before the signal is checked.
        let valid_at = self.registry.marked();
        let kept = self.kept.read();
        let found = kept.by_question.get(key).filter(|found| !found.registration.signal().is_touched())?;
        Some(Dependencies { index: found.encoded.index, seen: found.registration.read_set(), valid_at })
    }

    /// Caches a response computed from `state`, unless it is already stale.
    pub fn put(&self, key: &str, seen: &ReadSet, state: &State, encoded: Encoded) {
        let size = cost(key, &encoded);
        if size > self.bytes_max / 8 {
            return;
        }
        let registration = self.registry.register_answer(seen, state.applied());
        if registration.signal().is_touched() {
            return;
        }
        let mut kept = self.kept.write();
        if kept.bytes + size > self.bytes_max {
            // Remove outdated responses. If that is not enough, clear the cache.
            kept.clear_dead();
            if kept.bytes + size > self.bytes_max {
                *kept = CacheEntries::default();
            }
        }
        kept.bytes += size;
        if let Some(previous) = kept.by_question.insert(key.into(), CacheEntry { encoded, registration }) {
            kept.bytes -= cost(key, &previous.encoded);
        }
    }

    /// Records that `count` entries have become stale.
    pub(crate) fn touched(&self, count: usize) {
        if count == 0 {
            return;
        }
        let mut kept = self.kept.write();
        kept.dead += count;
        if kept.dead > STALE_MAX.max(kept.by_question.len() / 4) {
            kept.clear_dead();
        }
    }
}

impl CacheEntries {
    fn clear_dead(&mut self) {
        self.by_question.retain(|_, kept| !kept.registration.signal().is_touched());
        self.bytes = self.by_question.iter().map(|(key, kept)| cost(key, &kept.encoded)).sum();
        self.dead = 0;
    }
}

/// The memory used by an entry, in bytes.
fn cost(key: &str, encoded: &Encoded) -> usize {
    key.len() + encoded.body.len() + ENTRY_OVERHEAD
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use state::{Index, ReadSet, State, Topic, Touched};

    use super::{Encoded, ResponseCache, STALE_MAX};
    use crate::watch::Registry;

    fn encoded(size: usize) -> Encoded {
        Encoded { body: Bytes::from(vec![0; size]), index: Index(1) }
    }

    fn state(applied: u64) -> State {
        let mut state = State::default();
        state.advance(Index(applied));
        state
    }

    fn touch(topic: Topic) -> Touched {
        let mut touched = Touched::default();
        touched.note(topic);
        touched
    }

    #[test]
    fn stale_responses_are_not_returned() {
        let registry = Arc::new(Registry::default());
        let cache = ResponseCache::new(Arc::clone(&registry), 1 << 20);
        let mut seen = ReadSet::default();
        seen.note(Topic::Nodes);
        cache.put("nodes", &seen, &state(1), encoded(10));
        assert!(cache.get("nodes").is_some());
        cache.suspended(|| {
            assert!(cache.get("nodes").is_none(), "the new state may have changed it");
            registry.wake(touch(Topic::Services), Index(2));
        });
        assert!(cache.get("nodes").is_some());
        registry.wake(touch(Topic::Nodes), Index(3));
        assert!(cache.get("nodes").is_none());
        cache.put("nodes", &seen, &state(2), encoded(10));
        assert!(cache.get("nodes").is_none(), "touched between evaluation and now");
        cache.put("nodes", &seen, &state(3), encoded(10));
        assert!(cache.get("nodes").is_some());
    }

    #[test]
    fn repeated_requests_are_detected() {
        let cache = ResponseCache::new(Arc::new(Registry::default()), 1 << 20);
        for key in ["a", "b"] {
            assert!(!cache.was_requested(key));
            assert!(cache.was_requested(key));
        }
        let asked: Vec<_> = (0..100_000).map(|at| at.to_string()).filter(|key| cache.was_requested(key)).collect();
        assert!(asked.is_empty(), "{asked:?}");
    }

    #[test]
    fn stale_entries_are_evicted() {
        let registry = Arc::new(Registry::default());
        let cache = ResponseCache::new(Arc::clone(&registry), 1 << 20);
        for at in 0..1000u64 {
            let mut seen = ReadSet::default();
            seen.note(Topic::Key("k".into()));
            cache.put(&at.to_string(), &seen, &state(at), encoded(10));
            let woken = registry.wake(touch(Topic::Key("k".into())), Index(at + 1));
            cache.touched(woken.answers);
            assert!(cache.kept.read().by_question.len() <= STALE_MAX + 1);
        }
        assert_eq!(registry.parked(), 0, "answers are no watchers");
    }

    #[test]
    fn cache_size_is_bounded() {
        let cache = ResponseCache::new(Arc::new(Registry::default()), 100_000);
        for at in 0..1000 {
            cache.put(&at.to_string(), &ReadSet::default(), &state(1), encoded(1000));
            let kept = cache.kept.read();
            let total: usize = kept.by_question.iter().map(|(key, kept)| super::cost(key, &kept.encoded)).sum();
            assert!(total <= 100_000 && total == kept.bytes);
        }
        cache.put("huge", &ReadSet::default(), &state(1), encoded(90_000));
        assert!(cache.get("huge").is_none());
    }
}
