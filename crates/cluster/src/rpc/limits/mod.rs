//! Rate limits: on the calls that an agent makes, and on the requests that a server accepts.
//!
//! Invariants: a request over a limit is refused before it has any effect, so it can be repeated. While no limit is
//! set, a request takes no lock and reads no clock here. All limits can change with a reload.

mod bucket;
mod calls;
mod requests;

pub use self::bucket::{Bucket, Rate};
pub use self::calls::{CallLimiter, CallLimits};
pub use self::requests::{RequestLimiter, RequestLimits};

/// The limit that a request has exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exceeded {
    /// `limits.rpc_rate` of this agent.
    Agent,
    /// `limits.request_limits` of a server. Another server may accept the request.
    Server,
    /// The leader's limit on writes. No other server can help.
    Leader,
}
