//! Times raft's messages: round trips on the leader, and the time until the response on followers.
//!
//! Messages are pipelined, so only one of each kind is timed at a time. The others cost no clock reading.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use metrics::{Counter, Histogram, counter, histogram};
use net::meter::millis;
use raft::eraftpb::{Message, MessageType};
use replica::Peer;

/// A message that has had no response for this long counts as lost.
const LOST_AFTER: Duration = Duration::from_secs(10);

/// Times one request until its response.
struct Exchange {
    timer: Histogram,
    /// The log index that the response must reach, and the start.
    pending: Option<(u64, Instant)>,
}

impl Exchange {
    fn new(timer: Histogram) -> Self {
        Exchange { timer, pending: None }
    }

    fn begin(&mut self, index: u64) {
        self.pending.get_or_insert_with(|| (index, Instant::now()));
    }

    fn end(&mut self, index: u64) {
        let took = self.pending.take_if(|(awaited, _)| *awaited <= index).map(|(_, started)| started.elapsed());
        if let Some(took) = took.filter(|took| *took < LOST_AFTER) {
            self.timer.record(millis(took));
        }
    }
}

struct Follower {
    heartbeat: Exchange,
    append: Exchange,
    entries: Counter,
}

impl Follower {
    fn new(peer: &Peer) -> Self {
        let labels = [("peer_id", peer.id.clone())];
        Follower {
            heartbeat: Exchange::new(histogram!("consul.raft.replication.heartbeat", &labels)),
            append: Exchange::new(histogram!("consul.raft.replication.appendEntries.rpc", &labels)),
            entries: counter!("consul.raft.replication.appendEntries.logs", &labels),
        }
    }
}

/// The timers of one role; they are replaced when the role changes.
pub(super) struct Messages {
    /// By raft's number.
    followers: BTreeMap<u64, Follower>,
    heartbeat: Exchange,
    append: Exchange,
    vote: Exchange,
}

impl Messages {
    pub(super) fn new() -> Self {
        Messages {
            followers: BTreeMap::new(),
            heartbeat: Exchange::new(histogram!("consul.raft.rpc.processHeartbeat")),
            append: Exchange::new(histogram!("consul.raft.rpc.appendEntries")),
            vote: Exchange::new(histogram!("consul.raft.rpc.requestVote")),
        }
    }

    pub(super) fn received(&mut self, message: &Message) {
        match (message.get_msg_type(), self.followers.get_mut(&message.from)) {
            (MessageType::MsgHeartbeat, _) => self.heartbeat.begin(0),
            (MessageType::MsgAppend, _) => self.append.begin(0),
            // Raft ignores some requests for votes, so an earlier one may never have had a response.
            (MessageType::MsgRequestVote | MessageType::MsgRequestPreVote, _) => {
                self.vote.pending = Some((0, Instant::now()));
            }
            (MessageType::MsgHeartbeatResponse, Some(follower)) => follower.heartbeat.end(0),
            (MessageType::MsgAppendResponse, Some(follower)) => follower.append.end(message.index),
            _ => {}
        }
    }

    pub(super) fn sending(&mut self, peer: &Peer, message: &Message) {
        match (message.get_msg_type(), message.entries.last()) {
            (MessageType::MsgHeartbeat, _) => self.follower(peer, message.to).heartbeat.begin(0),
            (MessageType::MsgAppend, Some(last)) => {
                let follower = self.follower(peer, message.to);
                follower.append.begin(last.index);
                follower.entries.increment(message.entries.len() as u64);
            }
            (MessageType::MsgHeartbeatResponse, _) => self.heartbeat.end(0),
            (MessageType::MsgAppendResponse, _) => self.append.end(0),
            (MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse, _) => self.vote.end(0),
            _ => {}
        }
    }

    fn follower(&mut self, peer: &Peer, number: u64) -> &mut Follower {
        // Forgets the servers that were removed during a long leadership.
        if self.followers.len() > replica::PEERS_MAX {
            self.followers.clear();
        }
        self.followers.entry(number).or_insert_with(|| Follower::new(peer))
    }
}
