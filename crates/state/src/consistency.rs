//! How fresh an answer must be, and how fresh it is.

use std::time::Duration;

use crate::Index;

/// How fresh a response must be (Consul documentation, "Consistency Modes").
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// Only a leader with a valid lease answers.
    #[default]
    Default,
    /// Only a leader that has just confirmed its leadership answers.
    Consistent,
    /// Any server answers; the response says how stale it may be.
    Stale,
}

/// The metadata of a response.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueryMeta {
    pub index: Index,
    pub known_leader: bool,
    pub last_contact: Duration,
    pub mode: ReadMode,
    /// Results were left out because the token may not read them.
    pub filtered: bool,
}
