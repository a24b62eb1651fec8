//! Streaming watches: HTTP API.

mod blocked;
mod events;
pub mod http;
