//! A failed sync, a restart of the process, and then a power failure: the page cache outlives the first two only.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use raft::eraftpb::Entry;
use replica::{LogStore, StoreError};

use super::{DiskLog, SEGMENT_BYTES};
use crate::files::{Files, LogFile, RealFiles};

const PAGE: usize = 4096;

/// A disk behind a page cache that forgets, as Linux does, what a failed sync did not store. The real files are the
/// cache.
#[derive(Clone, Default)]
struct Disk {
    stored: Arc<Mutex<BTreeMap<PathBuf, Vec<u8>>>>,
    is_broken: Arc<AtomicBool>,
}

struct CachedFile {
    inner: fs::File,
    path: PathBuf,
    disk: Disk,
    dirty: Vec<Range<usize>>,
}

impl Files for Disk {
    type File = CachedFile;
    fn open(&self, path: &Path) -> io::Result<CachedFile> {
        Ok(CachedFile { inner: RealFiles.open(path)?, path: path.to_owned(), disk: self.clone(), dirty: Vec::new() })
    }
}

impl LogFile for CachedFile {
    fn write_all_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap();
        self.dirty.push(offset / PAGE * PAGE..(offset + bytes.len()).next_multiple_of(PAGE));
        LogFile::write_all_at(&mut self.inner, bytes, offset as u64)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        // The pages are clean afterwards, even if the sync fails.
        let dirty = std::mem::take(&mut self.dirty);
        if self.disk.is_broken.load(Ordering::Relaxed) {
            return Err(io::Error::other("I/O error"));
        }
        let cached = fs::read(&self.path)?;
        let mut disk = self.disk.stored.lock().unwrap();
        let stored = disk.entry(self.path.clone()).or_default();
        stored.resize(cached.len(), 0);
        for pages in dirty {
            let pages = pages.start.min(cached.len())..pages.end.min(cached.len());
            stored[pages.clone()].copy_from_slice(&cached[pages]);
        }
        Ok(())
    }

    fn set_len(&mut self, length: u64) -> io::Result<()> {
        if self.disk.is_broken.load(Ordering::Relaxed) {
            return Err(io::Error::other("I/O error"));
        }
        LogFile::set_len(&mut self.inner, length)
    }
}

impl Disk {
    /// Drops the page cache: only what was stored is left.
    fn lose_power(&self) {
        for (path, bytes) in &*self.stored.lock().unwrap() {
            fs::write(path, bytes).unwrap();
        }
    }
}

#[test]
fn a_restart_after_a_failed_sync_does_not_trust_the_page_cache() {
    // From a part of a page to several pages, with zeros written ahead and without.
    for (length, ahead) in [(50, 0), (50, 9000), (5000, 0), (30_000, 9000)] {
        let (dir, disk) = (tempfile::tempdir().unwrap(), Disk::default());
        let open = || DiskLog::open_with(dir.path(), disk.clone(), SEGMENT_BYTES, ahead).unwrap();
        let entry = |index: u64| Entry { index, term: 1, data: vec![7; length].into(), ..Entry::default() };
        let mut log = open();
        log.append(&[entry(1)], None).unwrap();
        disk.is_broken.store(true, Ordering::Relaxed);
        assert!(matches!(log.append(&[entry(2), entry(3)], None), Err(StoreError::Broken(_))));
        disk.is_broken.store(false, Ordering::Relaxed);
        drop(log);

        let log = open();
        let counted = log.last_index();
        let entries = log.entries(1, counted + 1, u64::MAX).unwrap();
        drop(log);
        disk.lose_power();
        let log = open();
        assert_eq!(log.last_index(), counted, "entries of {length} bytes that counted are lost");
        assert_eq!(log.entries(1, counted + 1, u64::MAX).unwrap(), entries);
    }
}
