//! Materialized views of large health responses. A change of one instance encodes and sends only that row.
//!
//! Invariants: a view is brought up to date by the read that uses it, so writes do no work for it. All tokens that use a
//! view may see all of it. Other reads run the query.

#[cfg(test)]
mod tests;
mod view;

use std::any::Any;
use std::sync::Arc;

use acl::{Authorizer, Secret};
use lru::LruCache;
use parking_lot::Mutex;
use server::{AnyAnswer, AnyQuery, Server};
use state::health::{HealthServiceNodes, Rows};
use state::{Found, Index, ReadSet, State};

pub(super) use self::view::View;

/// A service with up to this many instances is cheap to encode again.
const SMALL_SERVICE_MAX: usize = 64;
/// Above it, the views that were used least recently are dropped. The last one stays.
const BYTES_MAX: usize = 32 << 20;

type Slot = Arc<Mutex<Option<View>>>;

/// The lock is held only to find a view and to count its size. Each view has its own for updates.
pub(crate) struct Views(Mutex<Slots>);

struct Slots {
    /// Each view with its size, by the encoded query.
    by_query: LruCache<Vec<u8>, (Slot, usize)>,
    bytes: usize,
}

impl Default for Views {
    fn default() -> Self {
        Views(Mutex::new(Slots { by_query: LruCache::unbounded(), bytes: 0 }))
    }
}

impl Views {
    pub(super) fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// Reads the current view. `None` if this token must run the query.
    pub(super) fn read<T>(
        &self,
        server: &Server,
        Viewed(rows): &Viewed,
        args: &[u8],
        may: &dyn Authorizer,
        read: impl FnOnce(&View) -> T,
    ) -> Option<T> {
        let slot = Arc::clone(&self.0.lock().by_query.get_or_insert_ref(args, Default::default).0);
        let mut locked = slot.lock();

        // Under the lock, so that a view never goes back.
        let (state, history) = server.state_with_short_history();
        *locked = match locked.take() {
            Some(view) => view.updated(rows, &state, &history).ok(),
            None => View::new(rows, &state, &history).ok(),
        };
        self.0.lock().set_size(args, args.len() + locked.as_ref().map_or(0, View::memory));

        let view = locked.as_ref().filter(|view| view.is_open_to(rows, may))?;
        server.count_health_query(rows.query(), view.is_empty());
        Some(read(view))
    }
}

impl Slots {
    fn set_size(&mut self, args: &[u8], bytes: usize) {
        let Some((_, size)) = self.by_query.peek_mut(args) else { return };
        self.bytes = self.bytes + bytes - std::mem::replace(size, bytes);

        while self.bytes > BYTES_MAX && self.by_query.len() > 1 {
            self.bytes -= self.by_query.pop_lru().map_or(0, |(_, (_, size))| size);
        }
    }
}

/// A query that a view can answer. Running it gives only the index, so a read can block on it cheaply.
pub(super) struct Viewed(Rows);

impl Viewed {
    pub(super) fn of(query: &dyn Any, server: &Server, may: &dyn Authorizer) -> Option<Self> {
        let rows = query.downcast_ref::<HealthServiceNodes>()?.by_rows(&server.state(), SMALL_SERVICE_MAX)?;
        rows.are_open_to(may).then_some(Viewed(rows))
    }
}

impl AnyQuery for Viewed {
    fn own_token(&self, _: &State) -> Option<Secret> {
        None
    }

    fn lists(&self) -> Option<&[u8]> {
        None
    }

    fn drifted_index(&self, _: &State) -> Index {
        Index(0)
    }

    fn execute(&self, state: &State, seen: &mut ReadSet, _: &dyn Authorizer) -> Result<Found<AnyAnswer>, state::Error> {
        Ok(Found { index: self.0.index(state, seen), answer: AnyAnswer::new(()), filtered: false })
    }
}
