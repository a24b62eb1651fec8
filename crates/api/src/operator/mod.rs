//! Operator tools: HTTP API.
pub mod http;
