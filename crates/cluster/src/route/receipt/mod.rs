//! Gives each write an identity, so that it can be repeated without a second effect. docs/reference/writes.md follows one.
//!
//! Invariants: only the origin of a write repeats it. A server that forwards one reports an unknown outcome at once.
//!
//! Not here: the table of receipts (`state::receipt`).

pub(crate) mod leader;
pub(crate) mod origin;
mod repeats;

pub use self::repeats::{Next, Repeats};
