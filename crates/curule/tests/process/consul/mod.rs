//! Real Consul, and what it has written or sent.

mod consul_versions;
mod export;
mod import;
mod migration;
mod takeover;
