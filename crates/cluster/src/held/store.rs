//! The entries that hold responses. Those that were used least recently are dropped first.
//!
//! Invariants: each class is within its limit whenever the store is not locked. A response counts once, however many
//! entries have it.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use server::QueryMeta;

use super::bodies::Bodies;
use super::chunks::{Chunked, Digest};
use super::response::{Held, RESPONSE_BYTES_MAX, Response, Stored};

/// The limits of the classes.
const BYTES_MAX: [usize; 2] = [20 << 20, 8 << 20];

/// Reads of one class do not displace the entries of the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Class {
    /// Discovery, and all else that `?cached` offers. These entries must be there when the servers are not.
    Lasting,
    /// Keys and checks. These entries only save work.
    Bulk,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub class: Class,
    pub id: Digest,
}

/// What the store keeps. Each type has its own keys.
pub(crate) trait Entry: Any + Send {
    /// The memory that an entry uses besides its responses.
    const BYTES: usize = 512;
}

/// The memory that one class uses.
#[derive(Debug)]
pub(super) struct Account {
    bytes: AtomicUsize,
    bytes_max: usize,
}

impl Account {
    /// Returns what is charged: at most a third of the limit, so that one response does not displace all others.
    pub(super) fn replace(&self, charged: usize, bytes: usize) -> usize {
        let bytes = bytes.min(self.bytes_max / 3);
        self.bytes.fetch_add(bytes.wrapping_sub(charged), Ordering::Relaxed);
        bytes
    }
}

struct Slot {
    entry: Box<dyn Any + Send>,
    charged_bytes: usize,
}

struct List {
    slots: LruCache<(TypeId, Digest), Slot>,
    counts: HashMap<TypeId, usize>,
    account: Arc<Account>,
}

impl List {
    fn release(&mut self, kind: TypeId, slot: &Slot) {
        self.account.replace(slot.charged_bytes, 0);
        self.counts.entry(kind).and_modify(|count| *count -= 1);
    }
}

/// Clones share the same entries.
#[derive(Clone)]
pub(crate) struct Store(Arc<Shared>);

struct Shared {
    lists: Mutex<[List; 2]>,
    bodies: Bodies,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Store")
    }
}

impl Default for Store {
    fn default() -> Self {
        Store::new(BYTES_MAX)
    }
}

impl Store {
    pub(crate) fn new(bytes_max: [usize; 2]) -> Self {
        let list = |bytes_max| List {
            slots: LruCache::unbounded(),
            counts: HashMap::new(),
            account: Arc::new(Account { bytes: AtomicUsize::new(0), bytes_max }),
        };
        Store(Arc::new(Shared { lists: Mutex::new(bytes_max.map(list)), bodies: Bodies::default() }))
    }

    /// Each access is a look-up or a short change.
    pub(crate) fn lock(&self) -> Entries<'_> {
        Entries(self.0.lists.lock())
    }

    /// Takes a response that has arrived. Those of keys and checks are hardly ever equal, so they share no bodies.
    pub(crate) fn response(&self, class: Class, chunked: Chunked) -> Arc<Response> {
        Arc::new(match class {
            Class::Lasting => Response::sharing(chunked, &self.0.bodies),
            Class::Bulk => Response::new(chunked),
        })
    }

    pub(crate) fn held(&self, response: Arc<Response>, meta: QueryMeta) -> Held {
        Held { response, meta, store: self.clone() }
    }
}

/// Exclusive access to the store. Dropping it enforces the limits.
pub(crate) struct Entries<'a>(MutexGuard<'a, [List; 2]>);

impl Entries<'_> {
    /// Counts as a use.
    pub(crate) fn get<T: Entry>(&mut self, key: &Key) -> Option<&mut T> {
        self.0[key.class as usize].slots.get_mut(&(TypeId::of::<T>(), key.id))?.entry.downcast_mut()
    }

    pub(crate) fn peek<T: Entry>(&mut self, key: &Key) -> Option<&mut T> {
        self.0[key.class as usize].slots.peek_mut(&(TypeId::of::<T>(), key.id))?.entry.downcast_mut()
    }

    pub(crate) fn insert<T: Entry>(&mut self, key: &Key, entry: T) -> &mut T {
        self.remove::<T>(key);
        let (list, kind) = (&mut self.0[key.class as usize], TypeId::of::<T>());
        *list.counts.entry(kind).or_default() += 1;
        let slot = Slot { entry: Box::new(entry), charged_bytes: list.account.replace(0, T::BYTES) };
        list.slots.get_or_insert_mut((kind, key.id), || slot).entry.downcast_mut().expect("the key names the type")
    }

    pub(crate) fn remove<T: Entry>(&mut self, key: &Key) -> Option<Box<T>> {
        let list = &mut self.0[key.class as usize];
        let slot = list.slots.pop(&(TypeId::of::<T>(), key.id))?;
        list.release(TypeId::of::<T>(), &slot);
        slot.entry.downcast().ok()
    }

    pub(crate) fn count<T: Entry>(&self) -> usize {
        self.0.iter().filter_map(|list| list.counts.get(&TypeId::of::<T>())).sum()
    }

    /// In each class, the least recently used entry comes first.
    pub(crate) fn all<T: Entry>(&self) -> impl DoubleEndedIterator<Item = (Key, &T)> {
        [Class::Lasting, Class::Bulk].into_iter().flat_map(|class| {
            let slots = self.0[class as usize].slots.iter().rev();
            slots.filter_map(move |((_, id), slot)| Some((Key { class, id: *id }, slot.entry.downcast_ref()?)))
        })
    }

    /// Lets an entry of this class have a response, unless that is too large.
    pub(crate) fn store(&self, class: Class, response: &Arc<Response>) -> Option<Stored> {
        let account = &self.0[class as usize].account;
        (response.body.len() <= RESPONSE_BYTES_MAX).then(|| Stored::new(Arc::clone(response), account))
    }
}

impl Drop for Entries<'_> {
    fn drop(&mut self) {
        for list in &mut *self.0 {
            while list.account.bytes.load(Ordering::Relaxed) > list.account.bytes_max
                && let Some(((kind, _), slot)) = list.slots.pop_lru()
            {
                list.release(kind, &slot);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::held::digest;

    struct Holder(Option<Stored>);

    impl Entry for Holder {}

    fn key(class: Class, name: impl ToString) -> Key {
        Key { class, id: digest(&[name.to_string().as_bytes()]) }
    }

    fn response(size: usize) -> Arc<Response> {
        Arc::new(Response::plain(vec![0; size].into()))
    }

    fn put(store: &Store, key: Key, response: &Arc<Response>) -> Held {
        let mut entries = store.lock();
        let stored = entries.store(key.class, response);
        entries.insert(&key, Holder(stored));
        store.held(Arc::clone(response), QueryMeta::default())
    }

    fn bytes(store: &Store, class: Class) -> usize {
        store.0.lists.lock()[class as usize].account.bytes.load(Ordering::Relaxed)
    }

    #[test]
    fn memory_is_bounded_and_entries_in_use_or_of_the_other_class_stay() {
        let (store, used, other) = (Store::new([100_000; 2]), key(Class::Bulk, "used"), key(Class::Lasting, "other"));
        for key in [used, other] {
            put(&store, key, &response(10));
        }
        for at in 0..500 {
            put(&store, key(Class::Bulk, at), &response(at * 20)).rendering("form").keep((), at % 7 * 3000);
            assert!(store.lock().get::<Holder>(&used).is_some(), "after {at} others");
            let bodies: usize =
                store.lock().all::<Holder>().flat_map(|(_, own)| &own.0).map(|own| own.body.len()).sum();
            assert!((bodies..=100_000).contains(&bytes(&store, Class::Bulk)));
        }
        assert!(store.lock().peek::<Holder>(&other).is_some());
    }

    #[test]
    fn a_shared_response_counts_once_and_only_while_an_entry_has_it() {
        let (store, shared, keys) = (Store::default(), response(10_000), [1, 2].map(|at| key(Class::Lasting, at)));
        let held = keys.map(|key| put(&store, key, &shared));
        assert_eq!(bytes(&store, Class::Lasting), 10_000 + 2 * Holder::BYTES);
        held[0].rendering("json").keep(7, 1000);
        assert_eq!(["json", "dns"].map(|form| held[1].rendering(form).kept()), [Some(7), None]);
        for key in keys {
            store.lock().remove::<Holder>(&key);
        }
        assert_eq!((bytes(&store, Class::Lasting), store.lock().count::<Holder>()), (0, 0));
    }

    #[test]
    fn a_large_response_displaces_few_others_and_a_huge_one_is_not_held() {
        let store = Store::default();
        for size in [10, BYTES_MAX[1], RESPONSE_BYTES_MAX + 1] {
            put(&store, key(Class::Bulk, size), &response(size));
        }
        assert_eq!(
            store.lock().all::<Holder>().map(|(_, own)| own.0.is_some()).collect::<Vec<_>>(),
            [true, true, false]
        );
    }

    #[test]
    fn the_renderings_of_a_response_are_bounded() {
        let store = Store::default();
        let held = put(&store, key(Class::Lasting, "a"), &response(10));
        for form in 0..100 {
            held.rendering(&form.to_string()).keep(form, 1000);
        }
        held.rendering("huge").keep(0, RESPONSE_BYTES_MAX);
        assert_eq!(["0", "99", "huge"].map(|form| held.rendering(form).kept()), [None, Some(99), None]);
        assert!(bytes(&store, Class::Lasting) < 20_000);
    }
}
