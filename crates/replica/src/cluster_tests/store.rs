//! A store that outlives its replica, and fails when it is told to.

use std::io::Read;
use std::sync::{Arc, Mutex};

use raft::eraftpb::{Entry, HardState};

use crate::{LogStore, MemoryLog, Recovered, SnapshotMeta, StoreError};

#[derive(Clone, Default)]
pub(super) struct Store {
    pub log: Arc<Mutex<MemoryLog>>,
    /// The error of reads.
    pub fails: Arc<Mutex<Option<StoreError>>>,
    pub repair: Arc<Mutex<RepairFiles>>,
}

#[derive(Default)]
pub(super) struct RepairFiles {
    pub loss: Option<String>,
    /// How many more steps of a repair succeed; `None` for all.
    pub steps_left: Option<usize>,
    is_marked: bool,
    /// For each log that was set aside: whether only the operator may delete it.
    pub set_aside: Vec<bool>,
}

impl Store {
    fn step(&self, change: impl FnOnce(&mut RepairFiles)) -> Result<(), StoreError> {
        let mut files = self.repair.lock().unwrap();
        if let Some(left) = &mut files.steps_left {
            *left = left.checked_sub(1).ok_or_else(|| StoreError::Broken("the process has crashed".to_owned()))?;
        }

        change(&mut files);
        Ok(())
    }
}

impl LogStore for Store {
    fn recovered(&self) -> Recovered {
        self.log.lock().unwrap().recovered()
    }
    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), StoreError> {
        self.log.lock().unwrap().append(entries, hard_state)
    }
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, StoreError> {
        self.fails.lock().unwrap().clone().map_or(Ok(()), Err)?;
        self.log.lock().unwrap().entries(low, high, max_bytes)
    }
    fn term(&self, index: u64) -> Result<Option<u64>, StoreError> {
        self.log.lock().unwrap().term(index)
    }
    fn first_index(&self) -> u64 {
        self.log.lock().unwrap().first_index()
    }
    fn last_index(&self) -> u64 {
        self.log.lock().unwrap().last_index()
    }
    fn reset_after(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.log.lock().unwrap().reset_after(meta)
    }
    fn snapshot_taken(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.log.lock().unwrap().snapshot_taken(meta)
    }
    fn compact(&mut self, index: u64) -> Result<(), StoreError> {
        self.log.lock().unwrap().compact(index)
    }
    fn open_snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        self.log.lock().unwrap().open_snapshot()
    }
    fn configuration(&self) -> Option<Vec<u8>> {
        self.log.lock().unwrap().configuration()
    }
    fn set_configuration(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        self.step(|_| {})?;
        self.log.lock().unwrap().set_configuration(bytes)
    }
    fn loss(&self) -> Option<String> {
        self.repair.lock().unwrap().loss.clone()
    }
    fn set_loss(&mut self, cause: Option<&str>) -> Result<(), StoreError> {
        self.step(|files| files.loss = cause.map(str::to_owned))
    }
    fn keep_discarded(&mut self, _description: &str) -> Result<(), StoreError> {
        self.step(|files| files.is_marked = true)
    }
    fn set_aside(&mut self) -> Result<(), StoreError> {
        let has_entries = self.last_index() > 0;
        self.step(|files| files.set_aside.extend(has_entries.then_some(std::mem::take(&mut files.is_marked))))?;
        self.log.lock().unwrap().set_aside()
    }
    fn reopen(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}
