//! The way of every request to the server that answers it, and the methods that servers offer.

pub mod auth_method;
pub mod ca;
mod cache;
mod coordinates;
mod digest;
pub mod endpoint;
mod error;
mod failover;
mod federation;
mod handle;
pub mod limits;
mod local;
pub mod lookup;
mod mirror;
mod operator;
mod read;
mod replication;
mod retry;
mod routing;
pub mod rpc;
mod servers;
mod streaming;
mod target;
#[cfg(test)]
mod tests;
mod timer;
pub mod versions;

pub use crate::cache::{CacheControl, Cached};
pub use crate::coordinates::CoordinateBatches;
pub use crate::error::Error;
pub use crate::federation::Federation;
pub use crate::handle::{Cluster, had_no_effect, remote_address};
pub use crate::local::LocalServer;
pub use crate::mirror::{Mirror, MirrorList, MirrorStatus};
pub use crate::read::Read;
pub use crate::replication::{ReplicationSettings, TableStatus};
pub use crate::routing::RemoteServer;
pub use crate::servers::Servers;
pub use crate::target::Target;
pub use crate::timer::RPC_CALL_METRIC;
