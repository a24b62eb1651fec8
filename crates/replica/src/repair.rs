//! Repairs a server that has lost data, from its peers.
//!
//! Such a server may have forgotten votes and acknowledged entries. It goes through two steps:
//!
//! 1. It *waits*. It takes no part in raft and leaves its files alone. It answers heartbeats with a nonce.
//! 2. The leader commits a new entry without it, the *barrier*, and then grants that nonce. The server sets its files
//!    aside and *copies* the log. It acknowledges entries, but votes only once it has the barrier.
//!
//! Why this is safe: a candidate that got a forgotten vote asked for it before the barrier existed. So it lacks the
//! barrier, and a majority of the other servers refuses it. Every committed entry with a forgotten acknowledgement
//! precedes the barrier, so the server has it again when it next votes. Asking the others for their terms would not be
//! enough: with five servers, the candidate may be the one that does not answer.
//!
//! An empty server cannot know whether it is new or has lost its disk, so new servers take the same steps.
//!
//! Not here: the files (`disk`), and when a server gives up entries that the leader lacks (`history`).

use raft::StateRole;
use raft::eraftpb::{EntryType, HardState, Message, MessageType};
use state::State;

use crate::catch_up::CatchUp;
use crate::history::Reliance;
use crate::leader::Notice;
use crate::leadership::mix;
use crate::notes::{FollowerNote, Grant, LeaderNote, vouches};
use crate::view::LogView;
use crate::{
    COMMITTED_BYTES_MAX, Configuration, Error, LogStore, MemoryLog, Moment, ProposalId, RaftMessage, Replica,
    SnapshotMeta, StoreError, digest, node,
};

/// The log entry of a barrier: a checkpoint without an id. Every release skips it, so it needs no feature level.
const BARRIER: u8 = digest::CHECKPOINT;
/// Files that could not be read are tried again after this time, which doubles up to the second one.
const REREAD_NS: (i64, i64) = (2_000_000_000, 32_000_000_000);
const EMPTY: &str = "this server is a voter, but has no log";

/// How far the repair of this server has come, with the reason for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairStep {
    Waiting(String),
    Copying(String),
}

/// Why a repair begins.
pub(crate) enum Loss {
    /// The server is empty. It may just be new.
    Possible,
    /// The files can be read, but lack something.
    Proven(String),
    /// The store says so. It may read its files at a later attempt.
    Reported(String),
}

pub(crate) struct Repair {
    /// `None` for a server that may just be new.
    cause: Option<String>,
    step: Step,
    pub(crate) reliance: Reliance,
}

enum Step {
    /// Raft runs on an empty store meanwhile, and gets no input.
    Waiting { store: Box<dyn LogStore>, nonce: u64, reread_at: Moment, pause_ns: i64 },
    /// `sponsor` is a candidate that has vouched for its log. It gets this server's vote.
    Copying { barrier: u64, sponsor: Option<u64> },
}

/// The leader's record of a server under repair.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Repairee {
    /// What it gets once the barrier is committed; `None` if an earlier leader has let it copy.
    grant: Option<Grant>,
    is_told: bool,
}

impl Replica {
    /// `None` if this server has lost nothing.
    #[must_use]
    pub fn repair(&self) -> Option<RepairStep> {
        let Repair { cause, step, .. } = self.repair.as_ref()?;
        cause.clone().map(if matches!(step, Step::Waiting { .. }) { RepairStep::Waiting } else { RepairStep::Copying })
    }

    /// Whether the next message may set the files aside. No snapshot may be written then.
    #[must_use]
    pub fn awaits_repair(&self) -> bool {
        matches!(self.repair, Some(Repair { step: Step::Waiting { .. }, .. }))
    }

    /// Begins the repair of a running server, whose files can be read.
    pub(crate) fn lose_data(&mut self, cause: String, now: Moment) -> Result<(), Error> {
        let (mut store, configuration) = (self.node.mut_store().take_store(), self.configuration().clone());
        // If the note cannot be stored, the next heartbeat after a restart shows the loss again.
        let _ = store.set_loss(Some(&cause));
        self.await_repair(store, configuration, Loss::Proven(cause), now)
    }

    /// Reports that this server is a copy of the current one at this address. It lacks what that one acknowledges and
    /// promises from now on, so it has lost data. A leader repairs it if it ever takes the original's place.
    pub(crate) fn meet_original(&mut self, address: &str, now: Moment) -> Result<(), Error> {
        if self.repair.is_some() || self.outage.is_some() {
            return Ok(());
        }

        let cause = format!(
            "this data directory is a copy: the server at {address} has run beside it with the same node ID, and may \
             have newer writes. If that server is in use, stop this one, or give it another node_name and an empty data \
             directory. If the copies replace all servers, stop the old ones and recover the copies with peers.json"
        );
        self.news.leadership_changed = true;
        self.lose_data(cause, now)
    }

    /// Drops the state and stops raft. Fails if no other server could have the data.
    pub(crate) fn await_repair(
        &mut self,
        store: Box<dyn LogStore>,
        configuration: Configuration,
        loss: Loss,
        now: Moment,
    ) -> Result<(), Error> {
        let (never, pause_ns) = (Moment(u64::MAX), REREAD_NS.0);
        let (cause, reread_at) = match loss {
            Loss::Possible => (None, never),
            Loss::Proven(cause) => (Some(cause), never),
            Loss::Reported(cause) => (Some(cause), now.after_ns(pause_ns)),
        };
        let is_only_voter = configuration.is_sole_voter(self.me);
        let would_bootstrap =
            configuration.peers.is_empty() && self.settings.founding.is_some() && !self.is_departing();
        if let Some(cause) = cause.as_ref().filter(|_| is_only_voter || would_bootstrap) {
            return Err(self.fence(format!(
                "{cause}. No other server has the data, as far as this one knows, so it refuses to start. Move the \
                 directory `raft` out of the data directory. If the cluster has other servers, start this one with them \
                 in `retry_join`. If not, start it and restore a backup with `curule snapshot restore`"
            )));
        }
        let view = LogView::new(Box::new(MemoryLog::default()), configuration, self.me, SnapshotMeta::default());
        self.node = node(view, self.me, self.settings.timing)?;
        self.settle();
        self.set_state(State::new(self.settings.limits), now);
        (self.catch_up, self.heard) = (CatchUp::new(0), None);
        // Two bits are dropped, because messages have a limit for numbers.
        let nonce = (mix(self.settings.seed ^ mix(now.0)) >> 2).max(1);
        let step = Step::Waiting { store, nonce, reread_at, pause_ns };
        self.repair = Some(Repair { cause, step, reliance: Reliance::default() });
        Ok(())
    }

    /// Ends the wait if the files can be read after all. Shared storage may have failed for all servers at once.
    pub(crate) fn reread(&mut self, now: Moment) -> Result<(), Error> {
        let Some(Repair { step: Step::Waiting { store, reread_at, pause_ns, .. }, .. }) = &mut self.repair else {
            return Ok(());
        };
        if now < *reread_at {
            return Ok(());
        }
        *pause_ns = (*pause_ns * 2).min(REREAD_NS.1);
        *reread_at = now.after_ns(*pause_ns);
        if store.reopen().is_err() || store.loss().is_some() {
            return Ok(());
        }
        let store = self.withdraw_store();
        self.load(store, now)
    }

    /// Takes the store from raft, or from a repair, which ends. The caller must start one of them again.
    pub(crate) fn withdraw_store(&mut self) -> Box<dyn LogStore> {
        match self.repair.take() {
            Some(Repair { step: Step::Waiting { store, .. }, .. }) => store,
            _ => self.node.mut_store().take_store(),
        }
    }

    /// Handles a message while this server is under repair. Returns whether raft may see it.
    pub(crate) fn screen(&mut self, parcel: &RaftMessage, now: Moment) -> Result<bool, Error> {
        use MessageType as M;
        let RaftMessage { cluster, message, configuration, .. } = parcel;
        let Some(repair) = &mut self.repair else { return Ok(true) };
        let kind = message.get_msg_type();
        let asks_for_vote = matches!(kind, M::MsgRequestVote | M::MsgRequestPreVote);
        let may_sponsor = asks_for_vote && vouches(message) && repair.reliance.admits(message.index, message.log_term);
        let nonce = match &mut repair.step {
            Step::Copying { sponsor, .. } => {
                if may_sponsor {
                    *sponsor = Some(message.from);
                }
                return Ok(if asks_for_vote { *sponsor == Some(message.from) } else { kind != M::MsgTimeoutNow });
            }
            Step::Waiting { nonce, .. } => *nonce,
        };
        let configuration = configuration.as_ref().filter(|sent| sent.cluster == *cluster);
        let configuration = configuration.filter(|sent| sent.peers.contains_key(&self.me));
        if configuration.is_some_and(|sent| sent.votes(self.me)) {
            repair.cause.get_or_insert_with(|| EMPTY.to_owned());
        }
        let (barrier, term) = match (kind, LeaderNote::read(message)) {
            _ if may_sponsor => (message.index + 1, 0),
            // Without the configuration, the leader has believed a late acknowledgement. A new request corrects that.
            (M::MsgHeartbeat, Some(LeaderNote { grant: Some(grant), .. }))
                if grant.nonce == nonce && configuration.is_some() =>
            {
                (grant.barrier, message.term)
            }
            (M::MsgHeartbeat, Some(_)) => {
                self.ask_for_grant(*cluster, message.from, message.term, nonce);
                return Ok(false);
            }
            // Compat: older leaders know no barrier.
            (M::MsgHeartbeat, None) => (message.commit.max(1), message.term),
            _ => return Ok(false),
        };
        let Some(configuration) = configuration else { return Ok(false) };
        let step = Step::Copying { barrier, sponsor: asks_for_vote.then_some(message.from) };
        self.begin_copy(step, configuration.clone(), term, now)
    }

    fn ask_for_grant(&mut self, cluster: u64, number: u64, term: u64, nonce: u64) {
        let mut message = Message { to: number, from: self.me, term, ..Message::default() };
        message.set_msg_type(MessageType::MsgHeartbeatResponse);
        FollowerNote { request: Some(nonce), ..FollowerNote::default() }.write(&mut message);
        let peer = self.configuration().peers.get(&number).cloned().unwrap_or_default();
        let parcel = RaftMessage { cluster, ..self.parcel(message) };
        self.post(number, peer, parcel, None);
    }

    /// Sends a request to all peers while this server waits, so that the leader does not count on it.
    pub(crate) fn call_peers(&mut self) {
        let Some(Repair { step: Step::Waiting { nonce, .. }, .. }) = self.repair else { return };
        let Configuration { cluster, peers, .. } = self.configuration().clone();
        for number in peers.into_keys() {
            if number != self.me {
                self.ask_for_grant(cluster, number, 1, nonce);
            }
        }
    }

    /// Sets the files aside, and starts raft with an empty log. If the disk refuses, the next grant tries again.
    fn begin_copy(
        &mut self,
        copying: Step,
        configuration: Configuration,
        term: u64,
        now: Moment,
    ) -> Result<bool, Error> {
        let Some(Repair { cause, step, .. }) = &mut self.repair else { return Ok(false) };
        let Step::Waiting { store, .. } = step else { return Ok(false) };
        let departure = self.histories.departure();
        let emptied = departure
            .map_or(Ok(()), |departure| departure.record(configuration.cluster, &mut **store))
            .and_then(|()| store.set_loss(Some(cause.as_deref().unwrap_or("this server has not finished joining"))))
            .and_then(|()| self.histories.discarded().map_or(Ok(()), |about| store.keep_discarded(about)))
            .and_then(|()| store.set_aside())
            .and_then(|()| store.set_configuration(configuration.encode()))
            .and_then(|()| store.append(&[], Some(&HardState { term, ..HardState::default() })));
        if let Err(error) = emptied {
            *cause = Some(format!("cannot begin a new log: {error}"));
            return Ok(false);
        }
        let store = std::mem::replace(store, Box::new(MemoryLog::default()));
        *step = copying;
        self.histories.copy_began();
        let view = LogView::new(store, configuration, self.me, SnapshotMeta::default());
        self.node = node(view, self.me, self.settings.timing)?;
        // The leader whose lease it may have supported is either the sender, or has lost its majority.
        self.silent_until = now;
        self.news.leadership_changed = true;
        Ok(true)
    }

    /// Ends the repair once the barrier is durable here. Call this before it is acknowledged.
    pub(crate) fn finish_repair(&mut self, notices: &mut Vec<Notice>) -> Result<(), StoreError> {
        let Some(Repair { cause, step: Step::Copying { barrier, .. }, .. }) = &self.repair else { return Ok(()) };
        let store = &mut self.node.mut_store().store;
        if store.last_index() < *barrier {
            return Ok(());
        }
        store.set_loss(None)?;
        if cause.is_some() {
            notices.push(Notice { is_error: false, text: "this server has been repaired from its peers".to_owned() });
        }
        self.repair = None;
        Ok(())
    }

    /// Why a heartbeat proves that this server has lost data, if it does. The leader is of its own history.
    pub(crate) fn proof_of_loss(&self, message: &Message) -> Option<String> {
        if message.get_msg_type() != MessageType::MsgHeartbeat || message.term < self.node.raft.term {
            return None;
        }
        let log = &self.node.raft.raft_log;
        // If a snapshot has arrived and is not installed yet, the log begins after it.
        let differs = |index, term| index >= log.first_index() && log.term(index).is_ok_and(|own| own != term);
        let index = message.commit;
        let term = LeaderNote::read(message)?.acknowledged_term;
        (index > log.last_index() || term != 0 && differs(index, term))
            .then(|| format!("this server has acknowledged log entry {index}, but no longer has it: its files are old"))
    }

    /// Whether a server without data may vote for this one. One of two voters has every committed entry, unless its
    /// log makes another server a voter. After `peers.json`, the operator has said so.
    pub(crate) fn may_vouch(&self) -> bool {
        let (view, last) = (self.node.store(), self.node.store().store.last_index());
        if view.configuration.recovery.as_ref().is_some_and(|recovery| last <= recovery.index) {
            return true;
        }
        let mut next = view.applied.index.max(view.configuration.index) + 1;
        while view.configuration.voters() == 2 {
            if next > last {
                return true;
            }
            let entries = view.store.entries(next, last + 1, COMMITTED_BYTES_MAX).unwrap_or_default();
            if entries.is_empty() || entries.iter().any(|entry| entry.get_entry_type() != EntryType::EntryNormal) {
                break;
            }
            next += entries.len() as u64;
        }
        false
    }

    /// On the leader, records whether a follower is under repair. Returns whether raft may see its response.
    pub(crate) fn note_repair(&mut self, number: u64, note: FollowerNote) -> bool {
        let Some(nonce) = note.request else {
            if note.is_copying {
                self.repairees.entry(number).or_default();
            } else {
                self.repairees.remove(&number);
            }
            return true;
        };
        let last = self.node.raft.raft_log.last_index();
        let known = self.repairees.get(&number).and_then(|known| known.grant).filter(|grant| grant.nonce == nonce);
        let grant = known.unwrap_or(Grant { nonce, barrier: last + 1 });
        if known.is_none() {
            self.repairees.insert(number, Repairee { grant: Some(grant), is_told: false });
        }
        // An acknowledgement from before the loss may arrive after the first request.
        let progress = self.node.raft.mut_prs().get_mut(number);
        if let Some(progress) = progress.filter(|progress| known.is_none() || progress.matched != 0) {
            progress.become_probe();
            (progress.matched, progress.next_idx, progress.committed_index) = (0, last + 1, 0);
        }
        // Any new entry will do. Raft drops proposals during a transfer, so this may be repeated.
        if grant.barrier > last && self.staged.is_empty() {
            self.own_proposals += 1;
            self.staged.push((ProposalId(self.own_proposals), vec![BARRIER]));
        }
        false
    }

    /// On the leader, records that a server is repaired once it acknowledges its barrier.
    pub(crate) fn note_acknowledged(&mut self, number: u64, index: u64) {
        if self.grant_for(number).is_some_and(|grant| grant.barrier <= index) {
            self.repairees.remove(&number);
        }
    }

    pub(crate) fn grant_for(&self, number: u64) -> Option<Grant> {
        self.repairees.get(&number)?.grant.filter(|grant| grant.barrier <= self.node.raft.raft_log.committed)
    }

    /// Sends heartbeats at once if one has a new grant to carry. Returns whether it did.
    pub(crate) fn announce_grants(&mut self) -> bool {
        if self.node.raft.state != StateRole::Leader {
            return false;
        }
        let (committed, mut is_due) = (self.node.raft.raft_log.committed, false);
        for repairee in self.repairees.values_mut() {
            if repairee.grant.is_some_and(|grant| grant.barrier <= committed) {
                is_due |= !std::mem::replace(&mut repairee.is_told, true);
            }
        }
        if is_due {
            self.flows.hurry();
            self.node.ping();
        }
        is_due
    }
}
