//! Discovery chains.
pub mod http;
