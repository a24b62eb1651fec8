//! Tells logs apart that have the same indexes: those of a rebuilt cluster, or of servers that were restored from a copy.
//!
//! Each leader writes a random number to the log. An epoch is a part of the log with one such number and one raft term.
//! Only one leader writes in an epoch. So if two logs have an index in the same epoch, they are equal up to that index.

use acl::Fingerprint;
use serde::{Deserialize, Serialize};

use crate::snapshot::Record;
use crate::system_metadata::{self, SystemMetadataRequest};
use crate::{Command, State};

/// The entry of the system metadata that holds the leader's number.
pub(crate) const KEY: &str = "curule-epoch";

/// The identity of a part of a log. The default stands for a log that has no random number yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl State {
    /// The epoch of the last applied entry, which is from this term.
    #[must_use]
    pub fn epoch(&self, term: u64) -> Epoch {
        let number = self.system_metadata(KEY);
        Epoch(number.map_or(0, |number| Fingerprint::EMPTY.and(number.as_bytes()).and(&term.to_le_bytes()).0))
    }

    /// The command that writes a leader's random number, unless the state has it.
    #[must_use]
    pub fn begin_epoch(&self, random: u64) -> Option<Command> {
        let number = format!("{random:016x}");
        let is_new = self.system_metadata(KEY) != Some(&number);
        is_new.then(|| Command::SystemMetadata(SystemMetadataRequest::set(KEY, number)))
    }
}

impl Record {
    /// Whether each new leader rewrites this record.
    #[must_use]
    pub fn is_about_epoch(&self) -> bool {
        match self {
            Record::SystemMetadata(entry) => entry.key == KEY,
            Record::Index { name, .. } => name == system_metadata::INDEX,
            _ => false,
        }
    }
}
