//! The timelines of services: when each instance came, changed its status or address, or went, and why.
//!
//! Invariants:
//! - Entries are derived in `apply` from what a command has changed. Only a command with an [`Author`] makes any.
//! - A change of only a check's output makes no entry, unless that is the first reason for a failure.
//! - The only write for the sake of the timelines is an agent's report of a [`Gap`].
//! - Only limits on number and size drop entries, so a wrong clock deletes nothing. A response says what was dropped.
//!
//! Not here: the catalogs of peers and Consul's log during a migration. They have no timelines.

mod author;
mod counts;
mod describe;
mod folding;
mod output;
mod query;
mod record;
mod table;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use wire::time::GoTime;

pub use self::author::{Author, Gap, accessor_of};
pub use self::counts::{ServiceCount, service_counts};
pub use self::output::check_output_for_records;
pub use self::query::{Point, ServiceTimeline, Timeline, VanishedService, VanishedServices};
pub(crate) use self::record::record;
pub(crate) use self::table::Table;
pub use self::table::TimelineRecord;
use crate::Index;
use crate::health::{CRITICAL, PASSING, PROGRAM_FAILED, PROGRAM_RUNS, WARNING};

/// The status of a check, or the worst one among the checks of an instance and its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    #[default]
    Passing,
    Warning,
    Critical,
}

impl Status {
    /// The catalog accepts any text. As with a warning, DNS returns such an instance and `?passing` does not.
    fn of(text: &str) -> Status {
        match text {
            PASSING => Status::Passing,
            CRITICAL => Status::Critical,
            _ => Status::Warning,
        }
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Passing => PASSING,
            Status::Warning => WARNING,
            Status::Critical => CRITICAL,
        }
    }
}

/// What has happened to an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Event {
    Registered,
    /// One of its checks has a new status. That of the instance stays if another check is as bad.
    #[default]
    Status,
    Address,
    /// Several changes of one check or of the address, or removals and registrations, folded into one entry. A response
    /// shows fewer than five as `Status`.
    Flapping,
    Removed,
}

/// Why it has happened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// For a removal, the registration gave the instance or its node another name.
    Registration,
    Check,
    /// Gossip has lost the node, or found it again.
    Node,
    Maintenance,
    /// `DeregisterCriticalServiceAfter`.
    Timeout,
    /// The agent's configuration files no longer define the instance.
    Reload,
    /// The catalog had an instance that its agent does not know, or has lost one that it has.
    AntiEntropy,
    /// The leader has removed a node that gossip no longer lists.
    NodeLeft,
    Expulsion,
    /// Also stands for the causes of later releases.
    #[default]
    #[serde(other)]
    Deregistration,
}

/// The check that explains an entry, with shortened texts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Check {
    #[serde(rename = "CheckID")]
    pub check_id: String,
    pub name: String,
    /// `None` if the check was removed.
    pub status: Option<Status>,
    /// For maintenance, the operator's reason.
    pub output: String,
}

impl Check {
    /// Whether `services run` has reported that its program has failed.
    fn tells_of_crash(&self) -> bool {
        self.check_id.starts_with(PROGRAM_RUNS) && self.output.starts_with(PROGRAM_FAILED)
    }
}

/// One change of one instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Entry {
    /// By the leader's clock. For folded changes, `time` and `index` are those of the last one.
    pub time: GoTime,
    pub index: Index,
    pub node: String,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    pub event: Event,
    pub cause: Cause,
    /// `None` after a removal.
    pub status: Option<Status>,
    /// `None` before a registration.
    pub previous_status: Option<Status>,
    /// With the port.
    pub address: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub previous_address: String,
    /// For folded changes, the last of the worst failures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<Check>,
    /// For folded changes, the output of the first failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub first_output: String,
    /// The number of changes. It is 1 unless they were folded.
    pub count: u64,
    /// The first of the folded changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_time: Option<GoTime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_index: Option<Index>,
    /// The agent that was asked for a removal, or has decided on it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub agent: String,
    #[serde(rename = "AccessorID", skip_serializing_if = "String::is_empty")]
    pub accessor_id: String,
    /// The token's name, user or description at that time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_name: String,
    /// For a folded crash loop or moves, the names or accessors of the other tokens. A last `…` stands for further ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_tokens: Vec<String>,
    /// The cause as a sentence. Only responses have it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
}

impl Entry {
    fn token(&self) -> &String {
        if self.token_name.is_empty() { &self.accessor_id } else { &self.token_name }
    }

    fn has_folded_moves(&self) -> bool {
        self.event == Event::Flapping && !self.previous_address.is_empty()
    }

    /// The index and the time of its first change.
    fn start(&self) -> (Index, GoTime) {
        (self.first_index.unwrap_or(self.index), self.first_time.unwrap_or(self.time))
    }
}
