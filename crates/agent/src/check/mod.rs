//! Health checks: one file per kind, and what they share.
//!
//! A check is written as a [`definition::CheckType`], becomes a [`probe::Probe`] (or a [`ttl::Ttl`], or an
//! [`alias::Alias`]), is run by a [`runner::Runner`], and its results pass [`thresholds::Thresholds`] before they are
//! reported.
//!
//! Invariants: a run ends within its check's timeout, keeps no more output than its limit, and leaves nothing behind
//! when its future is dropped; output texts are Consul's.
//! Not here: which checks exist, where they are stored, and notifications of changes (see `local`).

pub mod alias;
pub mod docker;
pub mod grpc;
mod h2_link;
pub mod h2ping;
pub mod http;
pub mod os_service;
pub mod probe;
pub mod runner;
pub(crate) mod running;
pub mod script;
pub mod tcp;
pub mod ttl;
pub mod udp;

#[cfg(test)]
mod stand_in;

use ::local::check::{INTERVAL_MIN, Status, Verdict, definition, output, thresholds};

/// The result of a check, for the local state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub check_id: String,
    pub status: Status,
    pub output: String,
}
