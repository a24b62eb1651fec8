//! What travels between agents: the declarations of methods, their encodings and errors, and one call to one server.
//!
//! Invariants: client and server share one encoding for each query ([`RpcQuery`]). An error has the same kind and text
//! on every agent (`error.rs`).
//!
//! Not here: connections (`net::rpc`), and the choice of the server (`route`).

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
pub(crate) mod fence;
pub mod grpc;
pub mod limits;
mod mesh;
pub(crate) mod method;
pub mod peering;
mod queries;
pub(crate) mod query_specs;
pub(crate) mod receipt;
mod recipient;
pub(crate) mod reuse;
mod service_config;
mod specs;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;
pub mod versions;

pub(crate) use self::archive_stream::{RESTORE_ARCHIVE, SAVE_ARCHIVE};
pub(crate) use self::archive_upload::Rewindable;
pub use self::client::RpcClient;
pub(crate) use self::client::{Remote, unfit, unpack};
pub(crate) use self::commands::{pack, spec_of};
pub(crate) use self::config_entries::{unwrapped, with_fields};
pub use self::discovery::Discovery;
pub use self::envelope::{AnyRpcQuery, Fields, RpcQuery};
pub(crate) use self::envelope::{Meta, Options};
pub use self::fence::Stamp;
pub use self::query_specs::DeclaredQuery;
pub(crate) use self::query_specs::decoder_of_reused;
pub use self::recipient::Recipient;
pub(crate) use self::recipient::{Decode, Served, decode_call, decoder, unreadable};
pub use self::specs::{AUTO_CONFIG, AUTO_ENCRYPT, LIST_DATACENTERS};
pub(crate) use self::specs::{LEADER, PEERS, PING, RAFT_STATS, RENEW, SUBSCRIBE, TRANSFER_LEADER, UNKNOWN_METHOD};
