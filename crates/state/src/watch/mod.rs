//! Streaming watches (`/v1/watch`): the changes of each command, a bounded history of them, and the rules for reading
//! from any position.
//!
//! Invariants:
//! - All servers derive the same [`Change`]s, in the same order, from a log entry. A [`Cursor`] is therefore valid on
//!   every server.
//! - Applying a [`Reader`]'s batches in order gives the selected part of the state, as far as the token may read it.
//! - A reader gets no change from before its token had its present permissions.
//! - A reader that cannot deliver every change since its cursor reports a [`Reset`] and starts over.
//!
//! Not here: waiting for changes (`agent`), and the text of events (`api`).

mod change;
pub(crate) mod epoch;
mod event_id;
mod history;
mod journal;
mod reader;
mod selection;
#[cfg(test)]
mod tests;

pub use self::change::{Change, Names};
pub use self::epoch::Epoch;
pub use self::event_id::{Event, EventId, Numbering};
pub use self::history::{Commit, History};
pub use self::journal::Journal;
pub use self::reader::{Batch, Cursor, Reader, Reset, Source, Stage};
pub use self::selection::{Kind, Selection, Selector, SelectorMap};
