//! Takes a request to the server that answers it.
//!
//! `call.rs` is the loop, and `router.rs` decides where each attempt goes. `local.rs` executes what arrives at this server.
//!
//! Invariants: rate limits and tokens are handled here, for HTTP, DNS, RPC and gRPC alike. A write that may have been
//! executed is sent again only with its identity (`receipt`).

mod arrival;
pub(crate) mod call;
pub(crate) mod calling;
mod catch_up;
mod cut_off;
pub mod endpoint;
pub(crate) mod federation;
pub mod follow;
pub(crate) mod handle;
pub mod index;
pub(crate) mod local;
mod path;
pub(crate) mod read;
pub mod receipt;
mod relay;
pub mod router;
mod sending;
pub mod servers;
pub(crate) mod timer;
