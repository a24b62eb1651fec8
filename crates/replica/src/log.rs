//! The storage of a replica's log: the trait, and an implementation in memory.

use std::fmt;
use std::io::Read;

use raft::eraftpb::{Entry, HardState};
use state::{Limits, State};

use crate::{Room, codec};

/// The last log entry that a snapshot includes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    pub index: u64,
    pub term: u64,
}

/// The hard state and the newest snapshot of a store.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Recovered {
    pub hard_state: HardState,
    pub snapshot: Option<SnapshotMeta>,
}

/// Why an operation of a store failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreError {
    /// Something ran out that may be available again later: disk space, file descriptors, memory. Nothing was written.
    Full(String),
    /// Stored data is wrong, missing or unreadable.
    Damaged(String),
    /// Anything else: the state on disk is unknown.
    Broken(String),
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreError::Full(text) | StoreError::Damaged(text) | StoreError::Broken(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for StoreError {}

/// What a store reports after it has looked after its space.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Upkeep {
    pub room: Room,
    /// What is wrong, unless the room is ample.
    pub shortage: String,
    /// How many bytes may be written before the room changes; `None` if there is no limit.
    pub slack: Option<u64>,
    /// A snapshot would free space that the store needs, or replace its damaged files.
    pub wants_snapshot: bool,
}

/// Reads the files of a store, and returns their size. It blocks, and runs on any thread. An error means nothing if the
/// store has removed files meanwhile.
pub type Verification = Box<dyn FnOnce() -> Result<u64, StoreError> + Send>;

/// A raft log with its hard state and snapshots.
pub trait LogStore: Send + Sync {
    /// The hard state and the latest snapshot. A snapshot from a leader is included only after a restart or
    /// [`LogStore::reset_after`], because the log is not contiguous with it until then.
    fn recovered(&self) -> Recovered;

    /// Appends entries and the hard state. Entries that already exist from the first new index on are removed. Returns
    /// when both are durable: they survive power loss.
    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), StoreError>;

    /// Entries `low..high`, at least one, and no more than about `max_bytes`.
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, StoreError>;

    /// The term of the entry at an index; `None` if the log does not hold it.
    fn term(&self, index: u64) -> Result<Option<u64>, StoreError> {
        if index < self.first_index() || index > self.last_index() {
            return Ok(None);
        }
        Ok(self.entries(index, index + 1, u64::MAX)?.first().map(|entry| entry.term))
    }

    /// The first index that `entries` can return; one past the snapshot if the log is empty.
    fn first_index(&self) -> u64;

    /// Last index of the log; the snapshot's when the log is empty.
    fn last_index(&self) -> u64;

    /// Removes all entries. The log continues after `meta`, whose snapshot is durable. The hard state stays.
    fn reset_after(&mut self, meta: SnapshotMeta) -> Result<(), StoreError>;

    /// Records that this snapshot is durable and available to [`LogStore::open_snapshot`].
    fn snapshot_taken(&mut self, meta: SnapshotMeta) -> Result<(), StoreError>;

    /// Decodes the newest snapshot.
    fn load_snapshot(&self, limits: Limits) -> Result<State, StoreError> {
        codec::read_state(self.open_snapshot()?, limits).map_err(|error| StoreError::Broken(error.to_string()))
    }

    /// Discards the entries before `index`. To save space, it may discard all that the newest snapshot covers.
    fn compact(&mut self, index: u64) -> Result<(), StoreError>;

    /// The bytes (`state.bin`) of the newest snapshot.
    fn open_snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError>;

    /// The last value passed to [`LogStore::set_configuration`].
    fn configuration(&self) -> Option<Vec<u8>>;

    /// Stores the encoded cluster configuration durably.
    fn set_configuration(&mut self, bytes: Vec<u8>) -> Result<(), StoreError>;

    /// Reads everything again, after an error has left the stored data unknown. A write that failed may be there.
    fn reopen(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Why this store may lack entries or votes that it once had: it is damaged, or [`LogStore::set_loss`] said so.
    /// Then only its configuration can be read.
    fn loss(&self) -> Option<String> {
        None
    }

    /// Records durably that data was lost, or that the repair is over. Stores that do not outlive their replica have
    /// nothing to record.
    fn set_loss(&mut self, _cause: Option<&str>) -> Result<(), StoreError> {
        Ok(())
    }

    /// Marks the files for the next [`LogStore::set_aside`]: they have writes that the cluster lacks, so only the
    /// operator may delete them. The loss must be recorded first.
    fn keep_discarded(&mut self, _description: &str) -> Result<(), StoreError> {
        Ok(())
    }

    /// Begins again without entries, snapshots and hard state. The loss must be recorded first.
    fn set_aside(&mut self) -> Result<(), StoreError> {
        Err(StoreError::Broken("this store cannot be emptied".to_owned()))
    }

    /// Looks after the space of the store. `applied` is the index that a snapshot would have, and `state_bytes` its
    /// size. With `rewrites`, all files are replaced at the next snapshot.
    fn upkeep(&mut self, _applied: u64, _state_bytes: u64, _rewrites: bool) -> Result<Upkeep, StoreError> {
        Ok(Upkeep::default())
    }

    /// `None` if the store has no files.
    fn verification(&self) -> Option<Verification> {
        None
    }
}

/// An in-memory log for `-dev` agents and simulations.
#[derive(Debug, Default)]
pub struct MemoryLog {
    entries: std::collections::VecDeque<Entry>,
    hard_state: HardState,
    /// Index and term of the entry before the first.
    before: SnapshotMeta,
    snapshot: Option<(SnapshotMeta, Vec<u8>)>,
    configuration: Option<Vec<u8>>,
}

impl MemoryLog {
    /// Starts from a snapshot.
    #[must_use]
    pub fn from_snapshot(meta: SnapshotMeta, bytes: Vec<u8>) -> Self {
        let hard_state = HardState { commit: meta.index, term: meta.term, ..HardState::default() };
        MemoryLog { before: meta, hard_state, snapshot: Some((meta, bytes)), ..MemoryLog::default() }
    }
}

impl LogStore for MemoryLog {
    fn recovered(&self) -> Recovered {
        let snapshot = self.snapshot.as_ref().map(|(meta, _)| *meta);
        Recovered { hard_state: self.hard_state.clone(), snapshot }
    }

    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), StoreError> {
        if let Some(first) = entries.first() {
            while self.entries.back().is_some_and(|last| last.index >= first.index) {
                self.entries.pop_back();
            }
            self.entries.extend(entries.iter().cloned());
        }
        if let Some(hard_state) = hard_state {
            self.hard_state = hard_state.clone();
        }
        Ok(())
    }

    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, StoreError> {
        let first = self.first_index();
        if low < first {
            return Err(StoreError::Broken(format!("entry {low} is compacted")));
        }
        let skip = usize::try_from(low - first).unwrap_or(usize::MAX);
        let count = usize::try_from(high.saturating_sub(low)).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let mut taken = Vec::new();
        for entry in self.entries.iter().skip(skip).take(count) {
            bytes += entry.data.len() as u64;
            if bytes > max_bytes && !taken.is_empty() {
                break;
            }
            taken.push(entry.clone());
        }
        Ok(taken)
    }

    fn first_index(&self) -> u64 {
        self.before.index + 1
    }

    fn last_index(&self) -> u64 {
        self.before.index + self.entries.len() as u64
    }

    fn reset_after(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        *self = MemoryLog {
            hard_state: self.hard_state.clone(),
            configuration: self.configuration.take(),
            ..MemoryLog::from_snapshot(meta, Vec::new())
        };
        self.hard_state.commit = meta.index;
        self.hard_state.term = self.hard_state.term.max(meta.term);
        Ok(())
    }

    fn snapshot_taken(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        // No data is needed: the live state serves as the snapshot, and nothing survives a restart.
        self.snapshot = Some((meta, Vec::new()));
        Ok(())
    }

    fn compact(&mut self, index: u64) -> Result<(), StoreError> {
        while self.entries.front().is_some_and(|first| first.index < index) {
            if let Some(gone) = self.entries.pop_front() {
                self.before = SnapshotMeta { index: gone.index, term: gone.term };
            }
        }
        // Keep some capacity for the next entries, but free that of a burst.
        if self.entries.capacity() > 4 * self.entries.len() {
            self.entries.shrink_to(2 * self.entries.len());
        }
        Ok(())
    }

    fn open_snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        let bytes = self.snapshot.as_ref().map(|(_, bytes)| bytes.clone()).unwrap_or_default();
        Ok(Box::new(std::io::Cursor::new(bytes)))
    }

    fn configuration(&self) -> Option<Vec<u8>> {
        self.configuration.clone()
    }

    fn set_configuration(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        self.configuration = Some(bytes);
        Ok(())
    }

    fn set_aside(&mut self) -> Result<(), StoreError> {
        *self = MemoryLog { configuration: self.configuration.take(), ..MemoryLog::default() };
        Ok(())
    }
}
