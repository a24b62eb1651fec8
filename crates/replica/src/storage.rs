//! A replica and its store: snapshots that are taken, sent and restored, and what happens when an append fails.
//!
//! Invariants: a snapshot is durable before the log entries it covers are removed, and before its state is served.
//!
//! Not here: the contract of a store (`log.rs`), the pieces of an archive (`restore.rs`).

use raft::eraftpb::{Entry, Snapshot};
use state::{Index, Outcome, State};

use crate::configuration::Configuration;
use crate::view::LogView;
use crate::{Error, Full, LogStore, Moment, RETRY_NS, Replica, SnapshotMeta, StoreError, Turn, fatal, node, restore};

impl Replica {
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

    /// Reports that a snapshot is durable. Removes the log before it, except for `trailing` entries. A snapshot that is
    /// older than a restored one is ignored.
    pub fn snapshot_taken(&mut self, meta: SnapshotMeta, trailing: u64) -> Result<(), Error> {
        let view = self.node.mut_store();
        if view.store.recovered().snapshot.is_some_and(|newest| newest.index > meta.index) {
            return Ok(());
        }
        view.store.snapshot_taken(meta).map_err(fatal)?;
        let keep_from = (meta.index + 1).saturating_sub(trailing);
        if keep_from > view.store.first_index() {
            view.store.compact(keep_from).map_err(fatal)?;
        }
        Ok(())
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
        let configuration = self.configuration().clone();
        let mut store = self.node.mut_store().take_store();
        let restarted = store.reset_after(meta);
        state.restored_at(Index(meta.index), self.state.level());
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
        let Some((_, configuration, mut state)) = self.incoming.take().filter(|(incoming, ..)| *incoming == meta)
        else {
            return Err(self.fence(format!("the state of the snapshot at index {} is missing", meta.index)));
        };
        self.take_configuration(Configuration { index: meta.index, ..configuration })?;
        let view = self.node.mut_store();
        if let Err(error) = view.reset_after(meta) {
            return Err(self.fence(error.to_string()));
        }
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

    /// Applies a piece of an archive; the last one replaces the state.
    pub(crate) fn apply_piece(&mut self, entry: &Entry, index: Index, now: Moment, turn: &mut Turn) -> Outcome {
        let done = self.restoring.take(&entry.data).and_then(|archive| match archive {
            None => Ok(()),
            Some(archive) if self.state.migration().is_some() => {
                self.install_consul_archive(&archive, entry, now, turn)
            }
            Some(archive) => {
                self.state = restore::replacement(&archive, index, &self.state)?;
                self.state_replaced(entry, now, turn);
                Ok(())
            }
        });
        self.state.advance(index);
        done.map_or_else(|text| Outcome::Failed(state::Error::failed(text)), |()| Outcome::Done)
    }

    /// Call this when the log entry has replaced the state.
    pub(crate) fn state_replaced(&mut self, entry: &Entry, now: Moment, turn: &mut Turn) {
        self.ahead = self.state.applied().0.saturating_sub(entry.index);
        self.probe.replaced(&self.state, entry.term);
        turn.touched.note(state::Topic::Everything);
        self.tasks.replace_state(&self.state, now);
    }

    /// Whether an archive is partially applied. No snapshot may be taken during that time.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.restoring.is_under_way()
    }

    /// Handles a failed log read or write, after which raft assumes entries that are not stored. All pending proposals
    /// fail. If the store is merely full, raft restarts from the stored log, which includes every applied entry.
    pub(crate) fn append_failed(&mut self, error: StoreError, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        let error = match error {
            StoreError::Full(reason) => Error::Full(reason),
            StoreError::Broken(reason) => Error::Fatal(reason),
        };
        // If other servers have the entry, they may still commit it.
        let told = if self.is_alone() { error.clone() } else { Error::Lost };
        let unanswered = std::mem::take(&mut self.pending).into_values();
        turn.answers.extend(unanswered.map(|(_, id)| (id, Err(told.clone()))));
        match error {
            Error::Full(reason) => {
                if !self.is_alone() {
                    self.lease.revoke();
                }
                self.restart_raft(now)?;
                self.full = Some(Full { reason, retry_at: now.after_ns(RETRY_NS) });
                self.tasks.not_stored(now);
                Ok(())
            }
            error => Err(self.fence(error.to_string())),
        }
    }

    /// Starts raft again with only what is stored.
    pub(crate) fn restart_raft(&mut self, now: Moment) -> Result<(), Error> {
        let (configuration, applied) = (self.configuration().clone(), self.node.store().applied);
        let store = self.node.mut_store().take_store();
        let mut view = LogView::new(store, configuration, self.me, applied);
        view.withheld_until = self.node.store().withheld_until;
        self.node = node(view, self.me, self.settings.timing)?;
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
