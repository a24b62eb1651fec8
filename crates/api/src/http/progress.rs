//! State that a connection's reader, its timer and its requests share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Clones share their state; each connection has its own.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<Shared>);

#[derive(Default)]
struct Shared {
    body_length: AtomicU64,
    has_bytes: AtomicBool,
    was_used: AtomicBool,
}

/// The length is unknown: no request was read, or its head does not say.
const UNKNOWN: u64 = u64::MAX;

impl Progress {
    /// Call this for each request before its body is read. `None` means that the head does not give the length.
    pub(super) fn set_body_length(&self, length: Option<u64>) {
        self.0.body_length.store(length.unwrap_or(UNKNOWN), Ordering::Relaxed);
    }

    /// The length of the current request's body.
    pub(super) fn body_length(&self) -> Option<u64> {
        Some(self.0.body_length.load(Ordering::Relaxed)).filter(|length| *length != UNKNOWN)
    }

    /// Starts waiting for the next request.
    pub(super) fn await_bytes(&self) {
        self.0.has_bytes.store(false, Ordering::Relaxed);
    }

    /// The client has sent something.
    pub(super) fn note_bytes(&self) {
        self.0.has_bytes.store(true, Ordering::Relaxed);
        self.0.was_used.store(true, Ordering::Relaxed);
    }

    /// Whether the client has ever sent something.
    pub(super) fn was_used(&self) -> bool {
        self.0.was_used.load(Ordering::Relaxed)
    }

    /// Whether the client has sent something since [`Progress::await_bytes`].
    pub(super) fn has_bytes(&self) -> bool {
        self.0.has_bytes.load(Ordering::Relaxed)
    }
}
