//! Decides what the origin of a write does after its router has given up. This module is pure, and `sim` runs it.
//!
//! Invariants: once an attempt may have been executed, the write keeps its identity, and never fails with an error that
//! says that nothing was written.

use std::time::Duration;

use crate::{Backoff, Error};

const BACKOFF: Backoff = Backoff::millis(5, 1000);
/// A request that ends each connection must not go on for long.
const REPEATS_MAX: u32 = 12;
/// A follower that has missed a restore hands out an index that is refused again.
const RENAMES_MAX: u32 = 3;

/// What follows a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Send the next attempt after this pause.
    Repeat(Duration),
    /// Nothing was executed. Start again with a new index. If that has not helped before, a copy of this process may have
    /// used the same numbers.
    Rename {
        needs_new_origin: bool,
    },
    /// Nothing was executed. Start again with an identity for this datacenter.
    Redirect(String),
    /// Nothing was executed. Send the write once, without an identity.
    SendUnnamed,
    Fail(Error),
}

/// The failures of one write so far.
#[derive(Debug, Default)]
pub struct Repeats {
    repeats: u32,
    renames: u32,
    /// The error of the last attempt whose outcome is unknown.
    unknown: Option<Error>,
}

impl Repeats {
    /// The number of the next attempt.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.repeats
    }

    /// `jitter` is a random number from 0 to 1.
    pub fn after(&mut self, error: Error, has_time: bool, jitter: f64) -> Next {
        let unknown = match (error, self.unknown.take()) {
            // The server has ruled out that an earlier attempt is executed in its datacenter.
            (Error::OwnedBy(datacenter), _) => return self.start_again(Next::Redirect(datacenter)),
            (Error::OutdatedIdentity, None) => {
                return self.start_again(Next::Rename { needs_new_origin: self.renames == RENAMES_MAX - 1 });
            }
            (unknown @ (Error::Interrupted(_) | Error::LeadershipLost), _)
            | (Error::Busy | Error::RateLimited(_), Some(unknown)) => unknown,
            (error, Some(unknown)) if precedes_lookup(&error) => return Next::Fail(unknown),
            (error, _) => return Next::Fail(error),
        };
        if !has_time || self.repeats == REPEATS_MAX {
            return Next::Fail(unknown);
        }

        self.unknown = Some(unknown);
        self.repeats += 1;
        Next::Repeat(BACKOFF.pause(self.repeats, jitter))
    }

    fn start_again(&mut self, next: Next) -> Next {
        self.renames += 1;
        if self.renames > RENAMES_MAX { Next::SendUnnamed } else { next }
    }
}

/// Whether this error says nothing about the earlier attempts.
fn precedes_lookup(error: &Error) -> bool {
    error.is_unavailable() || matches!(error, Error::OutdatedIdentity | Error::AuditFailed | Error::Unsupported(_))
}
