//! The live migration from Consul's servers.

pub mod http;
