//! The errors of requests. The API layers map it to status codes.

use std::fmt;

use crate::limits::Exceeded;
use crate::versions::Unsupported;

/// A failed read or write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// The request itself was refused; it changed nothing.
    Refused(state::Error),
    /// There is no leader, or this server may no longer act for the cluster.
    NoLeader,
    /// There is no such datacenter.
    NoPath,
    /// Storage is full. Writes fail until space is freed; reads still work.
    StorageFull(String),
    /// Storage is broken: this server has fenced itself.
    StorageBroken(String),
    /// The data directory is in use, corrupt or unreadable.
    CannotStart(String),
    /// Too many writes are waiting.
    Busy,
    /// A configured rate limit was exceeded; nothing was done.
    RateLimited(Exceeded),
    /// The write was submitted but timed out. It may still be applied.
    TimedOut,
    /// Leadership was lost after the write was submitted. It may still be applied.
    LeadershipLost,
    /// An error message returned by another server.
    Remote(String),
    /// Another server is unreachable. The request was not executed.
    Unreachable(String),
    /// The connection broke before the response arrived. The request may have been executed.
    Interrupted(String),
    /// The servers that would get the request are too old for it. It was not sent.
    Unsupported(Box<Unsupported>),
    /// A peer sent invalid or unacceptable data.
    Connection(String),
    /// The archive cannot be restored; nothing was changed.
    BadArchive(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Refused(error) => error.fmt(f),
            Error::NoLeader => f.write_str("No cluster leader"),
            Error::NoPath => f.write_str("No path to datacenter"),
            Error::StorageFull(reason) => write!(f, "raft apply failed: no space for the log: {reason}"),
            Error::StorageBroken(reason) => write!(f, "raft apply failed: storage failed: {reason}"),
            Error::Busy => f.write_str("rate limit exceeded, try again later"),
            Error::RateLimited(limit) => f.write_str(limit.text()),
            Error::TimedOut => f.write_str("raft apply failed: timed out enqueuing operation"),
            Error::LeadershipLost => f.write_str("leadership lost while committing log"),
            // Compat: Consul's prefix for errors from another server.
            Error::Remote(text) => write!(f, "rpc error making call: {text}"),
            Error::Unsupported(unsupported) => unsupported.fmt(f),
            Error::Unreachable(reason) | Error::Interrupted(reason) => f.write_str(reason),
            Error::Connection(reason) | Error::BadArchive(reason) | Error::CannotStart(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for Error {}

impl From<state::Error> for Error {
    fn from(error: state::Error) -> Self {
        Error::Refused(error)
    }
}

impl From<server::Error> for Error {
    fn from(error: server::Error) -> Self {
        match error {
            server::Error::Refused(error) => Error::Refused(error),
            server::Error::NoLeader => Error::NoLeader,
            server::Error::StorageFull(reason) => Error::StorageFull(reason),
            server::Error::StorageBroken(reason) => Error::StorageBroken(reason),
            server::Error::CannotStart(reason) => Error::CannotStart(reason),
            server::Error::Busy => Error::Busy,
            server::Error::TimedOut => Error::TimedOut,
            server::Error::LeadershipLost => Error::LeadershipLost,
            server::Error::Connection(reason) => Error::Connection(reason),
            server::Error::BadArchive(reason) => Error::BadArchive(reason),
        }
    }
}
