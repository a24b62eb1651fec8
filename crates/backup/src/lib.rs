//! Backups: stores snapshot archives in a directory or a bucket, verifies them, and deletes old ones.
//!
//! Invariants:
//! - An archive gets the name of a backup only after all its records were decoded.
//! - Old backups are deleted only after a new one was read back from its target.
//! - Only files with the name of a backup are deleted.
//! - Archives are streamed, so memory does not grow with their size.
//!
//! Not here: when to back up. Servers decide that in `cluster::backups`, and `snapshot agent` in `cli`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

mod archive;
mod bucket;
mod config;
mod directory;
pub mod encryption;
mod name;
mod target;
#[cfg(test)]
mod tests;
mod transport;

pub use crate::archive::{Pieces, load};
pub use crate::config::{Config, Schedule};
pub use crate::name::Backup;
pub use crate::target::Target;
