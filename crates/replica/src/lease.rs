//! The leader lease: how long a leader may serve reads without contacting its peers.
//!
//! Invariants: while [`Lease::holds`], no other server leads. A server gives up its lease before it sends any message
//! that could let another one lead.
//!
//! Raft dissertation, section 6.4.1, with four rules of our own:
//! - A lease counts from the moment at which the heartbeats were *sent*.
//! - A follower that answers a heartbeat pledges not to vote for a time that the heartbeat names. So a lease can be much
//!   shorter than an election timeout.
//! - A server that has just started does not vote until every lease that it may have helped to grant before is over.
//! - A leader that has once begun to hand over has no lease for the rest of its term, since the other server may start
//!   an election at any time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::Moment;

/// Read by all request handlers, written by the replica.
#[derive(Debug, Clone, Default)]
pub struct Lease(Arc<AtomicU64>);

impl Lease {
    /// Whether this server is the only leader at this moment.
    #[must_use]
    pub fn holds(&self, now: Moment) -> bool {
        self.0.load(Ordering::Acquire) > now.0
    }

    pub(crate) fn extend(&self, until: Moment) {
        self.0.fetch_max(until.0, Ordering::AcqRel);
    }

    pub(crate) fn revoke(&self) {
        self.0.store(0, Ordering::Release);
    }
}
