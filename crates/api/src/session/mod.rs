//! Sessions: HTTP API.
pub mod http;
mod restarts;
