//! Dates the changes in the history of keys that have no time, and drops those that are too old.

use state::Command;

use super::TaskContext;

/// Changes that become too old close together are dropped together.
const PAUSE_MIN_NS: i64 = 1_000_000_000;
/// The wall clock may jump.
const PAUSE_MAX_NS: i64 = 60 * 1_000_000_000;
/// An upkeep may have left work for the next one, but writes come first.
pub(super) const CONTINUE_NS: i64 = 20_000_000;

/// The command that is due, and the pause until the next look.
pub(super) fn due(look: &TaskContext<'_>) -> (Option<Command>, i64) {
    if let Some(upkeep) = look.state.history_upkeep(look.wall) {
        return (Some(Command::KeyHistory(upkeep)), CONTINUE_NS);
    }
    let due = look.state.history_next_due(look.wall);
    (None, due.map_or(i64::MAX, |due| due.since(&look.wall).0.clamp(PAUSE_MIN_NS, PAUSE_MAX_NS)))
}
