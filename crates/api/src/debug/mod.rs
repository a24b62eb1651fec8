//! Diagnosing a running agent: its profiles, and the command that records them with its logs and metrics.
mod bundle;
pub mod cli;
pub mod http;
