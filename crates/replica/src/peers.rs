//! Messages from and to the peers of a replica.
//!
//! Invariants:
//! - A message of a peer cannot make raft panic: its type, terms and indexes are checked before raft sees it.
//! - A server does not vote while a lease that it has granted could last, also after it has started raft again.

use raft::eraftpb::{Message, MessageType};
use raft::{CAMPAIGN_TRANSFER, INVALID_ID, ProgressState, SnapshotStatus, StateRole};
use state::State;

use crate::configuration::{Configuration, Peer};
use crate::leader::Offer;
use crate::message::{RaftMessage, offer_level, offered_level};
use crate::notes::{FollowerNote, LeaderNote, is_commit_notice, vouch};
use crate::repair::Loss;
use crate::timing::PLEDGE_TICKS;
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
        // Without a store, raft would acknowledge entries that cannot be stored.
        if self.outage.is_some() || self.node.store().failure().is_some() {
            return Ok(());
        }
        if parcel.message.to != self.me {
            self.note_misdirected(&parcel, now);
            return Ok(());
        }
        match self.admit(&parcel, now) {
            Ok(true) => self.pass_to_raft(parcel, state, now),
            // The next turn begins an outage.
            Ok(false) | Err(Error::Full(_) | Error::Failing(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Handles what a message says about this server's cluster and data. Returns whether raft may see it.
    fn admit(&mut self, parcel: &RaftMessage, now: Moment) -> Result<bool, Error> {
        let RaftMessage { message, configuration, .. } = parcel;
        if !self.pass_gate(parcel, now) {
            return Ok(false);
        }
        if self.configuration().peers.is_empty() && self.repair.is_none() {
            self.join(parcel, now)?;
        }
        if !self.screen(parcel, now)? || self.configuration().peers.is_empty() {
            return Ok(false);
        }
        if let Some(cause) = self.proof_of_loss(message) {
            self.lose_data(cause, now)?;
            return self.screen(parcel, now);
        }
        if let (Some(sent), MessageType::MsgHeartbeat) = (configuration, message.get_msg_type()) {
            self.mend_configuration(sent, now)?;
        }
        Ok(true)
    }

    /// Handles the first message of a server without a configuration.
    fn join(&mut self, parcel: &RaftMessage, now: Moment) -> Result<(), Error> {
        if self.configuration().cluster == 0 {
            // It has promised nothing, so it may have been a voter before it lost its disk.
            let store = self.node.mut_store().take_store();
            return self.await_repair(store, Configuration::default(), Loss::Possible, now);
        }
        // The first configuration of a cluster is not in the log, so it comes with the message.
        let sent = parcel.configuration.as_ref();
        if let Some(sent) = sent.filter(|sent| sent.cluster == parcel.cluster && sent.peers.contains_key(&self.me)) {
            self.take_configuration(sent.clone())?;
            self.restart_raft(now)?;
            // It has followed no leader yet, so it may vote at once.
            self.silent_until = now;
        }
        Ok(())
    }

    fn pass_to_raft(&mut self, parcel: RaftMessage, state: Option<State>, now: Moment) {
        use MessageType as M;
        let RaftMessage { mut message, configuration, .. } = parcel;
        let (kind, last) = (message.get_msg_type(), self.node.raft.raft_log.last_index());
        match kind {
            M::MsgRequestVote | M::MsgRequestPreVote if self.abstains() => return,
            // The leader has given up its lease.
            M::MsgRequestVote if message.context == CAMPAIGN_TRANSFER => {}
            M::MsgRequestVote | M::MsgRequestPreVote if now < self.silent_until => return,
            M::MsgRequestVote | M::MsgRequestPreVote => self.open_to_candidate(&message, now),
            // Raft would panic if an older leader told it to commit entries that it has lost.
            M::MsgHeartbeat => message.commit = message.commit.min(last),
            M::MsgSnapshot => {
                let (Some(configuration), Some(state)) = (configuration, state) else { return };
                let meta = message.get_snapshot().get_metadata();
                self.incoming = Some((SnapshotMeta { index: meta.index, term: meta.term }, configuration, state));
            }
            // The follower has committed entries that this leader lacks, so it must not count.
            M::MsgAppendResponse if !message.reject && message.index > last && message.term == self.node.raft.term => {
                return;
            }
            M::MsgAppendResponse | M::MsgHeartbeatResponse if !self.note_response(&message, now) => return,
            _ => {}
        }
        if matches!(kind, M::MsgAppend | M::MsgHeartbeat | M::MsgSnapshot) && message.term >= self.node.raft.term {
            self.heard = Some(now);
            self.vacancy = None;
            if kind == M::MsgHeartbeat {
                self.pledge(&message, now);
            }
            match (kind, LeaderNote::read(&message)) {
                (M::MsgAppend, _) => self.catch_up.note_committed(message.commit),
                (M::MsgHeartbeat, Some(note)) => self.catch_up.note_committed(note.committed),
                (M::MsgHeartbeat, None) => self.catch_up.note_heartbeat(message.commit),
                _ => {}
            }
        }
        if is_commit_notice(&message) {
            self.take_commit_notice(message);
        } else {
            self.probe.received(&message);
            self.note_flow(&mut message, now);
            // Errors only occur for peers that have been removed.
            let _ = self.node.step(message);
        }
        self.settle();
    }

    /// The response to this heartbeat gives the leader a lease.
    fn pledge(&mut self, heartbeat: &Message, now: Moment) {
        let pledge_ns = match LeaderNote::read(heartbeat).and_then(|note| note.tick_ns) {
            Some(tick_ns) => {
                self.pace.follow(tick_ns, heartbeat.term, now);
                PLEDGE_TICKS * tick_ns
            }
            None => self.settings.timing.older_pledge_ns(),
        };
        self.silent_until = self.silent_until.max(now.after_ns(pledge_ns));
    }

    /// Records what a follower's response says about it. Returns whether raft may see it.
    fn note_response(&mut self, message: &Message, now: Moment) -> bool {
        let (from, raft) = (message.from, &self.node.raft);
        let is_member = raft.prs().get(from).is_some();
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
            let note = FollowerNote::read(message);
            if !is_member || raft.state != StateRole::Leader || message.term != raft.term {
                if note.request.is_some() {
                    return false;
                }
            } else {
                self.forget_earlier_followers();
                self.rooms.insert(from, note.room);
                self.pace.note_wish(note.wished_tick_ns, now);
                if !self.note_repair(from, note) {
                    self.answered.remove(&from);
                    return false;
                }
            }
        } else if !message.reject && message.term == raft.term {
            self.note_acknowledged(from, message.index);
        }
        if is_member {
            // A server under repair cannot vote. So it is not healthy, is not promoted, and cannot take over.
            if self.repairees.contains_key(&from) {
                self.answered.remove(&from);
            } else {
                self.answered.insert(from, now);
            }
            let expires = now.after_ns(OFFER_HEARTBEATS * self.settings.timing.heartbeat_ns());
            self.tasks.level_offered(from, Offer { level: offered_level(message), expires }, now);
        }
        true
    }

    /// Drops what followers have told this server in an earlier term. Another leader may have replaced its barriers.
    fn forget_earlier_followers(&mut self) {
        if std::mem::replace(&mut self.followers_term, self.node.raft.term) != self.node.raft.term {
            self.repairees.clear();
            self.rooms.clear();
        }
    }

    /// Reports whether a snapshot has arrived at a peer.
    pub fn snapshot_sent(&mut self, peer: u64, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(peer, status);
    }

    /// Reports that messages to a peer were lost.
    pub fn unreachable(&mut self, peer: u64) {
        // Raft would repeat all entries under way. If some are lost, the peer rejects the next append.
        if !self.is_receiving(peer) {
            self.node.report_unreachable(peer);
        }
    }

    pub(crate) fn send(&mut self, messages: Vec<Message>) {
        self.forget_earlier_followers();
        for mut message in messages {
            offer_level(&mut message, self.task_settings.max_level);
            self.add_note(&mut message);
            let number = message.to;
            let Some(peer) = self.peer_or_sender(number) else { continue };
            // A stalled server takes the sender of any heartbeat for its leader.
            if !peer.voter && message.get_msg_type() == MessageType::MsgHeartbeat && self.histories.is_rival(number) {
                continue;
            }
            let mut parcel = self.parcel(message);
            let mut state = None;
            if self.may_lack_configuration(number, parcel.message.get_msg_type()) {
                parcel.configuration = Some(self.configuration().clone());
            }
            if parcel.message.get_msg_type() == MessageType::MsgSnapshot {
                // Send the newest state. It includes the one that raft has asked for.
                let sent = self.sendable();
                let meta = parcel.message.mut_snapshot().mut_metadata();
                (meta.index, meta.term) = (sent.meta.index, sent.meta.term);
                meta.set_conf_state(sent.configuration.conf_state());
                (parcel.configuration, state) = (Some(sent.configuration), Some(sent.state));
            }
            self.probe.sending(&peer, &parcel.message);
            self.post(number, peer, parcel, state);
        }
    }

    fn add_note(&self, message: &mut Message) {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat => {
                let log = &self.node.raft.raft_log;
                let (committed, acknowledged_term) = (log.committed, log.term(message.commit).unwrap_or(0));
                // A heartbeat may be sent after the term in which it was made.
                let grant = self.grant_for(message.to).filter(|_| message.term == self.followers_term);
                LeaderNote { committed, acknowledged_term, grant, tick_ns: Some(self.pace.tick_ns()) }.write(message);
            }
            MessageType::MsgHeartbeatResponse => {
                let wished_tick_ns = self.heard.map_or(0, |heard| self.pace.wish_ns(heard));
                FollowerNote { request: None, is_copying: self.repair.is_some(), room: self.room, wished_tick_ns }
                    .write(message);
            }
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote if self.may_vouch() => vouch(message),
            _ => {}
        }
    }

    /// Whether a peer may not know the configuration: it is new or has been away, or the whole cluster is new.
    fn may_lack_configuration(&self, number: u64, kind: MessageType) -> bool {
        let progress = self.node.raft.prs().get(number);
        match kind {
            MessageType::MsgAppend | MessageType::MsgHeartbeat if self.is_receiving(number) => false,
            MessageType::MsgAppend => progress.is_some_and(|progress| progress.matched == 0),
            MessageType::MsgHeartbeat => {
                progress.is_some_and(|progress| progress.matched == 0 || progress.state != ProgressState::Replicate)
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
