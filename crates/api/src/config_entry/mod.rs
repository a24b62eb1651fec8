//! Config entries: HTTP API.
pub mod http;
