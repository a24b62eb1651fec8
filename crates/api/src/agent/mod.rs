//! The agent itself: HTTP API.
pub mod http;
