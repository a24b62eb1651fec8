//! The entries of the cache: which responses are cached, for how long, and how much memory they use.
//!
//! Always true, after every call: there are at most `entries_max` entries and `bytes_max` bytes; an entry that was not
//! read for [`TTL`] is gone after the next [`BoundedEntries::expire`]. When space runs out, the least recently read
//! entries are dropped. Time is an argument. Not here: querying servers, and waiting for them.

use std::collections::HashMap;
use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::Held;

/// An entry expires this long after it was last read (Consul documentation, "Agent Caching").
pub(super) const TTL: Duration = Duration::from_secs(3 * 24 * 60 * 60);
/// Overhead of an entry besides its answer: map, key, and the task that refreshes it.
const ENTRY_BYTES: usize = 4096;

/// A cache key. Responses for different tokens, datacenters or filters have different keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Key {
    question: [u8; 32],
    /// Identifies the token's permissions: the number changes when they change. An answer made with other permissions
    /// is not returned, and does not replace a newer one.
    rights: Option<u64>,
}

impl Key {
    /// Hashes these parts, which may contain any bytes.
    pub(super) fn of(parts: &[&[u8]], rights: Option<u64>) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        Key { question: hash.finalize().into(), rights }
    }
}

/// A cached response.
#[derive(Debug, Clone)]
pub(super) struct CachedResponse {
    pub held: Held,
    pub fetched_at: Instant,
    /// When refreshing started to fail.
    pub lost_at: Option<Instant>,
    /// Counts how often the index went back: the servers were restored or replaced, and older indexes mean nothing now.
    pub restores: u64,
}

impl CachedResponse {
    /// For how long this may have been out of date, if it is refreshed in the background.
    pub(super) fn lost_for(&self, now: Instant) -> Duration {
        self.lost_at.map_or(Duration::ZERO, |lost_at| now.saturating_duration_since(lost_at))
    }

    /// How old this is, if it is fetched only on request.
    pub(super) fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.fetched_at)
    }
}

#[derive(Debug)]
struct Entry<T> {
    kept: Option<CachedResponse>,
    last_read: Instant,
    rights: Option<u64>,
    attached: T,
}

impl<T> Entry<T> {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.kept.as_ref().map_or(0, |kept| kept.held.received_bytes())
    }
}

/// The entries. Dropping an entry drops what is attached to it.
#[derive(Debug)]
pub(super) struct BoundedEntries<T> {
    entries: HashMap<[u8; 32], Entry<T>>,
    entries_max: usize,
    bytes_max: usize,
    bytes: usize,
}

impl<T> BoundedEntries<T> {
    pub(super) fn new(entries_max: usize, bytes_max: usize) -> Self {
        BoundedEntries { entries: HashMap::new(), entries_max, bytes_max, bytes: 0 }
    }

    /// Looks up an entry for a reader. An entry made with other permissions is dropped.
    pub(super) fn ask(&mut self, key: &Key, now: Instant) -> Option<(Option<CachedResponse>, &T)> {
        if self.entries.get(&key.question)?.rights != key.rights {
            self.drop_entry(&key.question);
            return None;
        }
        let entry = self.entry(key)?;
        entry.last_read = now;
        Some((entry.kept.clone(), &entry.attached))
    }

    /// Adds an entry without a response, replacing any existing entry.
    pub(super) fn begin(&mut self, key: &Key, attached: T, now: Instant) -> &T {
        self.drop_entry(&key.question);
        self.make_room(1, ENTRY_BYTES);
        self.bytes += ENTRY_BYTES;
        let entry = Entry { kept: None, last_read: now, rights: key.rights, attached };
        report_size(self.entries.len() + 1);
        &self.entries.entry(key.question).or_insert(entry).attached
    }

    /// Stores a new answer. `None` if the entry is gone, or if the answer is too large.
    pub(super) fn store(&mut self, key: &Key, held: Held, now: Instant) -> Option<&T> {
        let (size, index) = (held.received_bytes(), held.meta.index);
        let is_small = size <= self.bytes_max / 8;
        let entry = self.entry(key).filter(|_| is_small)?;
        let (before, last_read) = (entry.bytes(), entry.last_read);
        let restores = entry.kept.as_ref().map_or(0, |kept| kept.restores + u64::from(index < kept.held.meta.index));
        // Counts as just read, so that `make_room` does not drop this entry.
        entry.last_read = now;
        self.make_room(0, (ENTRY_BYTES + size).saturating_sub(before));
        let entry = self.entry(key)?;
        entry.last_read = last_read;
        entry.kept = Some(CachedResponse { held, fetched_at: now, lost_at: None, restores });
        let after = entry.bytes();
        self.bytes = self.bytes - before + after;
        self.entries.get(&key.question).map(|entry| &entry.attached)
    }

    /// Notes that refreshing has failed. `false` if the entry is gone.
    pub(super) fn lose(&mut self, key: &Key, now: Instant) -> bool {
        let Some(entry) = self.entry(key) else { return false };
        if let Some(kept) = &mut entry.kept {
            kept.lost_at.get_or_insert(now);
        }
        true
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<T> {
        self.entry(key)?;
        self.drop_entry(&key.question)
    }

    fn entry(&mut self, key: &Key) -> Option<&mut Entry<T>> {
        self.entries.get_mut(&key.question).filter(|entry| entry.rights == key.rights)
    }

    fn drop_entry(&mut self, question: &[u8; 32]) -> Option<T> {
        let entry = self.entries.remove(question)?;
        self.bytes -= entry.bytes();
        report_size(self.entries.len());
        Some(entry.attached)
    }

    /// Drops entries that were not read for [`TTL`].
    pub(super) fn expire(&mut self, now: Instant) {
        let before = self.entries.len();
        self.entries.retain(|_, entry| entry.last_read + TTL > now);
        metrics::counter!("consul.cache.evict_expired").increment((before - self.entries.len()) as u64);
        report_size(self.entries.len());
        self.bytes = self.entries.values().map(Entry::bytes).sum();
    }

    /// Drops the least recently read entries until this many more entries and bytes fit.
    fn make_room(&mut self, entries: usize, bytes: usize) {
        while self.entries.len() + entries > self.entries_max || self.bytes + bytes > self.bytes_max {
            let Some(oldest) =
                self.entries.iter().min_by_key(|(_, entry)| entry.last_read).map(|(question, _)| *question)
            else {
                return;
            };
            self.drop_entry(&oldest);
        }
    }
}

fn report_size(entries: usize) {
    metrics::gauge!("consul.cache.entries_count").set(entries as f64);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use server::QueryMeta;
    use state::Index;
    use tokio::time::Instant;

    use super::{BoundedEntries, CachedResponse, ENTRY_BYTES, Held, Key, TTL};

    fn held(size: usize, index: u64) -> Held {
        Held::plain(vec![0; size].into(), QueryMeta { index: Index(index), ..QueryMeta::default() })
    }

    fn key(name: &str) -> Key {
        Key::of(&[name.as_bytes()], None)
    }

    fn put(shelf: &mut BoundedEntries<()>, name: &str, size: usize, index: u64, now: Instant) {
        shelf.begin(&key(name), (), now);
        shelf.store(&key(name), held(size, index), now);
    }

    fn get(shelf: &mut BoundedEntries<()>, name: &str, now: Instant) -> Option<CachedResponse> {
        shelf.ask(&key(name), now).and_then(|(kept, ())| kept)
    }

    #[test]
    fn parts_of_a_key_do_not_run_together() {
        assert_ne!(Key::of(&[b"ab", b"c"], None), Key::of(&[b"a", b"bc"], None));
        assert_ne!(Key::of(&[b"a", b""], None), Key::of(&[b"a"], None));
    }

    #[test]
    fn unused_entries_expire() {
        let (mut shelf, start) = (BoundedEntries::new(10, 1 << 20), Instant::now());
        put(&mut shelf, "a", 10, 1, start);
        put(&mut shelf, "b", 10, 1, start);
        let later = start + TTL / 2;
        assert!(get(&mut shelf, "a", later).is_some());
        // Only reads keep an entry alive, not new answers.
        shelf.store(&key("b"), held(3, 2), later);
        shelf.expire(start + TTL - Duration::from_secs(1));
        assert_eq!(shelf.entries.len(), 2);
        shelf.expire(start + TTL);
        assert!(shelf.entries.contains_key(&key("a").question) && shelf.entries.len() == 1);
        shelf.expire(later + TTL);
        assert_eq!((shelf.entries.len(), shelf.bytes), (0, 0));
    }

    #[test]
    fn least_recently_used_entries_are_evicted_at_the_limits() {
        let (mut shelf, start) = (BoundedEntries::new(4, 8 * ENTRY_BYTES), Instant::now());
        for at in 0..50_u32 {
            let now = start + Duration::from_secs(u64::from(at));
            put(&mut shelf, &at.to_string(), ENTRY_BYTES / 4 * (at as usize % 5), 1, now);
            let total: usize = shelf.entries.values().map(super::Entry::bytes).sum();
            assert!(shelf.entries.len() <= 4 && total <= 8 * ENTRY_BYTES && total == shelf.bytes);
            assert!(get(&mut shelf, "0", now).is_some(), "it is asked for all the time");
        }
        let later = start + Duration::from_secs(60);
        put(&mut shelf, "huge", ENTRY_BYTES + 1, 1, later);
        assert!(get(&mut shelf, "huge", later).is_none());
        assert!(get(&mut shelf, "0", later).is_some());
    }

    #[test]
    fn changed_permissions_invalidate_an_entry() {
        let (mut shelf, now) = (BoundedEntries::new(4, 1 << 20), Instant::now());
        let [before, after] = [1, 2].map(|rights| Key::of(&[b"a"], Some(rights)));
        shelf.begin(&before, (), now);
        shelf.store(&before, held(6, 1), now);
        assert!(shelf.ask(&before, now).is_some());
        assert!(shelf.ask(&after, now).is_none());
        assert!(shelf.ask(&before, now).is_none(), "it is gone for good");
        shelf.begin(&after, (), now);
        // An answer to the dropped entry arrives too late.
        assert!(shelf.store(&before, held(6, 1), now).is_none());
        assert!(shelf.remove(&before).is_none());
        assert!(shelf.ask(&after, now).is_some_and(|(kept, ())| kept.is_none()));
    }

    #[test]
    fn age_counts_from_when_contact_was_lost() {
        let (mut shelf, start) = (BoundedEntries::new(4, 1 << 20), Instant::now());
        let second = |at| start + Duration::from_secs(at);
        put(&mut shelf, "a", 10, 5, start);
        let age = |shelf: &mut BoundedEntries<()>, at| {
            let kept = get(shelf, "a", second(at)).unwrap();
            (kept.lost_for(second(at)).as_secs(), kept.age(second(at)).as_secs())
        };
        assert_eq!(age(&mut shelf, 100), (0, 100));
        shelf.lose(&key("a"), second(110));
        shelf.lose(&key("a"), second(120));
        assert_eq!(age(&mut shelf, 130), (20, 130));
        shelf.store(&key("a"), held(0, 5), second(140));
        assert_eq!(age(&mut shelf, 150), (0, 10));
    }

    #[test]
    fn an_index_that_goes_back_is_noted() {
        let (mut shelf, now) = (BoundedEntries::new(4, 1 << 20), Instant::now());
        shelf.begin(&key("a"), (), now);
        let mut restores = |index| {
            shelf.store(&key("a"), held(0, index), now);
            get(&mut shelf, "a", now).unwrap().restores
        };
        assert_eq!([5, 7, 7, 3, 4, 1].map(&mut restores), [0, 0, 0, 1, 1, 2]);
    }
}
