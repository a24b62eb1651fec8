//! Marks this leader's part of the log with a random number (see [`state::watch::Epoch`]).

use state::{Command, Level};

use super::TaskContext;

/// Servers of lower levels could store the number. But they would put it into archives for Consul 1.8, and reset the
/// streams that resume on them.
pub(super) fn missing(look: &TaskContext<'_>) -> Option<Command> {
    look.state.begin_epoch(look.seed).filter(|_| look.state.level() >= Level::CONFIG_ENTRIES)
}
