//! The mesh gateways of federated datacenters.
pub mod http;
