//! Serf, layered on memberlist: member tags, join and leave intents, user events and queries.
//!
//! [`Serf`] takes the time and incoming messages, and returns actions ([`Output`]). The driver executes memberlist's
//! outputs, writes the snapshot and keyring files, and delivers [`Event`]s to the agent.
//!
//! Reading order: `message`, `lamport`, `member`, `roster` (members and intents), `events` (deduplication), `broadcast`
//! (rebroadcasting), `pool` (which combines them), `query`, `internal` and `key`, `machine` (which adds memberlist),
//! `snapshot`, `consul` for Consul's additions, and `identity` for ours.
//!
//! Invariants: the three Lamport clocks never run backwards; no event is delivered twice; no remote input can grow a
//! table or queue past its limit.
//! Not here: sockets and files (`net`), what members and events mean (`agent`).

mod broadcast;
mod coalesce;
mod config;
pub mod consul;
mod coordinates;
mod doubles;
mod event;
mod events;
pub mod identity;
mod internal;
mod key;
pub mod lamport;
mod machine;
pub mod member;
pub mod message;
mod pool;
mod query;
mod roster;
pub mod snapshot;

use bytes::Bytes;

pub use self::broadcast::BroadcastId;
pub use self::coalesce::Window;
pub use self::config::Config;
pub use self::event::{Event, IncomingQueryId, MemberEvent, MemberEventKind, QueryEvent, QueryId, UserEvent};
pub use self::key::{KeyAnswer, KeyOperation};
pub use self::machine::{PROTOCOL_MAX, PROTOCOL_MIN, Serf, Setup};
use self::member::Member;
pub use self::pool::SerfState;
pub use self::query::{QueryError, QueryParams, RespondError};
use self::snapshot::SnapshotWrite;
use crate::io;
use crate::keyring::Keyring;
use crate::memberlist::Joined;

/// Decides which members may join the pool.
pub trait Admission: Send {
    /// Checks the members. The error gives the reason for rejecting them.
    fn admit(&self, members: &[Member]) -> Result<(), String>;

    /// Like `admit`, for the other side's full member list during a join.
    fn join(&self, members: &[Member]) -> Result<(), String> {
        self.admit(members)
    }

    /// Whether a member may ask to join before it can be admitted.
    fn expects_early_joins(&self) -> bool {
        false
    }
}

/// Admits every member.
#[derive(Debug, Clone, Copy)]
pub struct Open;

impl Admission for Open {
    fn admit(&self, _members: &[Member]) -> Result<(), String> {
        Ok(())
    }
}

/// Identifies a keyring change that the driver must persist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyringChange(pub u64);

/// Identifies a requested join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JoinId(pub u64);

/// An action or notification for the driver. Outputs must be handled in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// A memberlist output: a packet, stream, log line or metric.
    Memberlist(io::Output),
    /// An event for the agent.
    Event(Event),
    /// The payload of another member's [`Serf::send_direct`].
    Direct(Bytes),
    /// A write to the snapshot file.
    Snapshot(SnapshotWrite),
    /// The keyring changed. Use it for all further messages, write it to its file, then call [`Serf::keyring_persisted`].
    /// Only then does the requester get a response.
    KeyringChanged { change: KeyringChange, keyring: Keyring },
    /// A join has finished.
    Joined { join: JoinId, joined: Joined },
    /// The broadcast of a removal has finished or timed out.
    Broadcast { broadcast: BroadcastId, in_time: bool },
    /// The leave is complete, so this member may stop.
    Left,
    /// A member acknowledged one of our queries.
    Acked { query: QueryId, from: String },
    /// A member responded to one of our queries.
    Responded { query: QueryId, from: String, payload: Bytes },
    /// One of our queries has finished.
    QueryDone { query: QueryId },
    /// All members have responded to a keyring operation, or it timed out.
    KeysDone { query: QueryId, answer: KeyAnswer },
    /// This member lost a name conflict vote and must stop.
    NameLost,
}
