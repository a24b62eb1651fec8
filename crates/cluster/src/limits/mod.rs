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

impl Exceeded {
    /// Compat: agents and clients recognize these errors by their text.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Exceeded::Agent => "RPC rate limit exceeded",
            Exceeded::Server => "rate limit exceeded, try again later or against a different server",
            Exceeded::Leader => {
                "rate limit exceeded for operation that can only be performed by the leader, try again later"
            }
        }
    }

    /// Recognizes the error of another server, which may have forwarded the call.
    pub(crate) fn parse(text: &str) -> Option<Exceeded> {
        let text = text.trim_start_matches("rpc error making call: ");
        [Exceeded::Server, Exceeded::Leader].into_iter().find(|limit| limit.text() == text)
    }
}
