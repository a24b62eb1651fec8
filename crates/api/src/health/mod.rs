//! Health: HTTP API.

mod explain;
pub mod http;
mod summary;
