//! A simulated disk that survives its server: it keeps synced data and fails on demand.
//!
//! Not here: real file contents. `disk` truncates a torn append on startup and reports any other corruption, which its
//! own tests check at every byte. To a replica, an append interrupted by a crash is therefore all or nothing.

use std::collections::VecDeque;
use std::io::{Cursor, Read};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raft::eraftpb::{Entry, HardState};
use replica::{Configuration, LogStore, Recovered, SnapshotMeta, StoreError};

/// The fault at the next append.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiskFault {
    #[default]
    None,
    /// The disk is full.
    Full,
    /// The server dies during the write: the torn entry is removed at the next start.
    Torn,
    /// The server dies after the write, before sending any message.
    Untold,
    /// The write reports an error, but is stored.
    FailsAfterWriting,
    /// The write reports an error, and so does opening the log again.
    Failing,
}

/// How a disk loses its data while its server is down.
#[derive(Debug, Clone)]
pub enum Loss {
    Replaced,
    /// The log cannot be read, and the store says so.
    Damaged,
    RolledBack(Image),
}

/// A copy of a disk.
#[derive(Debug, Clone)]
pub struct Image(Box<Content>);

/// A rule of storage that is broken on purpose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SilentFault {
    #[default]
    None,
    /// The last appends are reported as synced, but lost in a crash.
    Unsynced,
    /// A bit of an entry flips unnoticed.
    BitRot,
    /// A server's promise to a cluster is lost in a crash.
    PromisesForgotten,
}

#[derive(Debug, Clone, Default)]
struct Content {
    entries: VecDeque<Entry>,
    hard_state: HardState,
    before: SnapshotMeta,
    snapshot: Option<(SnapshotMeta, Vec<u8>)>,
    configuration: Option<Vec<u8>>,
    loss: Option<String>,
}

#[derive(Debug, Default)]
struct Inner {
    content: Content,
    /// The content that survives a crash with [`SilentFault::Unsynced`].
    synced: Content,
    /// The content with a write that has reported an error. It shows when the log is opened again.
    unconfirmed: Option<Content>,
    /// The snapshot that the server knows of.
    known: Option<SnapshotMeta>,
    appends: u64,
    trouble: DiskFault,
    lie: SilentFault,
    /// The server died during an append.
    died: bool,
    /// Files were marked to be kept for the operator.
    has_kept: bool,
}

impl Inner {
    fn open(&mut self) {
        if let Some(written) = self.unconfirmed.take() {
            (self.content.entries, self.content.hard_state) = (written.entries, written.hard_state);
        }
        self.known = self.content.snapshot.as_ref().map(|(meta, _)| *meta);
    }
}

/// The disk of one server. Clones are the same disk.
#[derive(Debug, Clone, Default)]
pub struct Disk(Arc<Mutex<Inner>>);

/// With [`SilentFault::Unsynced`], one in this many appends is really synced.
const SYNC_EVERY: u64 = 8;

impl Disk {
    #[must_use]
    pub fn new(lie: SilentFault) -> Self {
        Disk(Arc::new(Mutex::new(Inner { lie, ..Inner::default() })))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn trouble(&self, trouble: DiskFault) {
        self.inner().trouble = trouble;
    }

    /// Opens the disk for a starting server, which sees its newest snapshot.
    #[must_use]
    pub fn open(&self) -> Box<dyn LogStore> {
        self.inner().open();
        Box::new(self.clone())
    }

    /// Whether the server died in an append.
    #[must_use]
    pub fn has_died(&self) -> bool {
        self.inner().died
    }

    /// How many appends there were.
    #[must_use]
    pub fn appends(&self) -> u64 {
        self.inner().appends
    }

    /// Simulates a crash of the server: unsynced data is lost.
    pub fn crash(&self) {
        let mut inner = self.inner();
        inner.died = false;
        inner.trouble = DiskFault::None;
        match inner.lie {
            SilentFault::None => {}
            SilentFault::Unsynced => inner.content = inner.synced.clone(),
            SilentFault::BitRot => {
                let middle = inner.content.entries.len() / 2;
                let entry = inner.content.entries.iter_mut().skip(middle).find(|entry| !entry.data.is_empty());
                if let Some(entry) = entry {
                    let mut data = entry.data.to_vec();
                    if let Some(byte) = data.last_mut() {
                        *byte ^= 1;
                    }
                    entry.data = data.into();
                }
            }
            SilentFault::PromisesForgotten => {
                let bytes = inner.content.configuration.take();
                let is_promise = |bytes: &Vec<u8>| Configuration::decode(bytes).is_some_and(|own| own.peers.is_empty());
                inner.content.configuration = bytes.filter(|bytes| !is_promise(bytes));
            }
        }
    }

    #[must_use]
    pub fn image(&self) -> Image {
        Image(Box::new(self.inner().content.clone()))
    }

    /// Whether files were kept for the operator since the last call.
    pub fn take_kept(&self) -> bool {
        std::mem::take(&mut self.inner().has_kept)
    }

    /// Makes the next start apply all entries.
    pub fn commit_everything(&self) {
        let last = self.last_index();
        self.inner().content.hard_state.commit = last;
    }

    pub fn lose(&self, loss: Loss) {
        let mut inner = self.inner();
        inner.unconfirmed = None;
        let content = &mut inner.content;
        *content = match loss {
            Loss::Replaced => Content::default(),
            Loss::Damaged => Content {
                configuration: content.configuration.take(),
                loss: Some("damaged".into()),
                ..Content::default()
            },
            Loss::RolledBack(image) => *image.0,
        };
    }

    /// Keeps a snapshot under its name, as `disk::write_snapshot` does.
    pub fn write_snapshot(&self, meta: SnapshotMeta, bytes: Vec<u8>) {
        let mut inner = self.inner();
        if inner.content.snapshot.as_ref().is_none_or(|(known, _)| known.index <= meta.index) {
            inner.content.snapshot = Some((meta, bytes));
        }
    }
}

impl LogStore for Disk {
    fn recovered(&self) -> Recovered {
        let inner = self.inner();
        Recovered { hard_state: inner.content.hard_state.clone(), snapshot: inner.known }
    }

    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), StoreError> {
        let mut inner = self.inner();
        inner.appends += 1;
        match inner.trouble {
            DiskFault::Full => return Err(StoreError::Full("no space left on device".to_owned())),
            DiskFault::Torn => {
                inner.died = true;
                return Err(StoreError::Broken("the server died".to_owned()));
            }
            DiskFault::Failing => return Err(StoreError::Broken("input/output error".to_owned())),
            DiskFault::None | DiskFault::Untold | DiskFault::FailsAfterWriting => {}
        }
        let before = (inner.trouble == DiskFault::FailsAfterWriting).then(|| inner.content.clone());
        let content = &mut inner.content;
        if let Some(first) = entries.first() {
            while content.entries.back().is_some_and(|last| last.index >= first.index) {
                content.entries.pop_back();
            }
            content.entries.extend(entries.iter().cloned());
        }
        if let Some(hard_state) = hard_state {
            // Like the real log, this keeps term and vote. The commit index is learnt again from the leader.
            content.hard_state = HardState { commit: 0, ..hard_state.clone() };
        }
        if inner.lie == SilentFault::Unsynced && inner.appends.is_multiple_of(SYNC_EVERY) {
            inner.synced = inner.content.clone();
        }
        if let Some(before) = before {
            inner.unconfirmed = Some(std::mem::replace(&mut inner.content, before));
            inner.trouble = DiskFault::Failing;
            return Err(StoreError::Broken("input/output error".to_owned()));
        }
        if inner.trouble == DiskFault::Untold {
            inner.died = true;
            return Err(StoreError::Broken("the server died".to_owned()));
        }
        Ok(())
    }

    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, StoreError> {
        let inner = self.inner();
        let first = inner.content.before.index + 1;
        if low < first {
            return Err(StoreError::Broken(format!("entry {low} is compacted")));
        }
        let wanted = inner.content.entries.iter().filter(|entry| (low..high).contains(&entry.index));
        let mut bytes = 0;
        let mut taken = Vec::new();
        for entry in wanted {
            bytes += entry.data.len() as u64;
            if bytes > max_bytes && !taken.is_empty() {
                break;
            }
            taken.push(entry.clone());
        }
        Ok(taken)
    }

    fn first_index(&self) -> u64 {
        self.inner().content.before.index + 1
    }

    fn last_index(&self) -> u64 {
        let inner = self.inner();
        inner.content.before.index + inner.content.entries.len() as u64
    }

    fn reset_after(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        let mut inner = self.inner();
        if inner.trouble == DiskFault::Full {
            return Err(StoreError::Full("no space left on device".to_owned()));
        }
        inner.content.entries.clear();
        inner.content.before = meta;
        inner.known = Some(meta);
        inner.content.hard_state.term = inner.content.hard_state.term.max(meta.term);
        inner.synced = inner.content.clone();
        Ok(())
    }

    fn snapshot_taken(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.inner().known = Some(meta);
        Ok(())
    }

    fn compact(&mut self, index: u64) -> Result<(), StoreError> {
        let mut inner = self.inner();
        while inner.content.entries.front().is_some_and(|first| first.index < index) {
            if let Some(gone) = inner.content.entries.pop_front() {
                inner.content.before = SnapshotMeta { index: gone.index, term: gone.term };
            }
        }
        inner.synced = inner.content.clone();
        Ok(())
    }

    fn open_snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        let bytes = self.inner().content.snapshot.as_ref().map(|(_, bytes)| bytes.clone()).unwrap_or_default();
        Ok(Box::new(Cursor::new(bytes)))
    }

    fn configuration(&self) -> Option<Vec<u8>> {
        self.inner().content.configuration.clone()
    }

    fn set_configuration(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        let mut inner = self.inner();
        if inner.trouble == DiskFault::Full {
            return Err(StoreError::Full("no space left on device".to_owned()));
        }
        inner.content.configuration = Some(bytes.clone());
        inner.synced.configuration = Some(bytes);
        Ok(())
    }

    fn reopen(&mut self) -> Result<(), StoreError> {
        let mut inner = self.inner();
        if inner.trouble == DiskFault::Failing {
            return Err(StoreError::Broken("input/output error".to_owned()));
        }
        inner.open();
        Ok(())
    }

    fn loss(&self) -> Option<String> {
        self.inner().content.loss.clone()
    }

    fn set_loss(&mut self, cause: Option<&str>) -> Result<(), StoreError> {
        self.inner().content.loss = cause.map(str::to_owned);
        Ok(())
    }

    fn keep_discarded(&mut self, _description: &str) -> Result<(), StoreError> {
        self.inner().has_kept = true;
        Ok(())
    }

    fn set_aside(&mut self) -> Result<(), StoreError> {
        let mut inner = self.inner();
        let Content { configuration, loss, .. } = std::mem::take(&mut inner.content);
        inner.content = Content { configuration, loss, ..Content::default() };
        (inner.known, inner.unconfirmed) = (None, None);
        Ok(())
    }
}
