//! Feature gates.
pub mod http;
