//! The log, the metrics and the profiles of this process. The agent and the built-in proxy share them.
//!
//! Not here: what is logged and measured. Other crates say that through `tracing` and `metrics`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

pub mod logbook;
pub mod profile;
pub mod telemetry;
