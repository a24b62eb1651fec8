//! Decides whether an attempt that has no response yet stays at its server. This module is pure, and `sim` runs it.
//!
//! Invariants:
//! - A write that was sent without an identity stays for as long as its connection is open.
//! - An attempt moves only to a server that has just answered. The others may be frozen too, and answer when they thaw.

use std::net::SocketAddr;
use std::time::Duration;

use super::Detector;
use crate::route::router::{Contact, Router, View};

/// A large write delays the pings behind it. It gets this long for each KiB, so that a slow link does not carry it twice.
const UPLOAD_PER_KIB: Duration = Duration::from_millis(16);
/// The holder of a lock watches its key. If it is cut off, that query must fail before the lock delay of 15 s has passed.
/// A frozen server ends no session, so the query may stay there.
const WATCH_GRACE: Duration = Duration::from_secs(7);

/// An attempt without a response. The times are those of the [`Detector`].
#[derive(Debug, Clone, Copy)]
pub struct Waiting {
    pub server: SocketAddr,
    pub began: Duration,
    /// When it became slow, or its server suspect.
    pub since: Duration,
    /// The size of a write that may have been sent.
    pub sent_bytes: Option<usize>,
    pub is_connected: bool,
    /// Its caller prefers an error to waiting for a server that gossip has given up.
    pub has_fallback: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Ask again after news from the detector, or at this time.
    Stay(Option<Duration>),
    /// There is a better server, or a new connection to this one.
    Move,
    /// The attempt fails.
    GiveUp,
}

impl Waiting {
    #[must_use]
    pub fn verdict(&self, router: &Router, view: View<'_>, detector: &Detector, now: Duration) -> Verdict {
        let at = |time, verdict| if now < time { Verdict::Stay(Some(time)) } else { verdict };
        let is_lost = router.is_lost(view, self.server);
        let is_client = matches!(view, View::Client(_));

        if self.sent_bytes.is_some() && !router.plan().has_identity {
            return Verdict::Stay(None);
        }
        if is_lost && (self.has_fallback || !is_client) {
            return Verdict::GiveUp;
        }

        let has_choice = is_client || matches!(view, View::Datacenter(_));
        let has_better = has_choice && detector.has_better(self.server, self.since);
        if router.may_move() && (has_better || detector.has_reconnected(self.server, self.began)) {
            let kib = u32::try_from(self.sent_bytes.unwrap_or(0) >> 10).unwrap_or(u32::MAX);
            return at(self.began + UPLOAD_PER_KIB * kib, Verdict::Move);
        }

        if !is_client || detector.contact(self.server) != Contact::Unreachable {
            Verdict::Stay(None)
        } else if !self.is_connected {
            at(self.began + router.dial_patience(), Verdict::GiveUp)
        } else if is_lost && !router.plan().blocks.is_zero() {
            at(self.since + WATCH_GRACE, Verdict::GiveUp)
        } else {
            Verdict::Stay(None)
        }
    }
}
