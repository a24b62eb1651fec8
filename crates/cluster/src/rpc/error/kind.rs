//! The words under which the kinds of errors travel between Curule agents.
//!
//! Invariants: a word keeps its meaning in all releases. An unknown word is ignored, and the text decides.

use acl::Denied;
use wire::rpc::Fault;

use super::{DENIED, Error, FIXED, INVALID, Kind, NOT_FOUND, shortened};
use crate::rpc::limits::Exceeded;

/// The kinds that keep their text.
const WITH_TEXT: [(&str, Kind); 9] = [
    ("invalid", INVALID),
    ("not-found", NOT_FOUND),
    ("denied", DENIED),
    ("unknown-token", |text| state::Error::from(Denied::unknown_token_as(text)).into()),
    ("already-bootstrapped", Error::AlreadyBootstrapped),
    ("unknown-method", Error::UnknownMethod),
    ("interrupted", Error::Interrupted),
    ("owned-by", Error::OwnedBy),
    ("other", Error::Other),
];

impl Error {
    /// The error that another server has sent. `kind` is empty if that server knows no kinds.
    #[must_use]
    pub fn from_remote(kind: &str, text: &str) -> Error {
        let fixed = || FIXED.into_iter().map(|(error, _)| error).find(|error| error.kind() == kind);
        let with_text = WITH_TEXT.into_iter().find(|(word, _)| *word == kind).map(|(_, new)| new(text.to_owned()));
        with_text.or_else(fixed).unwrap_or_else(|| Error::from_text(text))
    }

    fn kind(&self) -> &'static str {
        match self {
            Error::Refused(state::Error::Invalid(_)) => "invalid",
            Error::Refused(state::Error::NotFound(_)) => "not-found",
            Error::Refused(state::Error::Denied(denied)) if denied.is_unknown_token() => "unknown-token",
            Error::Refused(state::Error::Denied(_)) => "denied",
            Error::NoLeader => "no-leader",
            Error::NoPath => "no-path",
            Error::DatacenterDown => "datacenter-down",
            Error::Busy => "busy",
            Error::RateLimited(Exceeded::Agent) => "agent-limit",
            Error::RateLimited(Exceeded::Server) => "server-limit",
            Error::RateLimited(Exceeded::Leader) => "leader-limit",
            Error::SigningLimited => "signing-limit",
            Error::TooManyStreams => "too-many-streams",
            Error::StreamsUnsupported => "streams-unsupported",
            Error::Stopping => "stopping",
            Error::AlreadyBootstrapped(_) => "already-bootstrapped",
            Error::CaStateReadOnly => "ca-state-read-only",
            Error::GatesUninitialized => "gates-uninitialized",
            Error::PeeringDisabled => "peering-disabled",
            Error::AuditFailed => "audit-failed",
            Error::WrongPeeringSecret => "wrong-peering-secret",
            Error::UnknownMethod(_) => "unknown-method",
            Error::Interrupted(_) => "interrupted",
            Error::TimedOut => "timed-out",
            Error::LeadershipLost => "leadership-lost",
            Error::OutdatedIdentity => "outdated-identity",
            Error::OwnedBy(_) => "owned-by",
            // A failure may pass, so a caller must not take it as a refusal. The next two concern a server that the
            // caller has not chosen.
            Error::Refused(state::Error::Failed(_))
            | Error::Unsupported(_)
            | Error::Unreachable(_)
            | Error::Other(_) => "other",
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Fault { text: shortened(error.to_string().into()).into_owned(), kind: error.kind().to_owned() }
    }
}
