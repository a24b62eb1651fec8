//! Connections: sockets, TLS, a small HTTP/1.1 client, and the sockets that gossip runs over.
//!
//! Invariants: there is no global state (no shared pools, no process-wide TLS provider); the caller can put a timeout
//! on every wait; error messages match Go's, because users and scripts see them in check output and CLI errors.
//! Not here: application protocols.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

pub mod blocking;
pub mod connections;
pub mod costly;
pub mod dial;
pub mod gateways;
pub mod gathering;
pub mod gossip;
pub mod grpc;
pub mod http_client;
pub mod listen;
pub mod meter;
pub mod names;
pub mod networks;
pub mod ping;
pub mod rpc;
pub mod shares;
pub mod tls;
