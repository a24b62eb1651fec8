//! The kinds of errors, and the only table between a kind, Consul's text and a gRPC code.
//!
//! RPC carries an error as a text and a word for its kind (`kind.rs`), so a request fails with the same status and text
//! on every agent. Consul and older releases send only the text, and [`Error::from_text`] recovers the kind from it. No
//! other code may decide by the text of an error.

mod kind;
#[cfg(test)]
mod tests;

use std::fmt;

use acl::Denied;
use net::rpc::CallError;
use tonic::{Code, Status};

use super::limits::Exceeded;
use super::versions::Unsupported;

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// The request itself was refused; it changed nothing.
    Refused(state::Error),
    /// There is no leader, or the server may not act for the cluster. The request was not executed.
    NoLeader,
    /// There is no such datacenter.
    NoPath,
    /// No server of another datacenter can be reached. The request was not executed.
    DatacenterDown,
    /// Too many writes are waiting.
    Busy,
    /// A configured rate limit was exceeded; nothing was done.
    RateLimited(Exceeded),
    /// The leader has too many certificates to sign.
    SigningLimited,
    /// The agent or the server has too many streaming watches.
    TooManyStreams,
    /// The servers have no streaming watches.
    StreamsUnsupported,
    /// The agent or the server is shutting down.
    Stopping,
    /// ACLs cannot be bootstrapped again. The text has the reset index.
    AlreadyBootstrapped(String),
    /// A new configuration of the CA changes `State`.
    CaStateReadOnly,
    /// The cluster has no feature gates yet.
    GatesUninitialized,
    /// `peering.enabled` is false on the servers.
    PeeringDisabled,
    /// The audit log is enforced, and cannot be written.
    AuditFailed,
    /// A peering token was used already, or replaced.
    WrongPeeringSecret,
    /// The server does not have this RPC method.
    UnknownMethod(String),
    /// The servers that would get the request are too old for it. It was not sent.
    Unsupported(Box<Unsupported>),
    /// The server cannot be reached. The request was not executed.
    Unreachable(String),
    /// The response did not arrive. The request may have been executed.
    Interrupted(String),
    /// The request was submitted but timed out. It may still be executed.
    TimedOut,
    /// Leadership was lost after the write was submitted. It may still be applied.
    LeadershipLost,
    /// The servers cannot tell whether a write with this identity has been applied. This attempt was not executed.
    OutdatedIdentity,
    /// The write needs an identity for this other datacenter. It was not executed.
    OwnedBy(String),
    /// Any other failure. The request may have been executed.
    Other(String),
}

/// Consul's servers add this to an error each time they forward it. We keep it only for failed connections.
const FORWARDED: &str = "rpc error making call: ";
const UNKNOWN_TOKEN: &str = "ACL not found";

/// The errors whose text is fixed. Compat: agents and clients recognize them by it.
const FIXED: [(Error, &str); 19] = [
    (Error::NoLeader, "No cluster leader"),
    (Error::NoPath, "No path to datacenter"),
    (Error::DatacenterDown, "Remote DC has no server currently reachable"),
    (Error::Busy, "rate limit exceeded, try again later"),
    (Error::RateLimited(Exceeded::Agent), "RPC rate limit exceeded"),
    (Error::RateLimited(Exceeded::Server), "rate limit exceeded, try again later or against a different server"),
    (
        Error::RateLimited(Exceeded::Leader),
        "rate limit exceeded for operation that can only be performed by the leader, try again later",
    ),
    (Error::SigningLimited, "Rate limit reached, try again later"),
    (Error::TooManyStreams, "too many streaming watches or selectors on this agent, try again later"),
    (
        Error::StreamsUnsupported,
        "streaming watches are not supported by the servers: they run Consul or an older Curule",
    ),
    (Error::Stopping, "the agent is shutting down"),
    (Error::CaStateReadOnly, "CA Provider State is read-only"),
    (Error::GatesUninitialized, state::feature_gate::UNINITIALIZED),
    (Error::AuditFailed, "the request is refused, because the audit log cannot be written"),
    (Error::PeeringDisabled, "peering must be enabled to use this endpoint"),
    (Error::WrongPeeringSecret, "invalid peering establishment secret"),
    (Error::TimedOut, "raft apply failed: timed out enqueuing operation"),
    (Error::LeadershipLost, "leadership lost while committing log"),
    (Error::OutdatedIdentity, "the identity of the write is outdated"),
];

type Kind = fn(String) -> Error;

const INVALID: Kind = |text| state::Error::invalid(text).into();
const DENIED: Kind = |text| state::Error::from(Denied::quoted(text)).into();
const NOT_FOUND: Kind = |text| state::Error::not_found(text).into();

/// The errors that are known by the start of their text.
const BY_START: [(&str, Kind); 26] = [
    ("ACL bootstrap no longer allowed", Error::AlreadyBootstrapped),
    ("rpc: can't find ", Error::UnknownMethod),
    ("Cannot resolve root ACL", DENIED),
    ("Invalid ACL resource requested", INVALID),
    ("Invalid TTL: ", INVALID),
    ("Invalid access level", INVALID),
    ("Invalid heartbeat: ", INVALID),
    ("Missing feature gate name", INVALID),
    ("No node has a service with the ID ", NOT_FOUND),
    ("OIDC login failed: ", INVALID),
    ("Several nodes have a service with the ID ", INVALID),
    ("Unknown external check ", NOT_FOUND),
    ("a host may have at most ", INVALID),
    ("a service or a policy cannot be both ", INVALID),
    ("cannot match more than ", INVALID),
    ("failed config entry lookup: index error: ", INVALID),
    ("name either a node or a group", INVALID),
    ("no member is ", NOT_FOUND),
    ("there is a member ", INVALID),
    ("there is no group ", NOT_FOUND),
    ("there is no invitation ", NOT_FOUND),
    ("two hosts are called ", INVALID),
    ("there is no policy ", INVALID),
    ("this cluster was set up by hand", INVALID),
    (state::intention::NOT_FOUND, NOT_FOUND),
    (state::kv::history::REFUSED, INVALID),
];

/// The errors that are known by the end of their text. The first match counts.
const BY_END: [(&str, Kind); 6] = [
    ("Query not found", NOT_FOUND),
    ("does not exist: ACL not found", NOT_FOUND),
    ("token has expired: ACL not found", NOT_FOUND),
    ("token is expired: ACL not found", NOT_FOUND),
    ("no valid token ID provided: ACL not found", NOT_FOUND),
    (UNKNOWN_TOKEN, |text| state::Error::from(Denied::unknown_token_as(text)).into()),
];

/// What a forwarding server says if it got no response: the errors of Go's readers, and those of a yamux session.
const NO_RESPONSE: [&str; 9] = [
    "EOF",
    "unexpected EOF",
    "connection reset",
    "connection write timeout",
    "i/o deadline reached",
    "keepalive timeout",
    "session shutdown",
    "stream closed",
    ABANDONED,
];
/// How it begins if its socket has failed. Addresses and the cause follow.
const SOCKET_FAILED: [&str; 3] = ["read tcp ", "write tcp ", "tls: use of closed connection"];
/// How a follower of Consul begins its error if it cannot call its leader.
const NOT_FORWARDED: [&str; 2] = ["rpc error getting client: ", "Raft leader not found in server lookup mapping"];
const ABANDONED: &str = "the server has stopped responding or is no longer the leader";

impl Error {
    /// The error that Consul or an older release has sent as this text.
    #[must_use]
    pub fn from_text(text: &str) -> Error {
        let text = text.trim_start_matches(FORWARDED);
        if let Some((error, _)) = FIXED.into_iter().find(|(_, fixed)| *fixed == text) {
            return error;
        }
        if NO_RESPONSE.contains(&text) || SOCKET_FAILED.iter().any(|start| text.starts_with(start)) {
            return Error::Interrupted(format!("{FORWARDED}{text}"));
        }
        let by_start = BY_START.into_iter().find(|(start, _)| text.starts_with(start));
        match by_start.or_else(|| BY_END.into_iter().find(|(end, _)| text.ends_with(end))) {
            Some((_, kind)) => kind(text.to_owned()),
            None if is_denial(text) => DENIED(text.to_owned()),
            None => Error::Other(text.to_owned()),
        }
    }

    /// For a call within one datacenter. If a follower could not forward it, a read may succeed after the election.
    pub(crate) fn within_datacenter(self) -> Error {
        match self {
            Error::Other(text) if NOT_FORWARDED.iter().any(|start| text.starts_with(start)) => Error::Interrupted(text),
            other => other,
        }
    }

    /// The error of an attempt whose response is no longer awaited.
    #[must_use]
    pub fn abandoned() -> Error {
        Error::Interrupted(format!("{FORWARDED}{ABANDONED}"))
    }

    /// The error of a lookup that a client agent could only answer with nothing.
    #[must_use]
    pub fn cannot_know() -> Error {
        Error::Unreachable("no leader can be reached, and this agent knows no current instance".to_owned())
    }

    pub fn other(error: impl ToString) -> Error {
        Error::Other(error.to_string())
    }

    /// Whether the request has found no server that could execute it.
    pub(crate) fn is_unavailable(&self) -> bool {
        matches!(
            self,
            Error::NoLeader | Error::NoPath | Error::DatacenterDown | Error::Unreachable(_) | Error::Stopping
        )
    }

    /// Whether a known token was refused. An unknown one may only be missing on a server that lags behind.
    #[must_use]
    pub fn lacks_permission(&self) -> bool {
        matches!(self, Error::Refused(state::Error::Denied(denied)) if !denied.is_unknown_token())
    }

    #[must_use]
    pub fn is_unknown_token(&self) -> bool {
        matches!(self, Error::Refused(state::Error::Denied(denied)) if denied.is_unknown_token())
    }

    /// Whether the catalog lacks the service or the check that a write refers to.
    #[must_use]
    pub fn is_unknown_record(&self) -> bool {
        let text = self.to_string();
        text.starts_with("Unknown service ") || text.starts_with("Unknown check ")
    }

    /// Whether the servers have `connect.enabled = false`.
    #[must_use]
    pub fn is_mesh_disabled(&self) -> bool {
        self.to_string() == "Connect must be enabled in order to use this endpoint"
    }

    /// Whether the stored config entries do not make a discovery chain. Only a write can change that.
    #[must_use]
    pub fn is_broken_chain(&self) -> bool {
        self.to_string().starts_with(state::discovery_chain::BROKEN)
    }
}

/// Whether a clause of the text is a denial. Quoted names do not count, because users choose them.
fn is_denial(text: &str) -> bool {
    let mut clauses = text.split('"').step_by(2).flat_map(|unquoted| unquoted.split(": "));
    clauses.any(|clause| clause.starts_with("Permission denied") || clause.starts_with(UNKNOWN_TOKEN))
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Refused(error) => error.fmt(f),
            Error::Unsupported(unsupported) => unsupported.fmt(f),
            Error::AlreadyBootstrapped(text)
            | Error::UnknownMethod(text)
            | Error::Unreachable(text)
            | Error::Interrupted(text)
            | Error::OwnedBy(text)
            | Error::Other(text) => f.write_str(text),
            fixed => match FIXED.into_iter().find(|(error, _)| error == fixed) {
                Some((_, text)) => f.write_str(text),
                None => write!(f, "{fixed:?}"),
            },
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
            server::Error::Busy => Error::Busy,
            server::Error::TimedOut => Error::TimedOut,
            server::Error::LeadershipLost => Error::LeadershipLost,
            server::Error::StorageFull(_)
            | server::Error::StorageBroken(_)
            | server::Error::CannotStart(_)
            | server::Error::Connection(_)
            | server::Error::BadArchive(_) => Error::other(error),
        }
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Remote(fault) => Error::from_remote(&fault.kind, &fault.text),
            error if error.never_sent() => Error::Unreachable(error.to_string()),
            CallError::TimedOut => Error::TimedOut,
            error => Error::Interrupted(error.to_string()),
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::Refused(state::Error::Denied(denied)) if denied.is_unknown_token() => Code::Unauthenticated,
            Error::Refused(state::Error::Denied(_)) | Error::AlreadyBootstrapped(_) | Error::WrongPeeringSecret => {
                Code::PermissionDenied
            }
            Error::PeeringDisabled => Code::FailedPrecondition,
            Error::AuditFailed => Code::Internal,
            Error::Refused(state::Error::Invalid(_)) | Error::CaStateReadOnly => Code::InvalidArgument,
            Error::Refused(state::Error::NotFound(_)) => Code::NotFound,
            Error::NoLeader
            | Error::DatacenterDown
            | Error::Stopping
            | Error::GatesUninitialized
            | Error::Unreachable(_)
            | Error::RateLimited(Exceeded::Leader) => Code::Unavailable,
            Error::Busy | Error::RateLimited(_) | Error::SigningLimited | Error::TooManyStreams => {
                Code::ResourceExhausted
            }
            Error::StreamsUnsupported | Error::UnknownMethod(_) | Error::Unsupported(_) => Code::Unimplemented,
            Error::TimedOut => Code::DeadlineExceeded,
            Error::Refused(state::Error::Failed(_))
            | Error::NoPath
            | Error::Interrupted(_)
            | Error::LeadershipLost
            | Error::OutdatedIdentity
            | Error::OwnedBy(_)
            | Error::Other(_) => Code::Unknown,
        };
        Status::new(code, error.to_string())
    }
}

/// The text decides first, because Consul sends most errors with the code `Unknown`.
impl From<Status> for Error {
    fn from(status: Status) -> Self {
        match (Error::from_text(status.message()), status.code()) {
            (Error::Other(text), Code::InvalidArgument) => INVALID(text),
            (Error::Other(text), Code::NotFound) => NOT_FOUND(text),
            (Error::Other(text), Code::PermissionDenied) => DENIED(text),
            (Error::Other(text), Code::Unauthenticated) => state::Error::from(Denied::unknown_token_as(text)).into(),
            (Error::Other(text), Code::Unimplemented) => Error::UnknownMethod(text),
            (Error::Other(text), Code::Unavailable) => Error::Interrupted(text),
            (error, _) => error,
        }
    }
}

/// The maximum length of an error's text. Many errors quote a part of the request.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// Leaves out the middle of a long text. Both ends stay, because they tell the kind of the error.
#[must_use]
pub fn shortened(text: std::borrow::Cow<'static, str>) -> std::borrow::Cow<'static, str> {
    if text.len() <= TEXT_BYTES_MAX {
        return text;
    }
    let (head, tail) =
        (text.floor_char_boundary(TEXT_BYTES_MAX / 2), text.floor_char_boundary(text.len() - TEXT_BYTES_MAX / 4));
    format!("{} [{} bytes left out] {}", &text[..head], tail - head, &text[tail..]).into()
}
