//! A replica and its store: loading it, and snapshots that are taken, sent and restored.
//!
//! Invariants: a snapshot is durable before the log entries it covers are removed, and before its state is served.
//!
//! Not here: the contract of a store (`log.rs`), a store that fails (`outage.rs`), the pieces of an archive
//! (`restore.rs`).

use raft::eraftpb::{Entry, Snapshot};
use state::{Index, Level, State};

use crate::catch_up::CatchUp;
use crate::configuration::Configuration;
use crate::history::epoch_of;
use crate::membership::recover_configuration;
use crate::repair::Loss;
use crate::view::{LogView, Sendable};
use crate::{Error, LogStore, Moment, OBSERVED_REPLAY_MAX, Replica, SnapshotMeta, Turn, fatal, feature_level, node};

impl Replica {
    /// Starts raft on a store, with the state of its snapshot. If the store has lost data, waits for a repair instead.
    pub(crate) fn load(&mut self, mut store: Box<dyn LogStore>, now: Moment) -> Result<(), Error> {
        let stored = store.configuration();
        let lacks_configuration = stored.is_none() && self.settings.founding.is_none() && store.last_index() > 0;
        let missing = lacks_configuration.then(|| Loss::Proven("found a raft log but no cluster configuration".into()));
        if let Some(loss) = store.loss().map(Loss::Reported).or(missing) {
            let configuration = stored.and_then(|bytes| Configuration::decode(&bytes)).unwrap_or_default();
            let configuration = self.resume_departure(configuration, &store.loss().unwrap_or_default(), now);
            return self.await_repair(store, configuration, loss, now);
        }
        let (mut state, applied) = match store.recovered().snapshot {
            None => (State::new(self.settings.limits), SnapshotMeta::default()),
            Some(meta) => {
                let mut state = store.load_snapshot(self.settings.limits).map_err(|error| {
                    Error::Fatal(format!("the snapshot at index {} cannot be read: {error}", meta.index))
                })?;
                state.advance(Index(meta.index));
                (state, meta)
            }
        };
        if !leads_to(&*store, applied)? {
            // The snapshot came from a leader, and the server crashed before resetting the log to follow it.
            store.reset_after(applied).map_err(fatal)?;
        }
        let mut configuration = recover_configuration(&mut *store, &self.settings)?;
        if configuration.memory.destination.take().is_some() {
            // No file was moved yet, so the restart takes the departure back.
            store.set_configuration(configuration.encode()).map_err(fatal)?;
        }
        configuration.lineage.truncate(store.last_index());
        configuration.lineage.note(applied.index, epoch_of(&state, applied.term), true);
        // A server with no term yet cannot have supported a leader, so it may vote immediately.
        let is_new = store.recovered().hard_state.term == 0;
        self.silent_until = if is_new { now } else { now.after_ns(self.settings.timing.silence_ns()) };
        self.catch_up = CatchUp::new(store.last_index());
        self.unobserved_until = store.last_index().saturating_sub(OBSERVED_REPLAY_MAX);
        let mut view = LogView::new(store, configuration, self.me, applied);
        if let Some(marker) = feature_level::find_marker(&*view.store, &state).map_err(fatal)? {
            state.raise_level(Level::MESH);
            view.withheld_until = marker;
        }
        self.node = node(view, self.me, self.settings.timing)?;
        self.set_state(state, now);
        Ok(())
    }

    /// Replaces the state with the one at the last applied entry.
    pub(crate) fn set_state(&mut self, state: State, now: Moment) {
        let applied = self.node.store().applied;
        self.ahead = state.applied().0.saturating_sub(applied.index);
        self.restoring = Default::default();
        self.state = state;
        self.probe.replaced(&self.state, applied.term);
        self.tasks.replace_state(&self.state, now);
        (self.news.changed, self.news.leadership_changed) = (true, true);
        self.news.touched.note(state::Topic::Everything);
    }

    /// The number of entries after the last snapshot.
    #[must_use]
    pub fn entries_since_snapshot(&self) -> u64 {
        let snapshot = self.node.store().store.recovered().snapshot.map_or(0, |meta| meta.index);
        self.node.store().applied.index.saturating_sub(snapshot)
    }

    /// Index and term for a snapshot of the current state.
    #[must_use]
    pub fn snapshot_meta(&self) -> SnapshotMeta {
        self.node.store().applied
    }

    /// The newest state that a follower can continue from.
    pub(crate) fn sendable(&self) -> Sendable {
        let view = self.node.store();
        let current =
            || Sendable { meta: view.applied, configuration: view.configuration.clone(), state: self.state.clone() };
        view.before_restore.as_deref().cloned().unwrap_or_else(current)
    }

    /// Reports that a snapshot is durable. Removes the log before it, except for `trailing` entries. A snapshot that is
    /// older than a restored one is ignored. The next turn deals with an error of the store.
    pub fn snapshot_taken(&mut self, meta: SnapshotMeta, trailing: u64) -> Result<(), Error> {
        if self.awaits_repair() || self.is_failing() {
            return Ok(());
        }
        // A start will no longer read the entries that the lineage is made of.
        self.save_lineage();
        let view = self.node.mut_store();
        if view.store.recovered().snapshot.is_some_and(|newest| newest.index > meta.index) {
            return Ok(());
        }
        // The entries of a restore are as large as the state, so none of them is kept.
        let keep_from = meta.index.saturating_sub(trailing).max(self.restoring.last_entry.min(meta.index)) + 1;
        view.store.snapshot_taken(meta).and_then(|()| view.store.compact(keep_from)).map_err(|error| view.fail(error))
    }

    /// Index and term for the snapshot of a restored archive. The index is higher than any in this log or in the
    /// archive, so that no index goes backwards.
    #[must_use]
    pub fn restore_meta(&self, archive: Index) -> SnapshotMeta {
        let last = self.node.raft.raft_log.last_index();
        SnapshotMeta { index: last.max(archive.0).max(self.state.applied().0) + 1, term: self.node.raft.term }
    }

    /// Replaces the state, which must already be durable as the snapshot `meta`. The log continues after it. Run a turn
    /// first, so that nothing is in flight. Only valid in a single-server cluster, since other servers would keep their
    /// state.
    pub fn replace_state(&mut self, mut state: State, meta: SnapshotMeta, now: Moment) -> Result<Turn, Error> {
        if let Some(reason) = &self.fenced {
            return Err(Error::Fatal(reason.clone()));
        }
        if !self.is_alone() {
            return Err(Error::NoChange("cannot restore locally in a multi-server cluster".to_owned()));
        }
        let mut configuration = self.configuration().clone();
        let mut store = self.node.mut_store().take_store();
        let restarted = store.reset_after(meta);
        state.restored_at(Index(meta.index), self.state.level());
        state.keep_members_of(&self.state);
        configuration.lineage.note(meta.index, epoch_of(&state, meta.term), true);
        self.ahead = state.applied().0.saturating_sub(meta.index);
        self.state = state;
        self.probe.replaced(&self.state, meta.term);
        self.node = node(LogView::new(store, configuration, self.me, meta), self.me, self.settings.timing)?;
        if let Err(error) = restarted {
            return Err(self.fence(error.to_string()));
        }
        let mut turn = Turn { changed: true, ..Turn::default() };
        turn.touched.note(state::Topic::Everything);
        self.tasks.replace_state(&self.state, now);
        self.campaign(now, &mut turn)?;
        self.update_leadership(now, &mut turn);
        Ok(turn)
    }

    /// Replaces this server's state with that of a snapshot.
    pub(crate) fn install(&mut self, snapshot: &Snapshot, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        let meta = snapshot.get_metadata();
        let meta = SnapshotMeta { index: meta.index, term: meta.term };
        let Some((_, mut configuration, mut state)) = self.incoming.take().filter(|(incoming, ..)| *incoming == meta)
        else {
            return Err(self.fence(format!("the state of the snapshot at index {} is missing", meta.index)));
        };
        // Compat: an older leader sends no lineage.
        if configuration.lineage.is_empty() {
            configuration.lineage = self.configuration().lineage.clone();
        }
        configuration.lineage.note(meta.index, epoch_of(&state, meta.term), true);
        self.take_configuration(Configuration { index: meta.index, ..configuration })?;
        let view = self.node.mut_store();
        view.reset_after(meta).map_err(|error| view.fail(error))?;
        state.advance(Index(meta.index));
        self.ahead = state.applied().0.saturating_sub(meta.index);
        self.restoring.abandon();
        self.state = state;
        self.probe.replaced(&self.state, meta.term);
        self.tasks.replace_state(&self.state, now);
        turn.changed = true;
        turn.leadership_changed = true;
        turn.touched.note(state::Topic::Everything);
        Ok(())
    }

    /// Call this when the log entry has replaced the state.
    pub(crate) fn state_replaced(&mut self, entry: &Entry, now: Moment, turn: &mut Turn) {
        self.ahead = self.state.applied().0.saturating_sub(entry.index);
        self.probe.replaced(&self.state, entry.term);
        turn.touched.note(state::Topic::Everything);
        self.tasks.replace_state(&self.state, now);
    }

    /// Starts raft again with only what is stored.
    pub(crate) fn restart_raft(&mut self, now: Moment) -> Result<(), Error> {
        let (configuration, applied) = (self.configuration().clone(), self.node.store().applied);
        let store = self.node.mut_store().take_store();
        let mut view = LogView::new(store, configuration, self.me, applied);
        view.withheld_until = self.node.store().withheld_until;
        view.before_restore = self.node.mut_store().before_restore.take();
        self.node = node(view, self.me, self.settings.timing)?;
        (self.own_change, self.incoming) = (None, None);
        self.silent_until = now.after_ns(self.settings.timing.silence_ns());
        Ok(())
    }

    /// How many entries the store holds.
    #[cfg(test)]
    pub(crate) fn log_length(&self) -> u64 {
        let store = &self.node.store().store;
        (store.last_index() + 1).saturating_sub(store.first_index())
    }
}

/// Whether the log has the entry at which a snapshot was taken. At its index there may be another entry that was never
/// committed. Such a log must not be sent to other servers.
pub(crate) fn leads_to(store: &dyn LogStore, snapshot: SnapshotMeta) -> Result<bool, Error> {
    let SnapshotMeta { index, term } = snapshot;
    if index < store.first_index() || index > store.last_index() {
        return Ok(index <= store.last_index());
    }
    let entries = store.entries(index, index + 1, u64::MAX).map_err(fatal)?;
    Ok(entries.first().is_some_and(|entry| entry.term == term))
}
