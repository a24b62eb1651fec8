//! Events that Serf delivers to the agent.

use bytes::Bytes;

use super::lamport::LamportTime;
use super::member::Member;
use crate::io::Now;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Members(MemberEvent),
    User(UserEvent),
    Query(QueryEvent),
}

/// An event that applies to one or more members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEvent {
    pub kind: MemberEventKind,
    pub members: Vec<Member>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberEventKind {
    Join,
    Leave,
    Failed,
    Update,
    /// The member was forgotten.
    Reap,
}

impl MemberEventKind {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            MemberEventKind::Join => "member-join",
            MemberEventKind::Leave => "member-leave",
            MemberEventKind::Failed => "member-failed",
            MemberEventKind::Update => "member-update",
            MemberEventKind::Reap => "member-reap",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserEvent {
    pub time: LamportTime,
    pub name: String,
    pub payload: Bytes,
    pub coalesce: bool,
}

/// A query to this member; `Serf::respond` answers it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryEvent {
    pub asked: IncomingQueryId,
    pub time: LamportTime,
    pub name: String,
    pub payload: Bytes,
    pub source_node: String,
    /// A response after this time is ignored.
    pub deadline: Now,
}

/// Identifies an incoming query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IncomingQueryId(pub u64);

/// Identifies a query that this member sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryId(pub LamportTime);
