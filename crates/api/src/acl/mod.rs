//! Access control: HTTP API.

pub mod http;
