//! Marks this leader's part of the log with a random number (see [`state::watch::Epoch`]).
//!
//! Invariants: the number precedes each client's write of the term. Two histories may have the same term, and look equal
//! until then. A write in that part would count as known to both, and could be given up.

use state::{Command, Level};

use super::TaskContext;
use crate::leadership::mix;

/// Servers of lower levels could store the number. But they would put it into archives for Consul 1.8, and reset the
/// streams that resume on them.
pub(super) fn missing(look: &TaskContext<'_>) -> Option<Command> {
    let number = mix(mix(look.seed ^ look.leader) ^ look.last_term);
    look.state.begin_epoch(number).filter(|_| look.state.level() >= Level::CONFIG_ENTRIES)
}
