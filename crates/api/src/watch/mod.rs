//! Streaming watches: HTTP API.

mod events;
pub mod http;
