//! What a replica does while its store is full or failing.
//!
//! Raft assumes that its entries are stored. After an error it starts again from what the store has, and rests until the
//! next attempt. The state stays, because every applied entry is durable.
//!
//! Invariants: during an outage the replica neither votes nor acknowledges anything. After an error that leaves the
//! disk's contents unknown, the store is read again before it is used.

use crate::repair::Loss;
use crate::storage::leads_to;
use crate::{Configuration, Error, Moment, Replica, StoreError, Turn};

/// The pause before the first attempt, and between all attempts on a full store.
const RETRY_NS: i64 = 500_000_000;
/// Reading the store again is expensive, so the pause doubles this often: up to 8 s.
const DOUBLINGS_MAX: u32 = 4;

#[derive(Debug)]
pub(crate) struct Outage {
    /// [`Error::Full`] or [`Error::Failing`].
    pub error: Error,
    pub retry_at: Moment,
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Full(reason) => Error::Full(reason),
            StoreError::Damaged(reason) | StoreError::Broken(reason) => Error::Failing(reason),
        }
    }
}

impl Replica {
    /// Why the store cannot be written now, if it cannot.
    #[must_use]
    pub fn outage(&self) -> Option<&Error> {
        self.outage.as_ref().map(|outage| &outage.error)
    }

    pub(crate) fn is_failing(&self) -> bool {
        matches!(self.outage(), Some(Error::Failing(_)))
    }

    /// Handles a failed read or write. All pending proposals fail.
    pub(crate) fn begin_outage(&mut self, error: Error, now: Moment, turn: &mut Turn) -> Result<(), Error> {
        // If other servers have the entry, they may still commit it.
        let told = if self.is_alone() { error.clone() } else { Error::Lost };
        let unanswered = std::mem::take(&mut self.pending).into_values();
        turn.answers.extend(unanswered.map(|(_, id)| (id, Err(told.clone()))));
        self.undecided.give_up(turn);
        if !self.is_alone() {
            self.lease.revoke();
        }
        self.restart_raft(now)?;
        self.tasks.not_stored(now);
        self.rest(error, now);
        Ok(())
    }

    fn rest(&mut self, error: Error, now: Moment) {
        let mut pause = RETRY_NS;
        if matches!(error, Error::Failing(_)) {
            pause <<= self.failures.min(DOUBLINGS_MAX);
            self.failures = self.failures.saturating_add(1);
        }
        self.outage = Some(Outage { error, retry_at: now.after_ns(pause) });
    }

    /// Tries the store again, if that is due.
    pub(crate) fn end_outage(&mut self, now: Moment) -> Result<(), Error> {
        let Some(outage) = self.outage.take_if(|outage| outage.retry_at <= now) else { return Ok(()) };
        if matches!(outage.error, Error::Failing(_)) {
            self.reopen(now)?;
        }
        Ok(())
    }

    fn reopen(&mut self, now: Moment) -> Result<(), Error> {
        let view = self.node.mut_store();
        let term = view.store.recovered().hard_state.term;
        match view.store.reopen() {
            Ok(()) => {}
            Err(StoreError::Damaged(cause)) => {
                let (store, configuration) = (view.take_store(), view.configuration.clone());
                return self.await_repair(store, configuration, Loss::Reported(cause), now);
            }
            Err(error) => {
                self.rest(Error::Failing(error.to_string()), now);
                return Ok(());
            }
        }
        let (found, applied) = (view.store.recovered(), view.applied);
        if found.snapshot.is_some_and(|snapshot| snapshot.index > applied.index) {
            // It came from the leader, and was not installed.
            let store = view.take_store();
            self.repair = None;
            return self.load(store, now);
        }
        let configuration = view.store.configuration().and_then(|bytes| Configuration::decode(&bytes));
        let lacks_configuration = configuration.is_none() && !view.configuration.peers.is_empty();
        if lacks_configuration || found.hard_state.term < term || leads_to(&*view.store, applied) == Ok(false) {
            return self.lose_data("the raft log has lost entries that were stored".to_owned(), now);
        }
        let lineage = std::mem::take(&mut view.configuration.lineage);
        view.configuration = Configuration { lineage, ..configuration.unwrap_or_default() };
        self.news.leadership_changed = true;
        self.restart_raft(now)
    }
}
