//! The key-value store: HTTP API.
pub mod http;
mod key_name;
mod search;
