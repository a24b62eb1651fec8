//! Connects a gossip state machine to UDP packets, TCP messages, timers and external commands.
//!
//! Invariants: a machine gets only messages whose envelope was opened, and everything that is sent is sealed with the
//! current envelope.
//! Not here: what messages mean (`gossip`), keyring and snapshot files (the layer above).

mod complaints;
mod driver;
mod sockets;
mod streams;
mod tunnel;

pub use driver::{Clock, CommandError, EXCHANGES_MAX, Handle, Member, STREAM_TIMEOUT, STREAMS_MAX, Stopped, drive};
pub use sockets::{Sockets, bind};

/// A fresh 96-bit nonce from the thread's cryptographic random generator.
fn nonce() -> [u8; 12] {
    rand::random()
}

#[cfg(test)]
mod tests;
