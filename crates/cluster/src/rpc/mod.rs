//! The protocol of the server RPC port: encodes and decodes every query and command as the matching Consul RPC method.
//!
//! Invariants: client and server share one wire encoding per query ([`RpcQuery`]); followers forward leader-only
//! requests unchanged, without decoding them.
//!
//! Not here: connections (`net::rpc`) and the agent's methods, which are passed to [`Methods::new`].

pub(crate) mod archive_pieces;
pub(crate) mod archive_stream;
pub(crate) mod archive_upload;
pub mod audit;
pub(crate) mod backoff;
pub(crate) mod client;
pub(crate) mod commands;
pub(crate) mod config_entries;
mod consoles;
mod discovery;
pub(crate) mod envelope;
pub(crate) mod error;
pub mod limits;
mod mesh;
pub(crate) mod method;
mod queries;
pub(crate) mod query_specs;
pub(crate) mod reuse;
mod service_config;
mod tokens;
pub mod versions;

pub(crate) use self::archive_stream::{RESTORE_ARCHIVE, SAVE_ARCHIVE};
pub(crate) use self::archive_upload::Rewindable;
pub use self::client::RpcClient;
pub(crate) use self::client::{unfit, unpack};
pub(crate) use self::commands::{pack, spec_of};
pub(crate) use self::config_entries::{unwrapped, with_fields};
pub use self::discovery::Discovery;
pub use self::envelope::{AnyRpcQuery, Fields, RpcQuery};
pub(crate) use self::envelope::{Meta, Options};
pub use self::query_specs::DeclaredQuery;
pub(crate) use self::query_specs::decoder_of_reused;
pub use crate::serve::enrollment::{AUTO_CONFIG, AUTO_ENCRYPT};
pub(crate) use crate::serve::method::unreadable;
pub use crate::serve::state_methods::LIST_DATACENTERS;
pub(crate) use crate::serve::state_methods::{LEADER, PEERS, PING, RAFT_STATS, RENEW};
