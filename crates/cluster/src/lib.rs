//! The way of every request to the server that answers it, and the methods that servers offer.

pub mod auth_method;
mod backoff;
pub mod ca;
mod cache;
mod call;
mod coordinates;
mod digest;
pub mod endpoint;
mod error;
mod failover;
mod federation;
pub mod follow;
pub mod grpc;
mod handle;
mod leading;
pub mod limits;
mod local;
pub mod lookup;
mod method;
mod mirror;
mod operator;
mod read;
mod replication;
pub mod route;
pub mod rpc;
mod servers;
mod streaming;
#[cfg(test)]
mod tests;
mod timer;
pub mod versions;

pub use crate::backoff::Backoff;
pub use crate::cache::{CacheControl, Cached};
pub use crate::coordinates::CoordinateBatches;
pub use crate::error::Error;
pub use crate::federation::FederationSettings;
pub use crate::handle::Cluster;
pub use crate::local::{LocalServer, Settings};
pub use crate::method::{HandledBy, MethodSpec, Owner, RateClass};
pub use crate::mirror::{Mirror, MirrorList, MirrorStatus};
pub use crate::read::Read;
pub use crate::replication::TableStatus;
pub use crate::servers::{Datacenters, Servers};
pub use crate::timer::RPC_CALL_METRIC;
