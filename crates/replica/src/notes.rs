//! What servers tell each other about their data, their disks and their pace.
//!
//! Compat: older servers refuse longer messages. So these notes travel in fields that raft does not use in that type of
//! message, where older servers ignore them and send zeros.

use raft::eraftpb::{Message, MessageType};

use crate::Room;
use crate::timing::TICK_MAX_NS;

/// Older releases send this in place of a tick.
const NO_TICK: u64 = 1;

/// The leader's note in a heartbeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaderNote {
    /// The leader's commit index. The one in the heartbeat covers only entries that the follower has acknowledged.
    pub committed: u64,
    /// The term of the entry at the heartbeat's commit index; zero if the leader no longer has it.
    pub(crate) acknowledged_term: u64,
    pub(crate) grant: Option<Grant>,
    /// The lease and the follower's pledge are multiples of it. Older releases name none.
    pub(crate) tick_ns: Option<i64>,
}

/// Permits a server that has lost data to copy it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Grant {
    /// The nonce of its request.
    pub nonce: u64,
    /// It may vote again once it has this entry.
    pub barrier: u64,
}

impl LeaderNote {
    pub(crate) fn write(self, heartbeat: &mut Message) {
        heartbeat.request_snapshot = self.tick_ns.map_or(NO_TICK, i64::unsigned_abs);
        (heartbeat.index, heartbeat.log_term) = (self.committed, self.acknowledged_term);
        (heartbeat.reject_hint, heartbeat.commit_term) =
            self.grant.map_or((0, 0), |grant| (grant.nonce, grant.barrier));
    }

    /// `None` if the leader runs a version before 0.9.
    #[must_use]
    pub fn read(heartbeat: &Message) -> Option<Self> {
        let grant = Grant { nonce: heartbeat.reject_hint, barrier: heartbeat.commit_term };
        (heartbeat.request_snapshot != 0).then_some(LeaderNote {
            committed: heartbeat.index,
            acknowledged_term: heartbeat.log_term,
            grant: (grant.nonce != 0).then_some(grant),
            tick_ns: (heartbeat.request_snapshot != NO_TICK).then(|| tick_of(heartbeat)),
        })
    }
}

/// A follower's note in its response to a heartbeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FollowerNote {
    /// The nonce with which it asks for a [`Grant`]. Raft must not see such a response.
    pub request: Option<u64>,
    /// It is copying the data, and does not vote yet.
    pub is_copying: bool,
    pub room: Room,
    /// It asks for at least this tick, because it was deposed while it ran.
    pub wished_tick_ns: i64,
}

impl FollowerNote {
    pub(crate) fn write(self, response: &mut Message) {
        response.reject_hint = self.request.unwrap_or(0);
        (response.index, response.log_term) = (self.is_copying.into(), self.room as u64);
        response.request_snapshot = self.wished_tick_ns.unsigned_abs();
    }

    pub(crate) fn read(response: &Message) -> Self {
        let room = match response.log_term {
            0 => Room::Ample,
            1 => Room::Low,
            _ => Room::Exhausted,
        };
        let request = (response.reject_hint != 0).then_some(response.reject_hint);
        FollowerNote { request, is_copying: response.index != 0, room, wished_tick_ns: tick_of(response) }
    }
}

fn tick_of(message: &Message) -> i64 {
    i64::try_from(message.request_snapshot).map_or(TICK_MAX_NS, |tick_ns| tick_ns.min(TICK_MAX_NS))
}

/// Marks a request for a vote: the candidate knows that no other server has committed entries that it lacks.
pub(crate) fn vouch(request: &mut Message) {
    request.request_snapshot = 1;
}

pub(crate) fn vouches(request: &Message) -> bool {
    request.request_snapshot != 0
}

/// Marks an empty append that only carries the commit index. The follower responds only if it rejects it.
pub(crate) fn commit_notice(append: Message) -> Message {
    Message { request_snapshot: 1, ..append }
}

pub(crate) fn is_commit_notice(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppend && message.request_snapshot != 0 && message.entries.is_empty()
}
