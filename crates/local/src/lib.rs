//! The services and checks of one agent, as a state machine.
//!
//! [`Local`] is the value that readers see. A [`change::Change`] is validated on a copy of it, and replaces it as a whole.
//! [`owner::Owner`] orders the changes, and returns their effects: files to write, checks to run, calls to the catalog, and
//! answers. [`store::Store`] writes the files so that a crash leaves a state that has existed.
//!
//! Invariants:
//! - A check never exists without its service, and a service never lacks a check that it was given.
//! - A registration takes effect after it was stored. Everything else takes effect even if it cannot be stored.
//! - A result of a check never waits for the disk.
//! - While servers answer, a change is answered after the catalog has it.
//!
//! Not here: running checks, the disk and the network (`agent`).

pub mod change;
pub mod check;
mod id;
pub mod mistakes;
pub mod owner;
mod records;
pub mod service;
mod settings;
mod sidecar;
pub mod store;
pub mod sync;

use std::time::Duration;

pub use crate::records::{Health, Local, LocalCheck, LocalService, Source};
pub use crate::settings::Settings;

/// What the rules need from the outside at each step.
#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    /// The monotonic time since the agent has started.
    pub uptime: Duration,
    /// Seconds since 1970. Only the stored status of TTL checks uses them.
    pub unix_seconds: i64,
    /// A random number from 0 to 1, which spreads the timers of many agents.
    pub jitter: f64,
}
