//! The protocol of the server RPC port: encodes and decodes every query and command as the matching Consul RPC method.
//!
//! Invariants: client and server share one wire encoding per query ([`RpcQuery`]); followers forward leader-only
//! requests unchanged, without decoding them.
//!
//! Not here: connections (`net::rpc`) and the agent's methods, which are passed to [`Methods::new`].

pub(crate) mod archive_pieces;
mod archive_stream;
mod archive_upload;
mod client;
mod commands;
mod config_entries;
mod consoles;
mod discovery;
mod dispatch;
mod enrollment;
mod envelope;
mod legacy_acl;
mod mesh;
mod method;
mod queries;
mod query_specs;
mod serve_query;
mod service_config;
mod state_methods;
#[cfg(test)]
mod tests;
mod tokens;

pub(crate) use self::archive_stream::{RESTORE_ARCHIVE, SAVE_ARCHIVE};
pub(crate) use self::archive_upload::Rewindable;
pub use self::client::RpcClient;
pub(crate) use self::client::{unfit, unpack};
pub(crate) use self::commands::{pack, spec_of};
pub(crate) use self::config_entries::{unwrapped, with_fields};
pub use self::discovery::Discovery;
pub use self::dispatch::Dispatcher;
pub use self::enrollment::{AUTO_CONFIG, AUTO_ENCRYPT};
pub use self::envelope::{AnyRpcQuery, Fields, RpcQuery};
pub(crate) use self::envelope::{Meta, Options};
pub(crate) use self::method::unreadable;
pub use self::method::{Call, Method, Methods};
pub use self::query_specs::DeclaredQuery;
pub(crate) use self::query_specs::decoder_of_reused;
pub(crate) use self::serve_query::in_turns;
pub use self::state_methods::LIST_DATACENTERS;
pub(crate) use self::state_methods::{LEADER, PEERS, PING, RAFT_STATS, RENEW};
