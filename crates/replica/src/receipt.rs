//! Applies the entries that carry the identity of a write.

use state::receipt::WriteId;
use state::{Command, Index, Outcome};

use crate::{Moment, Replica, Turn};

impl Replica {
    /// An entry without a command is a barrier: no earlier attempt of its write is applied after it.
    pub(crate) fn apply_once(
        &mut self,
        index: Index,
        (id, command): (WriteId, Option<Command>),
        is_observed: bool,
        now: Moment,
        turn: &mut Turn,
    ) -> Outcome {
        if let Err(skip) = self.state.admit_write(&id) {
            self.state.advance(index);
            return Outcome::Skipped(skip);
        }

        let outcome = command.map(|command| self.apply_command(index, command, is_observed, now, turn));
        self.state.advance(index);
        self.state.record_write(id, outcome.as_ref());
        self.tasks.receipt_made(index, now);
        outcome.unwrap_or(Outcome::Done)
    }
}
