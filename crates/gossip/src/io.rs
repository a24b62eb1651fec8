//! Inputs and outputs of the memberlist state machine.
//!
//! Messages here are plain: a type byte and a body, without label, encryption, checksum, compression or compound
//! framing, all of which `envelope` adds and removes between a machine and its sockets.
//!
//! Time is a [`Duration`] since an arbitrary start that is the same for the life of a machine. It never runs backwards.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

/// Monotonic time since an arbitrary start.
pub type Now = Duration;

/// The receiver of a message, and the name that it has in the pool ("" if it is not known yet, as in a join).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peer {
    pub name: String,
    pub address: SocketAddr,
}

/// A stream that another member opened to us. It waits for a response or to be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// An exchange on an outgoing stream: one request and at most one reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ExchangeId(pub u64);

/// An event for the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// The messages of one packet, in their order.
    Packet { from: SocketAddr, messages: Vec<Bytes> },
    /// The only message of a stream that was opened to us: push/pull, ping or user message. The driver keeps the stream
    /// until [`Output::Answer`] or [`Output::Hangup`] names it, or it times out.
    Stream { stream: StreamId, from: SocketAddr, message: Bytes },
    /// An exchange is over. `Ok(None)` if no reply was asked for.
    Exchanged { exchange: ExchangeId, result: Result<Option<Bytes>, ExchangeError> },
    /// [`deadline`](crate) has passed. Any other input does this work as well.
    Tick,
}

/// Why an exchange failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExchangeError {
    /// The peer could not be reached.
    Unreachable(String),
    /// The complete reply did not arrive in time.
    TimedOut,
    /// The reply was invalid for this pool (wrong key, label or framing).
    Refused(String),
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// Send these messages as one packet; the machine ensures that they fit. `checksum` is set if the receiver supports
    /// it (protocol version 5).
    Packet { to: Peer, messages: Vec<Bytes>, checksum: bool },
    /// Open a stream, send the message, and, if `reply`, read one message back, all within `timeout`.
    Exchange { exchange: ExchangeId, to: Peer, message: Bytes, reply: bool, timeout: Duration },
    /// Send this on a stream that was opened to us, and close it.
    Answer { stream: StreamId, message: Bytes },
    /// Close a stream that was opened to us.
    Hangup { stream: StreamId },
    /// Log a line. The machine has already applied rate limits.
    Log { level: Level, line: String },
    /// Add to a counter, named without its prefix (`memberlist.msg.alive`, …). The driver counts `memberlist.udp.*` and
    /// `memberlist.tcp.*` itself.
    Count { name: &'static str, by: u64 },
    /// Add a sample to a metric (milliseconds or a plain number).
    Sample { name: &'static str, value: f64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}
