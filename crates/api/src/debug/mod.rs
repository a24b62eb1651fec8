//! The profiles of a running agent: HTTP API.
pub mod http;
