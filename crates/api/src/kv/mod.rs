//! The key-value store: HTTP API and commands.
pub mod cli;
pub mod http;
mod key_name;
mod search;
