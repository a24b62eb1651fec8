//! Caches encoded responses, so that identical requests are encoded only once. A change to the data invalidates the
//! entry.
//!
//! Invariants: a cached response is correct for a state at least as new as any that was published before the request
//! arrived; a token gets only a response that it would have got from the query; the cache size is bounded, and stale
//! entries are evicted promptly.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use acl::Authorizer;
use parking_lot::RwLock;
use state::{Index, ReadSet};

use crate::audience::Audience;
use crate::watch::{Registration, Registry};
use crate::{QueryMeta, SharedBody};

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
    pub body: SharedBody,
    pub index: Index,
    /// See [`QueryMeta::filtered`].
    pub filtered: bool,
}

impl Encoded {
    #[must_use]
    pub fn new(body: SharedBody, meta: &QueryMeta) -> Self {
        Encoded { body, index: meta.index, filtered: meta.filtered }
    }
}

/// The cache needs these facts to store a response: the topics that the query has read, the index of the state, and
/// the tokens that may get the response.
#[derive(Debug)]
pub struct Basis {
    pub(crate) seen: ReadSet,
    /// The index of the state.
    pub(crate) applied: Index,
    pub(crate) audience: Audience,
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
    audience: Audience,
    registration: Registration,
    /// The memory that it uses.
    bytes: usize,
}

#[derive(Debug, Default)]
struct CacheEntries {
    /// The key of a response for a single token begins with the number of its authorizer.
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

    pub(crate) fn bytes(&self) -> usize {
        self.kept.read().bytes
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

    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::SeqCst)
    }

    /// The cached response for this key and this token, unless it is stale.
    pub(crate) fn get(&self, key: &str, may: &dyn Authorizer) -> Option<Encoded> {
        // Read before the signal is checked.
        if self.is_suspended() {
            return None;
        }
        self.kept.read().find(key, may).map(|found| found.encoded.clone())
    }

    /// The dependencies of the cached response for this key, unless it is stale.
    pub(crate) fn dependencies(&self, key: &str, may: &dyn Authorizer) -> Option<Dependencies> {
        // Read before the signal is checked.
        let valid_at = self.registry.marked();
        let kept = self.kept.read();
        let found = kept.find(key, may)?;
        Some(Dependencies { index: found.encoded.index, seen: found.registration.read_set(), valid_at })
    }

    /// Caches a response, unless it is already stale.
    pub fn put(&self, key: &str, Basis { seen, applied, audience }: Basis, encoded: Encoded) {
        let key =
            if let Audience::Only(number) = audience { own_key(number, key).into() } else { Box::<str>::from(key) };
        let size = key.len() + encoded.body.bytes().len() + audience.bytes() + ENTRY_OVERHEAD;
        if size > self.bytes_max / 2 {
            return;
        }
        let registration = self.registry.register_answer(&seen, applied);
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
        if let Some(previous) =
            kept.by_question.insert(key, CacheEntry { encoded, audience, registration, bytes: size })
        {
            kept.bytes -= previous.bytes;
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

fn own_key(number: u64, key: &str) -> String {
    format!("{number} {key}")
}

impl CacheEntries {
    /// Checks the token's permissions last, because that takes one check for each row.
    fn find(&self, key: &str, may: &dyn Authorizer) -> Option<&CacheEntry> {
        let current = |key: &str| self.by_question.get(key).filter(|found| !found.registration.signal().is_touched());
        let shared = current(key);
        shared
            .filter(|shared| shared.audience.is_known_to_include(may))
            .or_else(|| current(&own_key(may.number()?, key)).filter(|own| own.audience.is_known_to_include(may)))
            .or_else(|| shared.filter(|shared| shared.audience.includes(may)))
    }

    fn clear_dead(&mut self) {
        self.by_question.retain(|_, kept| !kept.registration.signal().is_touched());
        self.bytes = self.by_question.values().map(|kept| kept.bytes).sum();
        self.dead = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acl::{AllowAll, Authorizer, Need, Resource};
    use state::{Index, ReadSet, Topic, Touched};

    use super::{Audience, Basis, Encoded, ResponseCache, STALE_MAX, SharedBody};
    use crate::watch::Registry;

    fn encoded(size: usize) -> Encoded {
        Encoded { body: SharedBody::new(vec![0; size]), index: Index(1), filtered: false }
    }

    fn basis(seen: &ReadSet, applied: u64) -> Basis {
        Basis { seen: seen.clone(), applied: Index(applied), audience: Audience::Unrestricted }
    }

    /// An authorizer with a number, which may not read one node.
    struct Hiding(u64, &'static str);

    impl Authorizer for Hiding {
        fn allows(&self, need: Need<'_>) -> bool {
            need.resource != Resource::Node(self.1)
        }

        fn accessor(&self) -> Option<&str> {
            None
        }

        fn number(&self) -> Option<u64> {
            Some(self.0)
        }
    }

    #[test]
    fn tokens_share_a_response_only_if_they_may_read_all_of_it() {
        let cache = ResponseCache::new(Arc::new(Registry::default()), 1 << 20);
        let put = |may: &dyn Authorizer| {
            let count = |may: &dyn Authorizer| {
                ["a", "b"].iter().filter(|node| may.allows(Need::read(Resource::Node(node)))).count()
            };
            let (rows, audience) = Audience::of(may, count);
            cache.put("nodes", Basis { audience: audience.unwrap(), ..basis(&ReadSet::default(), 1) }, encoded(rows));
        };
        let rows = |may: &dyn Authorizer| cache.get("nodes", may).map(|encoded| encoded.body.bytes().len());
        put(&AllowAll);
        assert_eq!((rows(&AllowAll), rows(&Hiding(0, "x"))), (Some(2), None));
        put(&Hiding(0, "x"));
        assert_eq!([rows(&AllowAll), rows(&Hiding(0, "x")), rows(&Hiding(1, "y"))], [Some(2); 3]);
        // The number 8 is remembered in the same place as 0.
        assert_eq!(rows(&Hiding(8, "b")), None);
        put(&Hiding(8, "b"));
        assert_eq!([rows(&Hiding(8, "b")), rows(&Hiding(9, "a")), rows(&Hiding(0, "x"))], [Some(1), None, Some(2)]);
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
        cache.put("nodes", basis(&seen, 1), encoded(10));
        assert!(cache.get("nodes", &AllowAll).is_some());
        cache.suspended(|| {
            assert!(cache.get("nodes", &AllowAll).is_none(), "the new state may have changed it");
            registry.wake(touch(Topic::Services), Index(2));
        });
        assert!(cache.get("nodes", &AllowAll).is_some());
        registry.wake(touch(Topic::Nodes), Index(3));
        assert!(cache.get("nodes", &AllowAll).is_none());
        cache.put("nodes", basis(&seen, 2), encoded(10));
        assert!(cache.get("nodes", &AllowAll).is_none(), "touched between evaluation and now");
        cache.put("nodes", basis(&seen, 3), encoded(10));
        assert!(cache.get("nodes", &AllowAll).is_some());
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
            cache.put(&at.to_string(), basis(&seen, at), encoded(10));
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
            cache.put(&at.to_string(), basis(&ReadSet::default(), 1), encoded(1000));
            let kept = cache.kept.read();
            let total: usize = kept.by_question.values().map(|kept| kept.bytes).sum();
            assert!(total <= 100_000 && total == kept.bytes);
        }
        cache.put("huge", basis(&ReadSet::default(), 1), encoded(90_000));
        assert!(cache.get("huge", &AllowAll).is_none());
    }
}
