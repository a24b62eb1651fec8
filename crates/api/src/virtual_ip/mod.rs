//! Virtual IPs.
pub mod http;
