//! Network coordinates: HTTP API.
pub mod http;
