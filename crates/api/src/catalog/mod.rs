//! The catalog: HTTP API and commands.
pub mod cli;
pub mod http;
pub(crate) mod meter;
