//! Snapshots: HTTP API.
pub mod http;
