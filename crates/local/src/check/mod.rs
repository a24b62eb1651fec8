//! The rules of health checks: their definitions, statuses and results.
//!
//! Not here: running them (`agent`).

pub mod alias;
pub mod definition;
pub mod extra_runs;
pub mod output;
pub mod thresholds;
pub(crate) mod ttl;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Shorter intervals are raised to this, to limit the load on the machine.
pub const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The method of the standard gRPC health service.
pub const GRPC_HEALTH_PATH: &str = "/grpc.health.v1.Health/Check";

/// The result of a check, as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Passing,
    Warning,
    Critical,
}

impl Status {
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Passing => "passing",
            Status::Warning => "warning",
            Status::Critical => "critical",
        }
    }

    /// `None` for any other word; the API then answers `Bad check status`.
    pub fn parse(text: &str) -> Option<Status> {
        match text {
            "passing" => Some(Status::Passing),
            "warning" => Some(Status::Warning),
            "critical" => Some(Status::Critical),
            _ => None,
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub status: Status,
    pub output: String,
    /// Compat: a script that timed out or could not start is critical at once, whatever the thresholds say.
    pub is_final: bool,
    /// The check has run outside of its interval.
    pub is_extra: bool,
    /// A session depends on the check, and this failure may be a restart. It makes the check no worse than a warning.
    pub spares_sessions: bool,
    /// Set if the run has failed before it could look at its target.
    pub obstacle: Option<Obstacle>,
}

/// Why a run could not find out whether its target is healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The agent's settings forbid the address.
    Forbidden,
    /// The name may be gone, or in a zone that this machine does not see.
    NoSuchName,
    NoNameServer,
    /// This machine has not sent the packet.
    NoRoute,
    /// The process may open no further file.
    NoFiles,
}

impl Verdict {
    pub fn new(status: Status, output: impl Into<String>) -> Verdict {
        Verdict {
            status,
            output: output.into(),
            is_final: false,
            is_extra: false,
            spares_sessions: false,
            obstacle: None,
        }
    }

    pub fn passing(output: impl Into<String>) -> Verdict {
        Verdict::new(Status::Passing, output)
    }

    pub fn critical(output: impl Into<String>) -> Verdict {
        Verdict::new(Status::Critical, output)
    }

    pub fn failed(output: impl Into<String>, obstacle: Option<Obstacle>) -> Verdict {
        Verdict { obstacle, ..Verdict::critical(output) }
    }

    /// Whether it is a failure that no regular run has seen.
    pub fn is_unconfirmed_failure(&self) -> bool {
        self.is_extra && self.status == Status::Critical
    }
}

#[cfg(test)]
mod tests {
    use super::Status;

    #[test]
    fn statuses_are_words() {
        for status in [Status::Passing, Status::Warning, Status::Critical] {
            assert_eq!(Status::parse(status.as_str()), Some(status));
        }
        assert_eq!(Status::parse("Passing"), None);
        assert!(Status::Critical > Status::Warning);
    }
}
