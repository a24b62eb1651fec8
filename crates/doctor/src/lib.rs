//! Answers "is anything wrong, and what do I do?": [`examine`] turns [`facts`] into a [`Report`].
//!
//! Invariants: a healthy cluster has no findings. A fact that is missing never counts as healthy: it is listed as
//! unchecked.
//!
//! Not here: collecting the facts and applying ACLs to them (`agent::features::checkup`).
//!
//! A new finding is a row in `kinds.rs`, a rule in `rules/`, and a row in docs/operate/doctor.md.

pub mod facts;
pub mod kinds;
mod report;
mod rules;
#[cfg(test)]
mod tests;

pub use crate::report::{Finding, LastBackup, Report, Status, Unchecked};
pub use crate::rules::{Exclusion, examine, excluded};
