//! What the leader and the agents that run external checks tell each other.

use serde::{Deserialize, Serialize};
use state::health::Definition;
use wire::duration::GoDuration;

/// The most jobs in one response, and the most reports in one request.
pub const JOBS_MAX: usize = 512;

/// Offers to run checks, and reports the results of earlier ones.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FetchChecks {
    /// The agent's own node.
    pub node: String,
    /// How many more checks it can run at once.
    pub room: usize,
    pub reports: Vec<Report>,
}

/// One run of a check.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Job {
    #[serde(rename = "ID")]
    pub id: u64,
    /// The address of a node, if the job is a ping.
    pub ping: Option<String>,
    pub definition: Definition,
    pub timeout: GoDuration,
    /// The time until the run is due.
    pub delay: GoDuration,
    /// Whether the last runs have hung.
    pub has_hung: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    #[serde(rename = "ID")]
    pub id: u64,
    pub result: RunResult,
    pub output: String,
    pub has_hung: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunResult {
    Passing,
    Warning,
    Critical,
    /// The target's name may be gone, or in a zone that this agent does not see.
    NoSuchName,
    /// This agent has no name server, no route or no open file for the run.
    Unknown,
    /// This agent may not run the check. Older leaders read the two results above as this one.
    #[default]
    #[serde(other)]
    Refused,
}

/// Renews a TTL check of a node without an agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Heartbeat {
    pub node: String,
    #[serde(rename = "CheckID")]
    pub check_id: String,
    pub status: String,
    pub output: String,
}
