//! Decides whether an attempt that has no response yet stays at its server. This module is pure, and `sim` runs it.
//!
//! Invariants:
//! - A write that was sent without an identity stays for as long as its connection is open.
//! - An attempt moves only to a server that has just answered. The others may be frozen too, and answer when they thaw.

use std::net::SocketAddr;
use std::time::Duration;

use super::Detector;
use crate::route::router::{Contact, Router, View};

/// On a slow link, a larger write delays the pings behind it for any time. So only new connections tell about its server.
const SMALL_BYTES_MAX: usize = 4096;
const NEW_CONNECTION_WAIT: Duration = Duration::from_secs(3);
/// The silence, the probe of the port, and a ping with a new TLS connection take about this many round trips.
const NEW_CONNECTION_TRIPS: u32 = 10;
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
        let is_cut_off = router.watches_lost_leader(view) && detector.contact(self.server) == Contact::Unreachable;
        if is_cut_off || is_lost && (self.has_fallback || !is_client) {
            return Verdict::GiveUp;
        }

        let has_choice = is_client || matches!(view, View::Datacenter(_));
        let has_better = has_choice && detector.has_better(self.server, self.since);
        let has_reconnected = detector.has_reconnected(self.server, self.began);
        if router.may_move() && (has_better || has_reconnected) {
            let may_be_uploading = self.sent_bytes > Some(SMALL_BYTES_MAX) && !is_lost;
            let wait = NEW_CONNECTION_WAIT + NEW_CONNECTION_TRIPS * detector.round_trip();
            return match (may_be_uploading, has_reconnected) {
                (false, _) => Verdict::Move,
                (true, false) => at(self.since.max(detector.silent_since(self.server)) + wait, Verdict::Move),
                (true, true) => Verdict::Stay(None),
            };
        }

        if !is_client || detector.contact(self.server) != Contact::Unreachable {
            Verdict::Stay(None)
        } else if !self.is_connected && self.sent_bytes.is_none() {
            at(self.began + router.dial_patience(), Verdict::GiveUp)
        } else if is_lost && !router.plan().blocks.is_zero() {
            at(self.since + WATCH_GRACE, Verdict::GiveUp)
        } else {
            Verdict::Stay(None)
        }
    }
}
