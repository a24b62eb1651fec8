//! The store of a running server: the log, and what lets the server outlive a bad disk.
//!
//! Invariants: damaged files are not changed until [`LogStore::set_aside`] is called. The lock on the data directory is
//! held throughout, also while the log is opened again.
//!
//! Not here: when a repair is safe (`replica`), and the records of the log (`log.rs`).

#[cfg(test)]
mod tests;

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use platform::files::Space;
use raft::eraftpb::{Entry, HardState};
use replica::{Configuration, LogStore, Recovered, Room, SnapshotMeta, StoreError, Upkeep, Verification};
use state::{Limits, State};

use crate::files::{self, RealFiles};
use crate::log::{self, DiskLog};
use crate::reserve::{self, Budget, FOR_ELECTIONS, STEP};
use crate::{Activity, applied, configuration, raft_dir, repair, snapshot};

/// An append of at most this size may use the last bytes of the reserve.
const ELECTION_BYTES: u64 = 64;
/// Larger appends are slow on any disk, so they do not count in the average.
const TIMED_BYTES_MAX: u64 = 1 << 20;

/// Deleting a gigabyte blocks for about a second. So more than this is left to the next upkeep.
const REMOVED_AT_ONCE: u64 = 128 << 20;

pub(crate) struct Store {
    data_dir: PathBuf,
    lock: fs::File,
    /// The error says what is damaged.
    log: Result<DiskLog<RealFiles>, StoreError>,
    /// The cause of the repair that is under way.
    repair: Option<String>,
    activity: Activity,
    log_max: u64,
    /// The next snapshot that covers this index replaces the whole log.
    discards_through: Option<u64>,
    /// The entries before this index are still to be removed.
    compacts_to: Option<u64>,
    /// The index in `raft/applied`.
    noted: u64,
    /// The index that this log had applied before the start. The commit index in the log lags behind it.
    reached: u64,
}

impl Store {
    /// Damaged files are no error: see [`LogStore::loss`].
    pub(crate) fn open(data_dir: &Path, activity: Activity) -> Result<Self, StoreError> {
        let lock = log::lock(data_dir)?;
        snapshot::remove_unfinished(data_dir)?;
        let known = configuration::read(data_dir).ok().flatten().and_then(|bytes| Configuration::decode(&bytes));
        let known = known.filter(|known| known.voters() > 1);
        if known.is_some() && !log::has_segments(data_dir)? {
            // The votes were in the log.
            repair::begin(data_dir, "the raft log is missing")?;
        }
        let mut store = Store {
            data_dir: data_dir.to_owned(),
            lock,
            log: Err(StoreError::Broken("the log is not open".to_owned())),
            repair: repair::cause(data_dir)?,
            activity,
            log_max: u64::MAX,
            discards_through: None,
            compacts_to: None,
            noted: 0,
            reached: 0,
        };
        store.with_room(0, |store| repair::preserve_old(&store.data_dir))?;

        let reached = known.and_then(|known| applied::read(data_dir, known.cluster)).unwrap_or(0);
        match store.reopen() {
            Ok(()) if store.repair.is_none() && store.last_index() < reached => {
                let last = store.last_index();
                store.set_loss(Some(&format!("the raft log ends at entry {last}, but had reached {reached}")))?;
            }
            Ok(()) if store.repair.is_none() => store.reached = reached,
            Ok(()) | Err(StoreError::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(store)
    }

    /// Without the note, a log that has lost its end is noticed only when the server meets a leader.
    fn note_applied(&mut self, index: u64) {
        if index != self.noted
            && let Some(known) = self.configuration().and_then(|bytes| Configuration::decode(&bytes))
            && self.activity.watch(|| applied::write(&self.data_dir, known.cluster, index)).is_ok()
        {
            self.noted = index;
        }
    }

    fn log(&self) -> Result<&DiskLog<RealFiles>, StoreError> {
        self.log.as_ref().map_err(Clone::clone)
    }

    /// Makes a change. If the disk is full, takes `bytes` from the reserve and tries once more.
    fn with_room<T>(
        &mut self,
        bytes: u64,
        change: impl Fn(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let floor = if bytes <= ELECTION_BYTES { 0 } else { FOR_ELECTIONS };
        self.activity.clone().watch(|| match change(self) {
            Err(StoreError::Full(_)) if reserve::release(&self.data_dir, bytes, floor) => change(self),
            changed => changed,
        })
    }

    fn write(
        &mut self,
        bytes: u64,
        write: impl Fn(&mut DiskLog<RealFiles>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.with_room(bytes, |store| write(store.log.as_mut().map_err(|error| error.clone())?))
    }

    /// Begins a new segment, so that the next snapshot can replace all that exist now.
    fn discard_at_next_snapshot(&mut self) -> Result<(), StoreError> {
        self.write(0, DiskLog::close_segment)?;
        self.discards_through = Some(self.last_index());
        Ok(())
    }

    fn remove_some(&mut self) -> Result<(), StoreError> {
        let Some(index) = self.compacts_to else { return Ok(()) };
        let limit = self.log()?.end_of_oldest(REMOVED_AT_ONCE);
        self.write(0, |log| log.compact(index.min(limit)))?;
        self.compacts_to.take_if(|_| index <= limit);
        Ok(())
    }

    /// Divides the space, and gives the reserve its size. `None` if the file system does not tell its size.
    fn budget(&self, state_bytes: u64, log_bytes: u64) -> Option<Budget> {
        let dir = &self.data_dir;
        let look = || Some(Budget::of(reserve::space(dir)?, reserve::held(dir), state_bytes, log_bytes));
        let mut budget = look()?;
        if budget.room > Room::Ample {
            snapshot::make_room(dir);
            budget = look()?;
        }
        // Small changes are not worth a call to the file system.
        if budget.reserve.abs_diff(reserve::held(dir)) >= STEP
            && let Err(error) = reserve::resize(dir, budget.reserve)
            && error.kind() == std::io::ErrorKind::QuotaExceeded
        {
            // A quota does not show in the free space.
            budget = Budget::of(Space { free: 0, ..reserve::space(dir)? }, reserve::held(dir), state_bytes, log_bytes);
        }
        Some(budget)
    }
}

impl LogStore for Store {
    fn recovered(&self) -> Recovered {
        let mut recovered = self.log().map(LogStore::recovered).unwrap_or_default();
        recovered.hard_state.commit = recovered.hard_state.commit.max(self.reached);
        recovered
    }

    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), StoreError> {
        let (bytes, activity) = (entries.iter().map(log::stored_size).sum(), self.activity.clone());
        let mut append = || self.write(bytes, |log| log.append(entries, hard_state));
        if !entries.is_empty() && bytes <= TIMED_BYTES_MAX { activity.time(append) } else { append() }
    }

    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, StoreError> {
        self.activity.watch(|| self.log()?.entries(low, high, max_bytes))
    }

    fn term(&self, index: u64) -> Result<Option<u64>, StoreError> {
        self.log()?.term(index)
    }

    fn first_index(&self) -> u64 {
        self.log().map_or(1, LogStore::first_index)
    }

    fn last_index(&self) -> u64 {
        self.log().map_or(0, LogStore::last_index)
    }

    fn reset_after(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.write(0, |log| log.reset_after(meta))?;
        (self.discards_through, self.compacts_to) = (None, None);
        Ok(())
    }

    fn snapshot_taken(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.write(0, |log| log.snapshot_taken(meta))
    }

    fn load_snapshot(&self, limits: Limits) -> Result<State, StoreError> {
        self.log()?.load_snapshot(limits)
    }

    fn compact(&mut self, index: u64) -> Result<(), StoreError> {
        let covered = self.recovered().snapshot.map_or(0, |meta| meta.index);
        let kept_bytes =
            if self.discards_through.take_if(|last| *last <= covered).is_some() { 0 } else { self.log_max / 2 };
        let index = index.max(self.log()?.first_within(kept_bytes).min(covered + 1));
        self.compacts_to = Some(index).max(self.compacts_to);
        self.remove_some()
    }

    fn open_snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        self.log()?.open_snapshot()
    }

    fn configuration(&self) -> Option<Vec<u8>> {
        self.log().map_or_else(|_| configuration::read(&self.data_dir).ok().flatten(), LogStore::configuration)
    }

    fn set_configuration(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        self.write(0, |log| log.set_configuration(bytes.clone()))
    }

    fn reopen(&mut self) -> Result<(), StoreError> {
        let opened = self.with_room(0, |store| {
            let lock = files::with_reserve(|| store.lock.try_clone());
            let lock = lock.map_err(|error| crate::failed(&raft_dir(&store.data_dir), "cannot lock", &error))?;
            DiskLog::open_locked(&store.data_dir, RealFiles, lock)
        });
        match opened {
            Ok(log) => self.log = Ok(log),
            Err(error @ StoreError::Damaged(_)) => self.log = Err(error),
            // The index of the old log stays, because raft still asks for it.
            Err(error) => return Err(error),
        }
        self.log().map(drop)
    }

    fn loss(&self) -> Option<String> {
        self.repair.clone().or_else(|| self.log().err().map(|error| error.to_string()))
    }

    fn set_loss(&mut self, cause: Option<&str>) -> Result<(), StoreError> {
        self.with_room(0, |store| match cause {
            Some(cause) => repair::begin(&store.data_dir, cause),
            None => repair::end(&store.data_dir),
        })?;
        (self.repair, self.noted) = (cause.map(str::to_owned), 0);
        self.reached = 0;
        Ok(())
    }

    fn keep_discarded(&mut self, description: &str) -> Result<(), StoreError> {
        self.with_room(0, |store| repair::keep_discarded(&store.data_dir, description))
    }

    fn set_aside(&mut self) -> Result<(), StoreError> {
        let is_empty = self.log.is_ok() && self.last_index() == 0;
        self.log = Err(StoreError::Broken("the log is being set aside".to_owned()));
        (self.discards_through, self.compacts_to) = (None, None);
        self.with_room(0, |store| repair::set_aside(&store.data_dir, is_empty))?;
        configuration::remove_if_damaged(&self.data_dir)?;
        self.reopen()
    }

    fn upkeep(&mut self, applied: u64, state_bytes: u64, rewrites: bool) -> Result<Upkeep, StoreError> {
        self.remove_some()?;
        self.note_applied(applied);
        if rewrites {
            if !raft_dir(&self.data_dir).join("lock").exists() {
                self.lock = log::lock(&self.data_dir)?;
            }
            self.discard_at_next_snapshot()?;
            self.configuration().map_or(Ok(()), |bytes| self.set_configuration(bytes))?;
        }
        let (log_bytes, applied_bytes) = (self.log()?.bytes_through(u64::MAX), self.log()?.bytes_through(applied));
        let budget = self.activity.watch(|| self.budget(state_bytes, log_bytes));
        let mut upkeep = Upkeep::default();
        if let Some(Budget { room, slack, log_max, fits_snapshot, .. }) = budget {
            self.log_max = log_max;
            if let Ok(log) = &mut self.log {
                log.limit_segments(log_max / 4);
            }
            (upkeep.room, upkeep.slack) = (room, Some(slack));
            let is_due = self.compacts_to.is_none() && applied > self.recovered().snapshot.map_or(0, |meta| meta.index);
            upkeep.wants_snapshot = is_due && applied_bytes > log_max && fits_snapshot;
            if room > Room::Ample {
                upkeep.shortage = format!("{}: No space left on device", self.data_dir.display());
                let freed = (applied_bytes + snapshot::newest_size(&self.data_dir)).saturating_sub(state_bytes);
                if is_due && fits_snapshot && freed >= 2 * STEP && self.discards_through.is_none() {
                    // If even a new segment does not fit, the log waits for space.
                    self.discard_at_next_snapshot().or_else(|error| match error {
                        StoreError::Full(_) => Ok(()),
                        error => Err(error),
                    })?;
                }
            }
        }
        upkeep.wants_snapshot |= applied > 0 && self.discards_through.is_some_and(|last| last <= applied);
        Ok(upkeep)
    }

    fn verification(&self) -> Option<Verification> {
        let log = self.log().ok()?;
        let (dir, segments) = (self.data_dir.clone(), log.segment_files());
        let (has_snapshot, has_configuration) = (log.recovered().snapshot.is_some(), log.configuration().is_some());
        Some(Box::new(move || {
            let missing = |name| StoreError::Damaged(format!("{} is missing", raft_dir(&dir).join(name).display()));
            if has_configuration && configuration::read(&dir)?.is_none() {
                return Err(missing("configuration"));
            }
            let mut bytes =
                if has_snapshot { snapshot::verify_newest(&dir)?.ok_or_else(|| missing("snapshots"))? } else { 0 };
            for (path, length) in segments {
                log::verify_segment(&path, length)?;
                bytes += length;
            }
            Ok(bytes)
        }))
    }
}
