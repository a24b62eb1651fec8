//! The one route of every request to the server that answers it, and the methods that servers offer.
//!
//! A method is declared once (`method.rs`). [`Cluster`] puts a request into the loop of `call.rs`, which asks the pure
//! router (`route.rs`) where each attempt goes. [`LocalServer`] executes what arrives here.
//!
//! Invariants: rate limits and tokens are handled on that route, for HTTP, DNS, RPC and gRPC alike. A write that may
//! have been executed is never sent again. An error has the same kind and text on every agent (`error.rs`).
//!
//! Not here: raft and the local state (`server`), and gossip, which tells this crate about servers (`agent`).

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

pub mod audit;
pub mod auth_method;
mod backoff;
pub mod backups;
pub mod ca;
mod call;
mod catch_up;
pub mod checkup;
mod client;
mod coordinates;
pub mod deregistration;
mod digest;
pub mod endpoint;
mod error;
pub mod external;
mod failover;
mod federation;
mod federation_state;
pub mod follow;
mod freshness;
pub mod grpc;
mod handle;
mod leading;
pub mod limits;
mod local;
pub mod lookup;
mod method;
pub mod migration;
mod mirror;
mod operator;
pub mod peering;
mod read;
mod replication;
mod reuse;
pub mod route;
pub mod rpc;
mod servers;
mod streaming;
#[cfg(test)]
mod tests;
mod timer;
pub mod unsynced;
pub mod versions;

pub use answers::CacheControl;

pub use crate::backoff::Backoff;
pub use crate::client::{Cached, ClientAnswers, Held, Leeway, Offline, Rendering};
pub use crate::coordinates::CoordinateBatches;
pub use crate::error::{Error, shortened};
pub use crate::federation::FederationSettings;
pub use crate::handle::Cluster;
pub use crate::local::{LocalServer, Settings};
pub use crate::method::{Arguments, Audited, Caching, Cost, HandledBy, MethodSpec, Owner, RateClass};
pub use crate::mirror::{Mirror, MirrorList, MirrorStatus};
pub use crate::read::{Answered, Read};
pub use crate::replication::TableStatus;
pub use crate::servers::{Datacenters, Servers};
pub use crate::timer::RPC_CALL_METRIC;
