//! The transport of the servers' RPC port: the first byte of a connection, sessions of many streams, conversations of
//! calls and answers, and a pool of sessions for clients.
//!
//! Invariants: a conversation answers one call at a time, in the order they came, so a blocking query holds only its
//! own stream; the memory for each client is limited, and a call that it stalls is dropped; a cancelled call leaves no
//! half-used stream behind.
//! Not here: what methods and bodies mean, who may call them, the content of raft and snapshot streams.

mod carrier;
mod conversation;
mod dialer;
mod enrollment;
mod first_byte;
mod inbox;
mod movable;
mod own_wakes;
mod pool;
mod pulse;
mod serve;
mod session;
mod stream;

pub use dialer::Dialer;
pub use enrollment::enroll;
pub use first_byte::FirstByte;
pub use pool::{CallError, Pool, PoolLimits, Port, Sent, WriteKind};
pub use serve::{Handler, Limits, TCP_KEEP_ALIVE, serve, serve_stream};
pub use stream::{BoxedStream, ByteStream};

#[cfg(test)]
mod tests;
