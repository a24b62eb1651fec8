//! Why a certificate is refused. Where Go names the same cause, a message begins as Go's does.

use std::fmt;

use wire::time::GoTime;

/// A fault, and where in the chain it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub fault: Fault,
    /// The name of the root or intermediate, unless the fault is in the peer's own certificate.
    pub authority: Option<String>,
}

/// Times are Unix seconds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("malformed certificate: invalid {0}")]
    Malformed(&'static str),
    #[error("unhandled critical extension")]
    CriticalExtension,
    #[error("certificate has expired or is not yet valid: current time {} is after {}", date(*.now), date(*.end))]
    Expired { now: i64, end: i64 },
    #[error("certificate has expired or is not yet valid: current time {} is before {}", date(*.now), date(*.start))]
    NotYetValid { now: i64, start: i64 },
    #[error("certificate specifies an incompatible key usage")]
    Purpose,

    #[error("certificate is valid for {names}, not {host}")]
    OtherHost { names: String, host: String },
    #[error("certificate is not valid for any names, but wanted to match {0}")]
    NoNames(String),
    #[error("cannot validate certificate for {0} because it doesn't contain any IP SANs")]
    NoAddresses(String),
    #[error("certificate relies on legacy Common Name field, use SANs instead")]
    CommonNameOnly,

    #[error("certificate signed by unknown authority")]
    UnknownAuthority,
    #[error("certificate is not authorized to sign other certificates: it lacks {0}")]
    MayNotSign(&'static str),
    #[error("too many intermediates for path length constraint")]
    PathLength,
    #[error("a root or intermediate certificate is not authorized to sign for this name: {}", go::quote(.0))]
    ConstrainedName(String),
    #[error("the chain has invalid policies")]
    Policies,
    #[error("the chain needs more {0} than the limit allows")]
    TooCostly(&'static str),

    #[error("certificate is signed with the insecure algorithm {0}")]
    InsecureAlgorithm(&'static str),
    #[error("certificate uses a signature algorithm that is not supported")]
    UnknownAlgorithm,
    #[error("certificate has a kind of key that is not supported")]
    UnknownKey,
    #[error("certificate has an RSA key of {0} bits, but 2048 to 8192 are needed")]
    RsaSize(usize),
}

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Refusal {
        Refusal { fault, authority: None }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x509: {}", self.fault)?;
        self.authority.as_ref().map_or(Ok(()), |name| write!(f, " (authority {})", go::quote(name)))
    }
}

impl std::error::Error for Refusal {}

fn date(seconds: i64) -> GoTime {
    GoTime::from_unix(seconds, 0)
}
