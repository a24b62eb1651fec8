//! Feature gates.
pub mod cli;
pub mod http;
