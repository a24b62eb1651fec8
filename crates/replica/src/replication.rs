//! Sends a leader's appends and heartbeats when each peer's [`Flow`] allows them.
//!
//! The raft library counts messages instead of bytes, and repeats a probe after each response to a heartbeat. So its
//! window stays closed, and is opened here for one append at a time.
//!
//! Invariants: a heartbeat is made when it is sent, and commits only entries that the peer has acknowledged. So it may
//! overtake appends. It is never sent before its round has begun, so a delay does not lengthen a lease.

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};
use raft::{Inflights, Progress, ProgressState, Raft, StateRole};

use crate::flow::{Append, Flow, Mode, Position, TRANSFER_BYTES};
use crate::notes::commit_notice;
use crate::view::LogView;
use crate::{Moment, Replica};

/// The size of an entry in a message, without its data.
const ENTRY_HEAD: u64 = 21;

/// The kinds of messages that need a connection of their own, so that they do not wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Channel {
    /// Heartbeats, votes and all responses.
    Control,
    Entries,
    Snapshot,
}

impl Channel {
    #[must_use]
    pub fn of(message: &Message) -> Self {
        match message.get_msg_type() {
            // An heir has all entries already. But it may need the last commit index to know that it is a voter.
            MessageType::MsgAppend | MessageType::MsgTimeoutNow => Channel::Entries,
            MessageType::MsgSnapshot => Channel::Snapshot,
            _ => Channel::Control,
        }
    }
}

/// A leader's flows, one for each other member.
#[derive(Debug, Default)]
pub(crate) struct Flows {
    term: u64,
    peers: BTreeMap<u64, Flow>,
}

impl Flows {
    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.peers.values().filter_map(Flow::deadline).min()
    }

    /// Lets the next heartbeat for each peer pass at once.
    pub(crate) fn hurry(&mut self) {
        self.peers.values_mut().for_each(Flow::hurry);
    }

    /// Passes raft's wish for a heartbeat or an append to the peer's flow. Returns `false` for other messages.
    fn absorb(&mut self, message: &Message) -> bool {
        let Some(flow) = self.peers.get_mut(&message.to).filter(|_| message.term == self.term) else { return false };
        match message.get_msg_type() {
            MessageType::MsgHeartbeat => flow.hold_heartbeat(round_of(&message.context)),
            MessageType::MsgAppend => flow.prompt(),
            _ => return false,
        }
        true
    }
}

impl Replica {
    /// Sends messages that were taken from raft. A leader also sends all else that is due: it need not store first.
    pub(crate) fn replicate(&mut self, mut messages: Vec<Message>, now: Moment) {
        if self.node.raft.state != StateRole::Leader || self.is_failing() {
            self.flows.peers.clear();
            return self.send(messages);
        }

        self.update_flows(now);
        let raft = &mut self.node.raft;
        messages.append(&mut raft.msgs);
        messages.retain(|message| !self.flows.absorb(message));

        let mut due = Vec::new();
        for (number, flow) in &mut self.flows.peers {
            due.extend(flow.take_heartbeat().map(|round| heartbeat(raft, *number, round)));
            add_appends(raft, *number, flow, &mut due);
        }
        due.append(&mut messages);

        if self.node.store().failure().is_none() {
            self.send(due);
        }
    }

    fn update_flows(&mut self, now: Moment) {
        let raft = &mut self.node.raft;
        let is_same_term = std::mem::replace(&mut self.flows.term, raft.term) == raft.term;
        self.flows.peers.retain(|number, _| is_same_term && raft.prs().get(*number).is_some());

        for (_, progress) in raft.mut_prs().iter_mut() {
            progress.ins = Inflights::new(0);
        }

        // A leader that hands over, or removes itself, sends no later notice.
        let urgent_through = if raft.lead_transferee.is_some() { u64::MAX } else { raft.pending_conf_index };
        for (number, progress) in raft.prs().iter().filter(|(number, _)| **number != self.me) {
            let votes = raft.prs().conf().voters().contains(*number);
            let flow = self.flows.peers.entry(*number).or_default();
            flow.observe(position(progress, votes), now, self.ticks);
            flow.set_urgent_through(urgent_through);
        }
    }

    /// Tells a peer's flow about its response, just before raft sees it.
    pub(crate) fn note_flow(&mut self, message: &mut Message, now: Moment) {
        let raft = &mut self.node.raft;
        let is_current = raft.state == StateRole::Leader && message.term == raft.term;
        let Some(flow) = self.flows.peers.get_mut(&message.from).filter(|_| is_current) else { return };

        match message.get_msg_type() {
            MessageType::MsgHeartbeatResponse => {
                flow.heartbeat_answered(round_of(&message.context), now);
                count_for_earlier_rounds(raft, message);
            }
            MessageType::MsgAppendResponse => {
                flow.append_answered(message.reject);
                end_empty_probe(raft, message);
            }
            _ => {}
        }
    }

    /// Passes a commit notice to raft, and drops the acknowledgement. It would wake the leader for nothing. If an
    /// earlier acknowledgement was lost, the leader checks after the next heartbeat.
    pub(crate) fn take_commit_notice(&mut self, notice: Message) {
        let term = notice.term;
        let queued = self.node.raft.msgs.len();
        // Errors only occur for peers that have been removed.
        let _ = self.node.step(notice);

        let responses = &mut self.node.raft.msgs;
        if responses.len() > queued {
            responses.pop_if(|response| !response.reject && response.term == term);
        }
    }

    /// Whether a peer follows this leader, and many entries or a snapshot are under way to it.
    pub(crate) fn is_receiving(&self, number: u64) -> bool {
        let patience = self.settings.timing.election_ticks() as u64;
        self.flows.peers.get(&number).is_some_and(|flow| flow.is_receiving(patience))
    }
}

fn position(progress: &Progress, votes: bool) -> Position {
    let mode = match progress.state {
        ProgressState::Probe => Mode::Probe,
        ProgressState::Replicate => Mode::Replicate,
        ProgressState::Snapshot => Mode::Snapshot,
    };
    Position { mode, matched: progress.matched, next: progress.next_idx, votes }
}

fn round_of(context: &[u8]) -> u64 {
    context.try_into().map_or(0, u64::from_be_bytes)
}

fn blank(raft: &Raft<LogView>, to: u64, kind: MessageType) -> Message {
    let mut message = Message { to, from: raft.id, term: raft.term, ..Message::default() };
    message.set_msg_type(kind);
    message
}

fn heartbeat(raft: &Raft<LogView>, to: u64, round: u64) -> Message {
    let mut message = blank(raft, to, MessageType::MsgHeartbeat);
    message.commit = raft.prs().get(to).map_or(0, |progress| progress.matched).min(raft.raft_log.committed);
    if round != 0 {
        message.context = round.to_be_bytes().to_vec().into();
    }
    message
}

/// Each pass of the loop uses up some of the budget, or is the last one.
fn add_appends(raft: &mut Raft<LogView>, to: u64, flow: &mut Flow, due: &mut Vec<Message>) {
    while let Some(append) = flow.take_append(raft.raft_log.last_index(), raft.raft_log.committed) {
        let made = match append {
            Append::Entries(bytes) => next_message(raft, to, bytes),
            Append::Guess => next_message(raft, to, TRANSFER_BYTES / 2),
            Append::Empty => empty_append(raft, to).or_else(|| next_message(raft, to, 0)),
            Append::CommitNotice => empty_append(raft, to).map(commit_notice).or_else(|| next_message(raft, to, 0)),
        };
        let Some(mut message) = made else { return };
        if append == Append::Guess && bytes_of(&message) >= TRANSFER_BYTES {
            message.clear_entries();
        }

        let bytes = bytes_of(&message);
        flow.appended(message.index + message.entries.len() as u64, bytes, message.commit);
        due.push(message);
        if bytes == 0 {
            return;
        }
    }
}

fn bytes_of(append: &Message) -> u64 {
    append.entries.iter().map(|entry| ENTRY_HEAD + entry.data.len() as u64).sum()
}

/// Lets raft make one append of about this size, or a snapshot if the log lacks the entries.
fn next_message(raft: &mut Raft<LogView>, to: u64, bytes: u64) -> Option<Message> {
    let progress = raft.mut_prs().get_mut(to)?;
    progress.ins = Inflights::new(1);
    progress.resume();

    let usual = std::mem::replace(&mut raft.max_msg_size, bytes);
    raft.send_append(to);
    raft.max_msg_size = usual;

    raft.mut_prs().get_mut(to)?.ins = Inflights::new(0);
    raft.msgs.pop()
}

/// `None` if the log no longer has the entry before the peer's next one.
fn empty_append(raft: &Raft<LogView>, to: u64) -> Option<Message> {
    let index = raft.prs().get(to)?.next_idx.checked_sub(1)?;
    let log_term = raft.raft_log.term(index).ok().filter(|term| *term != 0 || index == 0)?;
    Some(Message { index, log_term, commit: raft.raft_log.committed, ..blank(raft, to, MessageType::MsgAppend) })
}

/// Raft ends a probe only if the response acknowledges a new entry.
fn end_empty_probe(raft: &mut Raft<LogView>, response: &Message) {
    let Some(progress) = raft.mut_prs().get_mut(response.from) else { return };
    let confirms = !response.reject && response.index == progress.matched && response.index + 1 == progress.next_idx;
    if confirms && progress.state == ProgressState::Probe {
        progress.become_replicate();
    }
}

/// Peers skip different rounds, and raft waits for a majority in one round. But a response also proves that its sender
/// followed this leader after each earlier round began. So it is changed to name the newest round with a majority.
fn count_for_earlier_rounds(raft: &mut Raft<LogView>, response: &mut Message) {
    let answered = round_of(&response.context);
    let is_covered = |context: &&Vec<u8>| round_of(context) <= answered;

    let reads = &mut raft.read_only;
    for context in reads.read_index_queue.iter().take_while(is_covered) {
        if let Some(round) = reads.pending_read_index.get_mut(context) {
            round.acks.insert(response.from);
        }
    }

    let reads = &raft.read_only;
    let has_majority = |context: &&Vec<u8>| {
        reads.pending_read_index.get(*context).is_some_and(|round| raft.prs().has_quorum(&round.acks))
    };
    if let Some(context) = reads.read_index_queue.iter().filter(is_covered).rfind(has_majority) {
        response.context = context.clone().into();
    }
}
