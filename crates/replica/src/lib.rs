//! The core of a server: raft, the replicated state and the leader's tasks.
//!
//! The caller drives [`Replica`]: it passes in proposals, peer messages and the time, and gets back the applied
//! results. The log is stored through [`LogStore`], whose `append` returns once the entries are durable. That is the
//! only call that can block, and simulations supply a non-blocking store. Messages go to [`Outbox`] as early as is
//! safe: a leader sends entries before they are durable locally, while votes and acknowledgements are sent afterwards.
//!
//! Invariants:
//! - An entry is durable on a quorum before it is applied, and applied before it is acknowledged.
//! - Proposals that arrive during an append are batched into the next one, so one sync covers many writes.
//! - A proposal that failed is not in any log, unless the error is [`Error::Failing`], [`Error::Fatal`] or
//!   [`Error::Lost`].
//! - [`Lease::holds`] is true only while no other server is the leader.
//! - No session expires before its TTL, counted from its creation, its last renewal, or the start of this
//!   leadership, whichever is latest; it expires at about twice the TTL.
//! - An entry that cannot be decoded stops this replica; it is never skipped.
//!
//! Not here: clocks, threads, sockets.

mod addresses;
mod candidate;
mod catch_up;
#[cfg(test)]
mod cluster_tests;
pub mod codec;
mod configuration;
pub mod consul_log;
pub mod digest;
mod feature_level;
mod flow;
pub mod founding;
mod history;
pub mod leader;
mod leadership;
mod lease;
mod log;
mod membership;
pub mod message;
pub mod migration;
mod moment;
mod notes;
mod outage;
mod pace;
mod peers;
mod probe;
mod receipt;
mod recovery;
mod repair;
mod replication;
pub mod restore;
mod room;
mod storage;
#[cfg(test)]
mod tests;
mod timing;
mod undecided;
mod vacancy;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use raft::eraftpb::{ConfChange, Entry, EntryType, Message, MessageType};
use raft::{Config, RawNode, StateRole};
use state::{Applied, Command, Index, Limits, Outcome, State, Touched};

pub use crate::addresses::{Occupant, Search};
use crate::catch_up::CatchUp;
pub use crate::configuration::{Change, Configuration, PEERS_MAX, Peer, Relocation, number_of};
pub use crate::history::{History, HistoryNote, Identity, Lineage, Side};
pub use crate::leadership::Role;
use crate::leadership::Rounds;
pub use crate::lease::Lease;
pub use crate::log::{LogStore, MemoryLog, Recovered, SnapshotMeta, StoreError, Upkeep, Verification};
pub use crate::message::RaftMessage;
pub use crate::moment::Moment;
pub use crate::notes::LeaderNote;
pub use crate::peers::{Outbox, Outgoing, Unconnected};
pub use crate::probe::{NoProbe, Probe};
pub use crate::recovery::Recovery;
pub use crate::repair::RepairStep;
pub use crate::replication::Channel;
pub use crate::room::Room;
pub use crate::timing::Timing;
pub use crate::undecided::{TermEnd, UNDECIDED_NS};
use crate::view::LogView;

/// The approximate size of the batches in which raft returns committed entries. They should fit into the processor's cache.
const COMMITTED_BYTES_MAX: u64 = 256 << 10;
/// At start, the probe sees only the end of the log. The history of changes would drop the rest anyway.
const OBSERVED_REPLAY_MAX: u64 = 16_384;
/// The maximum total size of uncommitted entries.
const UNCOMMITTED_BYTES_MAX: u64 = 256 << 20;

/// An error from a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// The command cannot be encoded and was not proposed.
    Unfit(String),
    /// This replica does not lead; nothing was proposed.
    NotLeader,
    /// Leadership was lost after the proposal was made, and its result has not come in time. The entry may or may not be applied.
    Lost,
    /// The change is invalid.
    NoChange(String),
    /// Raft takes one membership change at a time, and an earlier one is not applied yet. Nothing was proposed.
    ChangePending,
    /// The store is full and nothing was written. Reads still work, and writes resume once space is freed.
    Full(String),
    /// The store returns errors. The replica opens it again until that works.
    Failing(String),
    /// The log cannot be applied: this replica must not serve any more.
    Fatal(String),
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Error::Unfit(text)
            | Error::Full(text)
            | Error::Failing(text)
            | Error::Fatal(text)
            | Error::NoChange(text) => f.write_str(text),
            Error::ChangePending => f.write_str("another change of the configuration is under way"),
            Error::NotLeader => f.write_str("node is not the leader"),
            Error::Lost => f.write_str("leadership lost while committing log"),
        }
    }
}

impl std::error::Error for Error {}

/// Identifies a proposal or confirmation request. Chosen by the caller; must be below [`OWN`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProposalId(pub u64);

/// The first id of the replica's internal proposals.
const OWN: u64 = 1 << 63;

/// The results of one call to [`Replica::turn`].
#[derive(Debug, Default)]
pub struct Turn {
    /// The outcomes of proposals in log order, plus failed confirmations and configuration changes.
    pub answers: Vec<(ProposalId, Result<Outcome, Error>)>,
    /// Applied configuration changes and successful leadership confirmations. A confirmation also means that everything
    /// committed before the request has been applied.
    pub confirmed: Vec<ProposalId>,
    /// Whether this server's role, the known leader or the configuration changed.
    pub leadership_changed: bool,
    /// The topics that the turn changed. Publish the state before waking their watchers.
    pub touched: Touched,
    /// Whether the state changed.
    pub changed: bool,
    /// The size of the entries that were applied.
    pub applied_bytes: u64,
    /// Whether a damaged entry was found in the store. The state is intact.
    pub has_met_damage: bool,
    /// Ask this peer whether its process runs. If it answers, call [`Replica::peer_runs`].
    pub silent_leader: Option<Peer>,
    /// This server was deposed with pending proposals. Ask its peers where this term has ended, for [`Replica::learn_term_end`].
    pub undecided_term: Option<u64>,
    /// The servers that may be at another address.
    pub searches: Vec<Search>,
    /// Failed members to force-leave from the gossip pool.
    pub force_leave: Vec<String>,
    /// Log messages from the leader's tasks.
    pub notices: Vec<leader::Notice>,
    /// The last checkpoint that the turn applied.
    pub checkpoint: Option<Box<digest::Checkpoint>>,
    /// A state that a restore has replaced or left unfinished. Freeing it can take seconds.
    pub discarded: Option<Box<dyn std::any::Any + Send>>,
}

impl Turn {
    /// Adds what has happened between two turns.
    fn take_news(&mut self, news: &mut Turn) {
        self.confirmed.append(&mut news.confirmed);
        self.leadership_changed |= std::mem::take(&mut news.leadership_changed);
        if std::mem::take(&mut news.changed) {
            self.changed = true;
            self.touched.extend(std::mem::take(&mut news.touched));
        }
    }
}

/// Raft statistics for operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    pub is_leader: bool,
    pub role: Role,
    pub term: u64,
    pub applied_index: u64,
    pub commit_index: u64,
    pub last_log_index: u64,
    pub last_log_term: u64,
    pub last_snapshot_index: u64,
    pub last_snapshot_term: u64,
    pub first_log_index: u64,
    /// How far a restore has moved the indexes of the state ahead of these.
    pub ahead: u64,
    /// Sessions with a running TTL.
    pub timed_sessions: usize,
    /// The end of the term before that of the last applied entry.
    pub term_end: TermEnd,
}

/// A replica's settings.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Its node id.
    pub id: String,
    /// The RPC address that it advertises.
    pub address: String,
    pub limits: Limits,
    pub timing: Timing,
    /// Seeds the election timeouts. The same seed and inputs produce the same behavior.
    pub seed: u64,
    /// The cluster to bootstrap if the store has none. With `None`, the server waits to be added to a cluster.
    pub founding: Option<Configuration>,
    /// Other servers may exist. As a sole voter, this one looks for them for a few seconds before it leads.
    pub asks_first: bool,
}

/// One server's raft node, state and leader tasks.
pub struct Replica {
    node: RawNode<LogView>,
    me: u64,
    settings: Settings,
    state: State,
    tasks: leader::Tasks,
    task_settings: leader::Settings,
    /// The members of the gossip pool.
    members: Vec<leader::Member>,
    /// The wall-clock time of the last turn.
    wall: leader::WallClock,
    probe: Box<dyn Probe>,
    /// Entries up to this index are replayed without telling the probe.
    unobserved_until: u64,
    outbox: Box<dyn Outbox>,
    /// Proposed since the last turn.
    staged: Vec<(ProposalId, Vec<u8>)>,
    /// Proposals in flight by log index, with the term in which they were appended.
    pending: BTreeMap<u64, (u64, ProposalId)>,
    undecided: undecided::Undecided,
    term_end: TermEnd,
    own_proposals: u64,
    /// Set while the store is full or failing; raft has discarded its unstored entries. A sole voter still acts as the
    /// leader, since no other server can.
    outage: Option<outage::Outage>,
    /// How often the store has failed since the last append that succeeded.
    failures: u32,
    /// What has happened since the last turn.
    news: Turn,
    repair: Option<repair::Repair>,
    /// The followers under repair, in the term of `followers_term`.
    repairees: BTreeMap<u64, repair::Repairee>,
    /// The space that the followers have reported in the same term.
    rooms: BTreeMap<u64, Room>,
    followers_term: u64,
    /// This server's own space, and what is wrong with it.
    room: Room,
    shortage: String,
    next_hand_over: Moment,
    started: Moment,
    addresses: addresses::Addresses,
    histories: history::Histories,
    fenced: Option<String>,
    lease: Lease,
    rounds: Rounds,
    flows: replication::Flows,
    /// A snapshot received from the leader and not yet installed.
    incoming: Option<(SnapshotMeta, Configuration, State)>,
    pace: pace::Pace,
    next_tick: Moment,
    /// This server grants no votes until then, because it supports a leader's lease, or may have before it restarted.
    silent_until: Moment,
    vacancy: Option<vacancy::Vacancy>,
    /// The term and the tick of the last round that a majority has answered.
    led: (u64, i64),
    /// The server that takes over once the pending proposals are applied, and the last tick to wait for that.
    successor: Option<(u64, u64)>,
    /// The last contact with a leader. On the leader, the send time of the last heartbeats that a quorum acknowledged.
    heard: Option<Moment>,
    /// Whether this server is the leader and has applied all previously committed entries.
    leads: bool,
    known_leader: u64,
    ticks: u64,
    /// A configuration change affecting this leader, deferred until raft can apply it safely.
    own_change: Option<ConfChange>,
    /// The offset of the state's index from raft's, caused by restoring an archive with a higher index.
    ahead: u64,
    restoring: restore::Restoring,
    catch_up: CatchUp,
    /// When each peer last answered this leader.
    answered: BTreeMap<u64, Moment>,
    was_alone: bool,
    /// The term in which a leadership transfer was started. The target may take over at any time, so there is no lease.
    lease_is_void_in: u64,
}

impl Replica {
    /// Recovers from the store's snapshot and log. A sole voter campaigns immediately, unless it asks first.
    pub fn open(
        store: Box<dyn LogStore>,
        settings: Settings,
        now: Moment,
        probe: Box<dyn Probe>,
        outbox: Box<dyn Outbox>,
    ) -> Result<(Self, Turn), Error> {
        let (me, state) = (number_of(&settings.id), State::new(settings.limits));
        let view = LogView::new(Box::new(MemoryLog::default()), Configuration::default(), me, SnapshotMeta::default());
        let mut replica = Replica {
            node: node(view, me, settings.timing)?,
            me,
            tasks: leader::Tasks::new(&state, now),
            task_settings: leader::Settings::default(),
            members: Vec::new(),
            wall: leader::WallClock::default(),
            state,
            probe,
            unobserved_until: 0,
            outbox,
            staged: Vec::new(),
            pending: BTreeMap::new(),
            undecided: undecided::Undecided::default(),
            term_end: TermEnd::default(),
            own_proposals: OWN,
            outage: None,
            failures: 0,
            news: Turn::default(),
            repair: None,
            repairees: BTreeMap::new(),
            rooms: BTreeMap::new(),
            followers_term: 0,
            room: Room::Ample,
            shortage: String::new(),
            next_hand_over: now,
            started: now,
            addresses: addresses::Addresses::default(),
            histories: history::Histories::new(settings.asks_first, now),
            fenced: None,
            lease: Lease::default(),
            rounds: Rounds::default(),
            flows: replication::Flows::default(),
            incoming: None,
            pace: pace::Pace::new(settings.timing),
            next_tick: now.after_ns(settings.timing.tick_ns()),
            silent_until: now,
            vacancy: None,
            led: (0, 0),
            successor: None,
            heard: None,
            leads: false,
            known_leader: 0,
            ticks: 0,
            own_change: None,
            ahead: 0,
            restoring: restore::Restoring::default(),
            catch_up: CatchUp::new(0),
            answered: BTreeMap::new(),
            was_alone: false,
            lease_is_void_in: 0,
            settings,
        };
        replica.load(store, now)?;
        // It has the topic `Everything`, which saves collecting the topics of each replayed entry.
        let mut turn = std::mem::take(&mut replica.news);
        // Apply all acknowledged entries first, so that reads are current even if the store is too full to start a new
        // term.
        replica.drive(now, &mut turn)?;
        if let Some(error) = replica.outage()
            && replica.node.store().applied.index < replica.node.raft.raft_log.committed
        {
            return Err(Error::Fatal(error.to_string()));
        }
        replica.ask_known_agents();
        if replica.is_alone() && !replica.is_failing() && !replica.holds_back() {
            replica.campaign(now, &mut turn)?;
        }
        replica.update_leadership(now, &mut turn);
        Ok((replica, turn))
    }

    /// The state as of the last applied entry. Cloning it is cheap.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Whether the state has caught up since startup and may serve reads. Until then it may be empty or as old as the
    /// last snapshot. A repair starts this again.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.catch_up.is_done()
    }

    /// The reason why writes are currently rejected, if any.
    #[must_use]
    pub fn refuses_writes(&self) -> Option<Error> {
        let fenced = self.fenced.clone().map(Error::Fatal);
        let exhausted =
            || self.shortage().filter(|(room, _)| *room == Room::Exhausted).map(|(_, why)| Error::Full(why));
        fenced.or_else(|| self.outage().cloned()).or_else(exhausted)
    }

    /// Stages a command, encoded by [`codec::encode`], for the next append. An `Err` means that it will never be
    /// applied.
    pub fn propose(&mut self, id: ProposalId, data: Vec<u8>) -> Result<(), Error> {
        // An empty entry ends a restore, so that a snapshot can free space.
        let is_needed = data.is_empty() && self.outage.is_none();
        // A follower says that it does not lead, because another server may be able to store the entry.
        if let Some(error) = self.refuses_writes().filter(|_| self.leads && !is_needed) {
            return Err(error);
        }
        // A newly elected leader may not have applied all committed entries yet. The command would be checked against a
        // stale state and uninitialized timers.
        let is_about_migration =
            migration::is_step(&data) || restore::is_piece(&data) && self.state.migration().is_some();
        // The leader's own tasks know what they may do during a migration.
        if !(self.serves() || self.is_leader() && (is_about_migration || id.0 >= OWN)) {
            return Err(Error::NotLeader);
        }
        self.staged.push((id, data));
        Ok(())
    }

    /// Passes the staged proposals to raft as one batch, so that each follower gets one message.
    fn propose_staged(&mut self, turn: &mut Turn) {
        if self.staged.is_empty() {
            return;
        }
        let staged = std::mem::take(&mut self.staged);
        let (ids, entries): (Vec<_>, Vec<_>) =
            staged.into_iter().map(|(id, data)| (id, Entry { data: data.into(), ..Entry::default() })).unzip();
        let mut message = Message { from: self.me, ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(entries.into());
        let leads = self.node.raft.state == StateRole::Leader && self.successor.is_none();
        if leads && self.node.raft.step(message).is_ok() {
            let last = self.node.raft.raft_log.last_index();
            let (first, term) = (last + 1 - ids.len() as u64, self.node.raft.term);
            self.pending.extend((first..).zip(ids.into_iter().map(|id| (term, id))));
        } else {
            turn.answers.extend(ids.into_iter().map(|id| (id, Err(Error::NotLeader))));
        }
    }

    /// Appends proposals, applies committed entries and runs the leader's tasks.
    pub fn turn(&mut self, now: Moment) -> Result<Turn, Error> {
        if let Some(reason) = &self.fenced {
            return Err(Error::Fatal(reason.clone()));
        }
        let mut turn = Turn::default();
        self.settle_undecided(now, &mut turn);
        self.reread(now)?;
        self.end_outage(now)?;
        turn.searches = self.start_searches(now);
        if self.outage.is_none() {
            self.compare_histories(now)?;
            self.campaign_if_alone(now, &mut turn)?;
            self.campaign_if_vacant(now, &mut turn)?;
        }
        turn.take_news(&mut self.news);
        if self.outage.is_none() {
            self.tick(now, &mut turn);
            if self.is_leader() {
                self.hand_over_if_short(now);
                self.tasks.set_stage(self.stage(), &self.state, now);
                self.run_tasks(now, &mut turn);
                self.end_stalled_restore(now, &mut turn);
            }
        }
        self.propose_staged(&mut turn);
        self.drive(now, &mut turn)?;
        if self.announce_grants() | self.transfer_if_settled() {
            self.drive(now, &mut turn)?;
        }
        turn.has_met_damage = self.node.store().take_damage();
        self.update_leadership(now, &mut turn);
        self.take_own_answers(now, &mut turn);
        self.tasks.set_stage(self.stage(), &self.state, now);
        self.probe.turned(self.is_leader());
        Ok(turn)
    }

    /// When the next turn is due, even if there is no new input.
    #[must_use]
    pub fn deadline(&self) -> Option<Moment> {
        // The leader's tasks cannot make progress without the store.
        if let Some(outage) = &self.outage {
            return Some(outage.retry_at);
        }
        // A sole voter needs no heartbeats, and followers have no tasks.
        let tick = (!self.is_alone()).then_some(self.next_tick);
        let task = self.tasks.deadline().into_iter().chain(self.restoring.deadline()).filter(|_| self.leads);
        let vacancy = self.vacancy.and_then(|it| it.deadline());
        let others = [self.histories.deadline(), self.flows.deadline(), self.undecided.deadline(), vacancy];
        tick.into_iter().chain(task).chain(others.into_iter().flatten()).min()
    }

    /// Renews a session. Returns `None` if it does not exist or is being destroyed. No log entry is needed, because
    /// only the leader runs timers.
    pub fn renew(&mut self, id: &str, now: Moment) -> Option<Arc<state::session::Session>> {
        let session = self.state.session_by_id(id)?.clone();
        self.tasks.renew(&session, now).then_some(session)
    }

    /// Whether a key is in the lock-delay that follows the end of its holder's session.
    #[must_use]
    pub fn is_lock_delayed(&self, key: &[u8], now: Moment) -> bool {
        self.tasks.is_lock_delayed(key, now)
    }

    /// Raft statistics.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let raft = &self.node.raft;
        let store = &self.node.store().store;
        let snapshot = store.recovered().snapshot;
        Stats {
            is_leader: self.is_leader(),
            role: self.role(),
            term: raft.term,
            applied_index: self.node.store().applied.index,
            commit_index: raft.raft_log.committed,
            last_log_index: raft.raft_log.last_index(),
            last_log_term: raft.raft_log.last_term(),
            last_snapshot_index: snapshot.as_ref().map_or(0, |meta| meta.index),
            last_snapshot_term: snapshot.as_ref().map_or(0, |meta| meta.term),
            first_log_index: store.first_index(),
            ahead: if self.state.migration().is_none() { self.ahead } else { 0 },
            timed_sessions: self.tasks.timed_sessions(),
            term_end: self.term_end,
        }
    }

    /// Marks the replica as failed, so that later calls return an error.
    fn fence(&mut self, reason: String) -> Error {
        self.lease.revoke();
        self.fenced = Some(reason.clone());
        Error::Fatal(reason)
    }

    /// Does what raft asks for. An error of the store begins an outage.
    fn drive(&mut self, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        match self.drain_ready(now, turn) {
            Err(error @ (Error::Full(_) | Error::Failing(_))) => self.begin_outage(error, now, turn),
            driven => driven,
        }
    }

    fn drain_ready(&mut self, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        loop {
            self.settle();
            self.probe.role(self.role());
            self.replicate(Vec::new(), now);
            if let Some(error) = self.node.store().failure().cloned() {
                return Err(error.into());
            }
            if self.is_failing() || !self.node.has_ready() {
                return Ok(());
            }
            let mut ready = self.node.ready();
            for read in ready.take_read_states() {
                let round = read.request_ctx.try_into().map_or(0, u64::from_be_bytes);
                if let Some(round) = self.rounds.answered(round, now) {
                    self.extend_lease(&round, now);
                    turn.confirmed.extend(round.asked);
                }
            }
            self.send(ready.take_messages());
            if ready.snapshot().get_metadata().index > 0 {
                self.install(ready.snapshot(), now, turn)?;
            }
            let committed = ready.take_committed_entries();
            self.apply(committed, now, turn)?;
            if !ready.entries().is_empty() || ready.hs().is_some() {
                let entries = ready.take_entries();
                let hard_state = ready.hs().cloned();
                self.probe.storing(entries.len());
                let stored = self.node.mut_store().append(entries, hard_state.as_ref());
                self.probe.stored();
                stored?;
                self.failures = 0;
            }
            self.finish_repair(&mut turn.notices)?;
            self.send(ready.take_persisted_messages());
            let mut light = self.node.advance(ready);
            self.settle();
            self.replicate(light.take_messages(), now);
            let committed = light.take_committed_entries();
            self.apply(committed, now, turn)?;
            self.node.advance_apply();
            self.make_own_change()?;
        }
    }

    fn apply(&mut self, entries: Vec<Entry>, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        let is_observed = entries.last().is_none_or(|last| last.index > self.unobserved_until);
        for entry in entries {
            let index = Index(entry.index + self.ahead);
            turn.applied_bytes += entry.data.len() as u64;
            self.note_term_end(entry.term);
            let is_change = entry.get_entry_type() != EntryType::EntryNormal;
            let is_piece = !is_change && restore::is_piece(&entry.data);
            let is_step = !is_change && migration::is_step(&entry.data);
            if !is_change && entry.data.is_empty() {
                self.abandon_restore(turn);
            }
            let (write_id, command) = if is_change || is_piece || is_step || entry.data.is_empty() {
                (None, None)
            } else {
                codec::decode_with_id(&entry.data)
                    .map_err(|error| self.fence(format!("log entry {} cannot be applied: {error}", entry.index)))?
            };
            if is_piece && !self.is_restoring() {
                self.node.mut_store().before_restore = Some(Box::new(self.sendable()));
            }
            turn.changed = true;
            let is_write = is_piece
                || is_step
                || command.as_ref().is_some_and(|command| self.counts_as_write(command, &self.state));
            let outcome = match (write_id, command) {
                (Some(id), command) => Some(self.apply_once(index, (id, command), is_observed, now, turn)),
                (None, Some(command)) if self.state.migration().is_some() => {
                    self.apply_for_consul(&entry.data, &command, now, turn)
                }
                (None, Some(command)) => Some(self.apply_command(index, command, is_observed, now, turn)),
                (None, None) if is_step => Some(self.apply_step(&entry, now, turn)?),
                (None, None) if is_piece => Some(self.apply_piece(&entry, index, now, turn)),
                (None, None) => {
                    self.state.advance(index);
                    digest::checkpoint_id(&entry.data).map(|id| {
                        turn.checkpoint = Some(Box::new(digest::Checkpoint { id, state: self.state.clone() }));
                        Outcome::Done
                    })
                }
            };
            let is_own = self.pending.get(&entry.index).is_some_and(|(term, id)| *term == entry.term && id.0 >= OWN);
            let epoch = history::epoch_of(&self.state, entry.term);
            self.node.mut_store().configuration.lineage.note(entry.index, epoch, is_write && !is_own);
            if is_change {
                self.apply_change(&entry, turn)?;
            }
            let applied = SnapshotMeta { index: entry.index, term: entry.term };
            let pending = self.pending.remove(&entry.index).filter(|(term, _)| *term == entry.term);
            let answered = self.undecided.decide(applied, turn).or(pending.map(|(_, id)| id));
            let is_restoring = self.restoring.is_under_way();
            let view = self.node.mut_store();
            if entry.term != view.applied.term {
                self.probe.term_began(&self.state, entry.term);
            }
            view.applied = applied;
            if let Some(before) = view.before_restore.take_if(|_| !is_restoring) {
                turn.discarded = Some(Box::new((turn.discarded.take(), before)));
            }
            match (answered, outcome) {
                (None, _) => {}
                (Some(id), Some(outcome)) => turn.answers.push((id, Ok(outcome))),
                (Some(id), None) if is_change => turn.confirmed.push(id),
                // Raft replaced the proposal with an empty entry, or Consul leads again.
                (Some(id), None) => turn.answers.push((id, Err(Error::NotLeader))),
            }
        }
        if !is_observed {
            self.probe.replaced(&self.state, self.node.store().applied.term);
        }
        Ok(())
    }

    fn apply_command(
        &mut self,
        index: Index,
        command: Command,
        is_observed: bool,
        now: Moment,
        turn: &mut Turn,
    ) -> Outcome {
        let locked: Vec<state::kv::Key> = command.locks().into_iter().cloned().collect();
        if let Command::Tombstone(reap) = &command {
            self.tasks.tombstones_removed(reap.reap_index);
        }
        if matches!(command, Command::ConfigEntry(_) | Command::ConfigEntryBatch(_)) {
            self.tasks.config_entries_changed(now);
        }
        if let Command::Register(request) = &command {
            self.tasks.node_registered(&request.node, now);
        }
        if matches!(command, Command::Acl(_)) {
            self.tasks.acls_changed(now);
        }
        let probe: &mut dyn Probe = if is_observed { &mut *self.probe } else { &mut NoProbe };
        probe.applying(&command);
        let level = self.state.level();
        let applied = self.state.apply(index, command);
        if self.state.level() > level {
            turn.notices.push(self.tasks.level_raised(self.state.level(), now));
        }
        probe.changed(&self.state, &applied);
        let Applied { outcome, touched, effects, .. } = applied;
        probe.applied();
        let has_locked = match &outcome {
            Outcome::Decided(done) => *done,
            Outcome::Txn(response) => response.errors.is_none(),
            _ => false,
        };
        if has_locked {
            self.tasks.locked(&locked);
        }
        self.tasks.applied(&effects, index, now);
        turn.touched.extend(touched);
        outcome
    }
}

/// Creates a raft node from the contents of a store.
fn node(view: LogView, me: u64, timing: Timing) -> Result<RawNode<LogView>, Error> {
    let config = Config {
        id: me,
        applied: view.applied.index,
        election_tick: timing.election_ticks(),
        heartbeat_tick: timing.heartbeat_ticks(),
        pre_vote: true,
        check_quorum: true,
        // `batch_append` stays off: it appends entries to an empty message regardless of that message's index.
        // `replication.rs` sets the size of each append that is sent.
        max_size_per_msg: 0,
        max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
        max_committed_size_per_ready: COMMITTED_BYTES_MAX,
        ..Config::default()
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&config, view, &logger).map_err(|error| Error::Fatal(error.to_string()))
}

fn fatal(error: StoreError) -> Error {
    Error::Fatal(error.to_string())
}
