//! What a server does beyond reading and writing its state. Each module is one feature.

pub mod autopilot;
pub mod backups;
pub mod ca;
pub(crate) mod coordinates;
pub mod deregistration;
pub(crate) mod digest;
pub mod external;
pub(crate) mod failover;
pub mod feature_gate;
pub mod federation_state;
mod freshness;
mod history;
mod intention;
pub mod member;
pub mod migration;
pub(crate) mod mirror;
pub mod peering;
pub mod raft;
mod readable;
pub mod replication;
pub(crate) mod streaming;
pub mod unsynced;
mod virtual_ip;
