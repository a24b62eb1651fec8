//! Cluster peering.
pub mod http;
