//! The one route of every request to the server that answers it, and the methods that servers offer.
//!
//! Each folder uses only those before it: `rpc`, `route`, `tokens`, `client`, `features`, `serve`.
//!
//! Not here: raft and the local state (`server`), and gossip, which tells this crate about servers (`agent`).

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

mod client;
pub mod features;
pub mod route;
pub mod rpc;
pub mod serve;
#[cfg(test)]
mod tests;
pub mod tokens;

pub use answers::CacheControl;

pub use crate::client::{Answered, Cached, ClientAnswers, Held, Leeway, Offline, Rendering};
pub use crate::features::coordinates::CoordinateBatches;
pub use crate::features::mirror::{Mirror, MirrorList, MirrorStatus};
pub use crate::features::replication::TableStatus;
pub use crate::route::federation::FederationSettings;
pub use crate::route::handle::Route;
pub use crate::route::local::LocalServer;
pub use crate::route::read::Read;
pub use crate::route::servers::{Datacenters, Servers};
pub use crate::route::timer::RPC_CALL_METRIC;
pub use crate::rpc::backoff::Backoff;
pub use crate::rpc::error::{Error, shortened};
pub use crate::rpc::method::{Arguments, Audited, Caching, Cost, HandledBy, MethodSpec, Owner, RateClass};
pub use crate::serve::features::{Features, Settings};
pub use crate::serve::handle::Cluster;
