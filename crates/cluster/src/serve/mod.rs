//! Puts a server together (`features.rs`), and has the entrances: for this agent (`handle.rs`), for RPC (`dispatch.rs`)
//! and for gRPC.

mod archive;
mod audit;
pub mod checkup;
mod dispatch;
mod enrollment;
pub(crate) mod features;
mod follower_watch;
mod grpc;
pub(crate) mod handle;
mod leading;
mod legacy_acl;
mod method;
mod operator;
mod read;
mod reuse;
mod serve_query;
mod shadow;
mod state_methods;
#[cfg(test)]
mod tests;
mod views;

pub use self::dispatch::Dispatcher;
pub use self::method::{Call, Method, Methods};
