//! The key-value store: HTTP API.
mod history;
pub mod http;
mod key_name;
mod search;
