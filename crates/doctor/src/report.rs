//! The result of an examination, as the route and `-format=json` show it.

use serde::{Deserialize, Serialize};

/// How bad a finding or a whole report is, from good to bad.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "&'static str")]
pub enum Status {
    Ok,
    /// Nothing was found, but something was not checked. Also stands for the words of later versions.
    #[default]
    Unknown,
    Warning,
    /// Requests fail, or data is at risk.
    Critical,
}

impl Status {
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Status::Ok => "ok",
            Status::Unknown => "unknown",
            Status::Warning => "warning",
            Status::Critical => "critical",
        }
    }
}

impl From<Status> for &'static str {
    fn from(status: Status) -> Self {
        status.word()
    }
}

impl From<String> for Status {
    fn from(word: String) -> Self {
        [Status::Ok, Status::Warning, Status::Critical].into_iter().find(|it| it.word() == word).unwrap_or_default()
    }
}

/// One thing that is wrong.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Finding {
    /// Keeps its meaning in all releases. The texts may change.
    pub code: String,
    pub severity: Status,
    /// The agent that it is about; empty for the whole datacenter.
    pub node: String,
    pub summary: String,
    pub cause: String,
    pub remedy: String,
    /// A page of the manual, with the anchor of a heading.
    pub manual: String,
}

/// Something that could not be checked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Unchecked {
    /// Empty for the whole datacenter.
    pub node: String,
    pub subject: String,
    pub reason: String,
}

/// The newest backup in one destination that is known to restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LastBackup {
    pub target: String,
    /// Both are missing if there is none.
    pub name: Option<String>,
    pub age_seconds: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    pub status: Status,
    pub datacenter: String,
    /// The agent that has collected the facts.
    pub node: String,
    /// The worst come first.
    pub findings: Vec<Finding>,
    pub unchecked: Vec<Unchecked>,
    pub backups: Vec<LastBackup>,
    /// The age of the newest answer that the asked client agent has saved for an outage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_answers_age_seconds: Option<u64>,
}
