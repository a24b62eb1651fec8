//! User events: HTTP API.
pub mod http;
