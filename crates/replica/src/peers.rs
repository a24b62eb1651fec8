//! Messages from and to the peers of a replica.
//!
//! Invariants:
//! - A message of a peer cannot make raft panic: its type, terms and indexes are checked before raft sees it.
//! - A server that has just started, or has started raft again, does not vote for as long as a lease could last.

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, SnapshotStatus};
use state::State;

use crate::configuration::Peer;
use crate::leader::Offer;
use crate::message::{RaftMessage, offer_level, offered_level};
use crate::{Error, Moment, Replica, SnapshotMeta};

/// After this many heartbeats without a response, a server may have been restarted with another version.
const OFFER_HEARTBEATS: i64 = 3;

/// A message to a peer.
#[derive(Debug)]
pub struct Outgoing {
    /// The receiver.
    pub peer: Peer,
    pub number: u64,
    pub parcel: RaftMessage,
    /// The state that follows the message, if it is a snapshot. Report the result with [`Replica::snapshot_sent`].
    pub state: Option<State>,
}

/// Sends the messages of a replica. It must not block, and may lose messages.
pub trait Outbox: Send {
    fn send(&mut self, outgoing: Outgoing);
}

/// For a server without peers: drops all messages.
#[derive(Debug, Clone, Copy, Default)]
pub struct Unconnected;

impl Outbox for Unconnected {
    fn send(&mut self, _outgoing: Outgoing) {}
}

impl Replica {
    /// Handles a message from a peer. A snapshot message comes with its state, which must already be stored durably.
    pub fn step(&mut self, parcel: RaftMessage, state: Option<State>, now: Moment) -> Result<(), Error> {
        if let Some(reason) = &self.fenced {
            return Err(Error::Fatal(reason.clone()));
        }
        // While the store is full, raft would acknowledge entries that cannot be stored.
        if self.full.is_some() || parcel.message.to != self.me {
            return Ok(());
        }
        let RaftMessage { cluster, mut message, configuration } = parcel;
        use MessageType as M;
        let own = self.configuration();
        if own.cluster != 0 && own.cluster != cluster {
            return Ok(());
        }
        if let Some(configuration) = &configuration
            && own.peers.is_empty()
            && configuration.cluster == cluster
            && configuration.peers.contains_key(&self.me)
        {
            // The first configuration of a cluster is not in the log, so it comes with the message.
            self.take_configuration(configuration.clone())?;
            self.restart_raft(now)?;
            // It has followed no leader yet, so it may vote at once.
            self.silent_until = now;
        }
        match message.get_msg_type() {
            M::MsgRequestVote | M::MsgRequestPreVote if now < self.silent_until => return Ok(()),
            M::MsgAppend => self.check_append(&message)?,
            // A server that lost its log would panic if it was told to commit entries that it once acknowledged.
            M::MsgHeartbeat => message.commit = message.commit.min(self.node.raft.raft_log.last_index()),
            M::MsgSnapshot => {
                let (Some(configuration), Some(state)) = (configuration, state) else { return Ok(()) };
                let meta = message.get_snapshot().get_metadata();
                self.incoming = Some((SnapshotMeta { index: meta.index, term: meta.term }, configuration, state));
            }
            _ => {}
        }
        if self.configuration().peers.is_empty() {
            // Without a configuration, this server does not know whose votes count.
            return Ok(());
        }
        let speaks_for_leader = matches!(message.get_msg_type(), M::MsgAppend | M::MsgHeartbeat | M::MsgSnapshot);
        let answers = matches!(message.get_msg_type(), M::MsgAppendResponse | M::MsgHeartbeatResponse);
        if answers && self.node.raft.prs().get(message.from).is_some() {
            self.answered.insert(message.from, now);
            let expires = now.after_ns(OFFER_HEARTBEATS * self.settings.timing.heartbeat_ns());
            self.tasks.level_offered(message.from, Offer { level: offered_level(&message), expires }, now);
        }
        if speaks_for_leader && message.term >= self.node.raft.term {
            self.heard = Some(now);
            match message.get_msg_type() {
                M::MsgAppend => self.catch_up.note_append(message.commit),
                M::MsgHeartbeat => self.catch_up.note_heartbeat(message.commit),
                _ => {}
            }
        }
        self.probe.received(&message);
        // Errors only occur for peers that have been removed.
        let _ = self.node.step(message);
        self.settle();
        Ok(())
    }

    /// Fails if an entry contradicts a committed one: then one of the two servers has lost data.
    fn check_append(&mut self, message: &Message) -> Result<(), Error> {
        if message.term < self.node.raft.term {
            return Ok(());
        }
        let committed = self.node.raft.raft_log.committed;
        // If a snapshot has arrived and is not installed yet, the log begins after it.
        let first = self.node.raft.raft_log.first_index();
        let known = message.entries.iter().filter(|entry| entry.index <= committed && entry.index >= first);
        let mut contradicts = None;
        for entry in known {
            if self.node.raft.raft_log.term(entry.index).is_ok_and(|term| term != entry.term) {
                contradicts = Some(entry.index);
                break;
            }
        }
        contradicts.map_or(Ok(()), |index| {
            Err(self.fence(format!("the leader's log entry {index} differs from the one committed here")))
        })
    }

    /// Reports whether a snapshot has arrived at a peer.
    pub fn snapshot_sent(&mut self, peer: u64, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(peer, status);
    }

    /// Reports that messages to a peer were lost.
    pub fn unreachable(&mut self, peer: u64) {
        self.node.report_unreachable(peer);
    }

    pub(crate) fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            offer_level(&mut message, self.task_settings.max_level);
            let number = message.to;
            let Some(peer) = self.peer_or_sender(number) else { continue };
            let mut parcel = RaftMessage { cluster: self.configuration().cluster, message, configuration: None };
            let mut state = None;
            if self.may_lack_configuration(number, parcel.message.get_msg_type()) {
                parcel.configuration = Some(self.configuration().clone());
            }
            if parcel.message.get_msg_type() == MessageType::MsgSnapshot {
                // Send the newest state. It includes the one that raft has asked for.
                let view = self.node.store();
                let meta = parcel.message.mut_snapshot().mut_metadata();
                (meta.index, meta.term) = (view.applied.index, view.applied.term);
                meta.set_conf_state(view.configuration.conf_state());
                parcel.configuration = Some(view.configuration.clone());
                state = Some(self.state.clone());
            }
            self.probe.sending(&peer, &parcel.message);
            self.outbox.send(Outgoing { peer, number, parcel, state });
        }
    }

    /// Whether a peer may not know the configuration: it, or the whole cluster, is new.
    fn may_lack_configuration(&self, number: u64, kind: MessageType) -> bool {
        match kind {
            MessageType::MsgAppend | MessageType::MsgHeartbeat => {
                self.node.raft.prs().get(number).is_some_and(|progress| progress.matched == 0)
            }
            // These are rare, and a peer that never heard from a leader may be needed to elect the next one.
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => true,
            _ => false,
        }
    }

    /// Looks up a peer by raft id. A server that has not joined yet may know only the id of the leader that it replies
    /// to.
    fn peer_or_sender(&self, number: u64) -> Option<Peer> {
        let known = self.configuration().peers.get(&number).cloned();
        known.or_else(|| (number != INVALID_ID).then(Peer::default))
    }
}
