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

mod client;
pub mod features;
pub mod route;
pub mod rpc;
pub mod serve;
#[cfg(test)]
mod tests;
pub mod tokens;

pub use answers::CacheControl;

pub use crate::client::{Cached, ClientAnswers, Held, Leeway, Offline, Rendering};
pub use crate::features::coordinates::CoordinateBatches;
pub use crate::features::mirror::{Mirror, MirrorList, MirrorStatus};
pub use crate::features::replication::TableStatus;
pub use crate::route::federation::FederationSettings;
pub use crate::route::handle::Cluster;
pub use crate::route::local::{LocalServer, Settings};
pub use crate::route::read::{Answered, Read};
pub use crate::route::servers::{Datacenters, Servers};
pub use crate::route::timer::RPC_CALL_METRIC;
pub use crate::rpc::backoff::Backoff;
pub use crate::rpc::error::{Error, shortened};
pub use crate::rpc::method::{Arguments, Audited, Caching, Cost, HandledBy, MethodSpec, Owner, RateClass};
