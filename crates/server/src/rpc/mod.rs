//! What is said on the servers' RPC port: every query and command as the reference's method carries it, both ways
//! (protocols.md A3–A5).
//!
//! Always true: a query has one form on the wire, which both sides share ([`RpcQuery`]); whoever does not lead hands what
//! only the leader may answer on as it came, without reading it.
//!
//! Not here: connections (`net::rpc`); methods that are about the agent rather than the state ([`Methods::new`] takes them).

mod archive_stream;
mod ask;
mod commands;
mod config_entries;
mod datacenters;
mod dispatch;
mod enrollment;
mod envelope;
mod grpc_methods;
mod mesh;
mod method;
mod queries;
mod state_methods;
#[cfg(test)]
mod tests;

pub use self::ask::{Hold, RpcClient, unpack};
pub use self::commands::method as method_of;
pub use self::datacenters::{Datacenters, WanServer};
pub use self::dispatch::Dispatcher;
pub use self::enrollment::{AUTO_CONFIG, AUTO_ENCRYPT};
pub(crate) use self::envelope::Meta;
pub use self::envelope::{Fields, RpcQuery};
pub use self::method::{By, Call, Method, Methods};
