//! Keeps the messages of other histories away from raft.
//!
//! Invariants: raft gets no term, vote, entry, acknowledgement or snapshot from a server whose committed entries are
//! known to differ. Each message is judged by what it carries, so the order in which servers meet does not matter.

use raft::eraftpb::{Message, MessageType};

use super::hello::{Account, Hello, HistoryNote};
use super::lineage::Relation;
use super::rule;
use crate::{Channel, LeaderNote, Moment, RaftMessage, Replica};

fn is_from_leader(message: &Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot)
}

/// The index and the term of the entry that a heartbeat commits. After an empty probe, only this shows a conflict.
fn acknowledged_entry(message: &Message) -> Option<(u64, u64)> {
    let note = LeaderNote::read(message).filter(|_| message.get_msg_type() == MessageType::MsgHeartbeat)?;
    (note.acknowledged_term != 0).then_some((message.commit, note.acknowledged_term))
}

impl Replica {
    /// Whether the state that comes with this message may be stored. A start would load it, whatever raft says.
    pub fn accepts_snapshot(&mut self, parcel: &RaftMessage) -> bool {
        !self.awaits_repair() && self.is_of_own_history(parcel)
    }

    /// Handles what a message says about its sender's history. Returns whether it may go on towards raft.
    pub(crate) fn pass_gate(&mut self, parcel: &RaftMessage, now: Moment) -> bool {
        let from = parcel.message.from;
        let hello = parcel.history.as_ref().and_then(|note| note.1.as_deref());
        let conflict = self.conflicting_entry(&parcel.message);
        let is_own = conflict.is_none() && self.is_of_own_history(parcel);
        let was_rival = self.histories.is_rival(from);
        let has_data = hello.is_none_or(|hello| !hello.lacks_data);

        let Some(contact) = self.histories.contact(from, now) else { return is_own && hello.is_none() };
        contact.tip = parcel.history.as_ref().map(|note| note.0);
        contact.conflict = conflict.or(contact.conflict).filter(|_| !is_own && has_data);
        contact.is_refused = !is_own;
        if is_own && has_data {
            contact.present_at = Some(now);
        }

        if let Some(sent) = &parcel.configuration {
            contact.peer = sent.peers.get(&from).unwrap_or(&contact.peer).clone();
            // A rival that has moved has its old address in its configuration, until it has a leader.
            if let Some(address) = self.addresses.last_sender(from) {
                address.clone_into(&mut contact.peer.address);
            }

            // Compat: an older leader sends no hello, but its configuration until it gets an answer.
            let is_older_leader = parcel.history.is_none() && is_from_leader(&parcel.message);
            let told = hello.cloned().or_else(|| is_older_leader.then(|| Hello { serves: true, ..Hello::default() }));
            match told {
                Some(_) if is_own || !has_data => contact.rival = None,
                Some(hello) => {
                    let address = contact.peer.address.clone();
                    contact.note_rival(Account { number: from, address, configuration: sent.clone(), hello }, now);
                }
                None => {}
            }
        }

        if !was_rival && self.histories.is_rival(from) {
            self.histories.hurry();
        }
        if let Some(sent) =
            parcel.configuration.as_ref().filter(|sent| is_own && sent.index > self.configuration().index)
        {
            self.histories.is_dismissed = sent.dismissed.contains(&self.me);
        }
        if is_own && hello.is_some_and(|hello| hello.is_stopping) && self.configuration().votes(from) {
            self.tasks.server_stops(from, now);
        }
        if hello.is_some_and(|hello| hello.asks) {
            self.answer_hello(parcel, now);
        }
        is_own && hello.is_none()
    }

    /// Another cluster looks for one of its servers at this address. This server may have lost that disk, and have
    /// bootstrapped. Once it has writes, gossip keeps the two apart, so only a hello shows that to the operator.
    pub(crate) fn note_misdirected(&mut self, parcel: &RaftMessage, now: Moment) {
        let own = self.configuration();
        let may_be_meant = self.settings.asks_first && own.is_sole_voter(self.me) && own.lineage.written > 0;
        let sent = parcel.configuration.as_ref().filter(|sent| may_be_meant && sent.origin() != own.origin());

        if let Some(peer) = sent.and_then(|sent| sent.peers.get(&parcel.message.from))
            && let Some(contact) = self.histories.contact(parcel.message.from, now)
        {
            contact.peer = peer.clone();
            contact.is_refused = true;
        }
    }

    /// The index of an entry that would replace a committed one.
    fn conflicting_entry(&self, message: &Message) -> Option<u64> {
        let log = &self.node.raft.raft_log;
        let committed =
            log.first_index()..=log.committed.max(self.configuration().lineage.through).min(log.last_index());
        let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
        let named = acknowledged_entry(message).into_iter().chain(entries);
        let mut known = named.filter(|(index, _)| message.term >= self.node.raft.term && committed.contains(index));
        known.find(|(index, term)| log.term(*index).is_ok_and(|own| own != *term)).map(|(index, _)| index)
    }

    fn is_of_own_history(&mut self, parcel: &RaftMessage) -> bool {
        let own = self.configuration();
        if own.cluster != parcel.cluster || own.peers.is_empty() {
            return [0, parcel.cluster].contains(&own.cluster);
        }

        let tip = parcel.history.as_ref().map(|note| note.0).unwrap_or_default();
        let is_ahead = tip.0 > self.node.raft.raft_log.last_index() || is_from_leader(&parcel.message);
        if is_ahead && own.is_sole_voter(self.me) {
            // No other server leads or commits beside a sole voter. So its files are from before the cluster has grown.
            return false;
        }

        let by_lineage = || parcel.configuration.as_ref().map(|sent| own.lineage.compare(&sent.lineage));
        let conflict = self.histories.contacts.get(&parcel.message.from).and_then(|contact| contact.conflict);
        match own.lineage.compare_tip(tip).or_else(by_lineage) {
            Some(Relation::Same) => conflict.is_none_or(|index| index <= tip.0),
            Some(Relation::Unknown) => conflict.is_none() && self.trusts(parcel),
            // Without a relation, the next hello makes the sender add its lineage.
            Some(Relation::Parted) | None => false,
        }
    }

    /// Judges a sender that runs an older release, or whose epochs are forgotten.
    fn trusts(&mut self, parcel: &RaftMessage) -> bool {
        let RaftMessage { message, configuration, history, .. } = parcel;
        let hello = history.as_ref().and_then(|note| note.1.as_deref());
        let claims_to_lead = is_from_leader(message)
            || matches!(message.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
            || hello.is_some_and(|hello| hello.serves);

        match configuration {
            Some(sent) if claims_to_lead => {
                rule::is_plausible(sent, self.configuration(), self.me)
                    || self.stored_lineage().compare(&sent.lineage) == Relation::Same
            }
            _ if claims_to_lead && self.configuration().is_sole_voter(self.me) => false,
            _ => hello.is_some() || !self.histories.is_rival(message.from),
        }
    }

    /// Wraps a message for a peer. It has the configuration if the peer needs the lineage in it.
    pub(crate) fn parcel(&self, message: Message) -> RaftMessage {
        let own = self.configuration();
        let tip = own.lineage.tip();
        let contact = self.histories.contacts.get(&message.to);
        let lacks_epoch = contact.is_none_or(|known| known.tip.is_some_and(|its| its.0 < tip.0 && its.1 != tip.1));

        // The lineage in each heartbeat would fill a slow link. The peer can only compare the part that it has anyway.
        let is_brief = lacks_epoch && self.is_receiving(message.to) && Channel::of(&message) != Channel::Snapshot;
        if let Some(its) = contact.and_then(|known| known.tip).filter(|_| is_brief) {
            let history = Some(HistoryNote(own.lineage.tip_at(its.0), None));
            return RaftMessage { cluster: own.cluster, message, configuration: None, history };
        }

        let configuration = lacks_epoch.then(|| own.clone());
        RaftMessage { cluster: own.cluster, message, configuration, history: Some(HistoryNote(tip, None)) }
    }
}
