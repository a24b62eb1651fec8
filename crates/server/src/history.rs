//! Records recent changes for streaming watches, and lets them read those changes.
//!
//! Every server records all the time, also while it replays its log at startup, because a client may resume on any
//! server. The history is small unless this server has streams.
//!
//! Invariants: a change is recorded before its state is published, and is read only afterwards. Readers take no lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use acl::Authorizer;
use arc_swap::ArcSwap;
use state::watch::{Commit, History};
use state::{Applied, State};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::{Server, now};

/// The size of the history on a server with streams.
const BYTES_MAX: usize = 32 << 20;
/// The size on other servers: enough for the streams of a failed server to continue here.
const IDLE_BYTES_MAX: usize = 2 << 20;
/// How long the history stays large after the last stream, so that its client can come back.
const LINGER_NS: u64 = 15 * 60 * 1_000_000_000;

/// The history as readers see it.
#[derive(Default)]
pub(crate) struct Published {
    history: ArcSwap<History>,
    is_in_use: AtomicBool,
    last_used_ns: AtomicU64,
    new_state: Notify,
}

impl Published {
    /// Call after publishing a state.
    pub(crate) fn wake_readers(&self) {
        self.new_state.notify_waiters();
    }
}

/// The writing side, owned by the replica's thread.
#[derive(Default)]
pub(crate) struct Recorder {
    history: History,
    /// The term of the last applied entry.
    term: u64,
    published: Arc<Published>,
}

impl Recorder {
    pub(crate) fn published(&self) -> Arc<Published> {
        Arc::clone(&self.published)
    }

    pub(crate) fn record(&mut self, state: &State, applied: &Applied) {
        let changes = state.changes(applied);
        if changes.is_empty() {
            return self.note_epoch(state);
        }
        let Published { history, is_in_use, last_used_ns, .. } = &*self.published;
        let bytes_max = if is_in_use.load(Ordering::Acquire) { BYTES_MAX } else { IDLE_BYTES_MAX };
        if self.history.push(Commit { index: applied.index, changes: changes.into() }, bytes_max) {
            history.store(Arc::new(self.history.clone()));
            // Checked only here, so that most writes do not read the clock.
            if bytes_max == BYTES_MAX && now().0.saturating_sub(last_used_ns.load(Ordering::Relaxed)) > LINGER_NS {
                is_in_use.store(false, Ordering::Relaxed);
            }
        }
    }

    /// Starts over, because the state was replaced.
    pub(crate) fn restart(&mut self, state: &State, term: u64) {
        (self.history, self.term) = (History::starting_at(state.applied()), term);
        self.history.note_epoch(state.applied(), state.epoch(term));
        self.published.history.store(Arc::new(self.history.clone()));
    }

    pub(crate) fn begin_term(&mut self, state: &State, term: u64) {
        self.term = term;
        self.note_epoch(state);
    }

    fn note_epoch(&mut self, state: &State) {
        if self.history.note_epoch(state.applied(), state.epoch(self.term)) {
            self.published.history.store(Arc::new(self.history.clone()));
        }
    }
}

impl Server {
    /// The newest published state, and a history that reaches at least as far.
    #[must_use]
    pub fn state_with_history(&self) -> (Arc<State>, Arc<History>) {
        let published = &self.shared.history;
        published.last_used_ns.store(now().0, Ordering::Relaxed);
        published.is_in_use.store(true, Ordering::Release);
        self.state_with_short_history()
    }

    /// The same for a reader that can do without the history. It does not make the history grow.
    #[must_use]
    pub fn state_with_short_history(&self) -> (Arc<State>, Arc<History>) {
        let state = self.state();
        (state, self.shared.history.history.load_full())
    }

    /// Completes once a state is published after this call.
    pub fn next_state(&self) -> Notified<'_> {
        self.shared.history.new_state.notified()
    }

    /// See [`state::watch::Source::scope`].
    #[must_use]
    pub fn watch_scope(&self, may: &dyn Authorizer) -> u64 {
        may.read_fingerprint().and(&self.shared.position.borrow().configuration.cluster.to_le_bytes()).0
    }
}
