//! The catalog: HTTP API.
pub mod http;
pub(crate) mod meter;
mod timeline;
