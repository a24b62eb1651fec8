//! The log keeps working when the process runs out of file descriptors.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use raft::eraftpb::Entry;
use replica::LogStore;

use super::{DiskLog, EXTENSION_BYTES};
use crate::files::{Files, RealFiles};

/// Files whose `open` can be made to fail.
#[derive(Clone, Default)]
struct Scarce(Arc<AtomicBool>);

impl Files for Scarce {
    type File = fs::File;
    fn open(&self, path: &Path) -> io::Result<fs::File> {
        if self.0.load(Ordering::Relaxed) { Err(Errno::EMFILE.into()) } else { RealFiles.open(path) }
    }
}

#[test]
fn a_segment_grows_until_the_next_one_can_be_begun() {
    let (dir, scarce) = (tempfile::tempdir().unwrap(), Scarce::default());
    let segments = || fs::read_dir(dir.path().join("raft/log")).unwrap().count();
    let open = || DiskLog::open_with(dir.path(), scarce.clone(), 1000, 5000).unwrap();
    let entry = |index: u64| Entry { index, term: 1, data: vec![7; 100_000].into(), ..Entry::default() };
    let mut log = open();
    log.append(&[entry(1)], None).unwrap();
    scarce.0.store(true, Ordering::Relaxed);
    log.append(&[entry(2)], None).unwrap();
    scarce.0.store(false, Ordering::Relaxed);
    let last = 2 + EXTENSION_BYTES / 100_000;
    for index in 3..=last {
        assert_eq!(segments(), 1, "that is not tried again with each append");
        log.append(&[entry(index)], None).unwrap();
    }
    log.append(&[entry(last + 1)], None).unwrap();
    assert_eq!(segments(), 2);
    drop(log);
    let log = open();
    assert_eq!(log.last_index(), last + 1);
    assert_eq!(log.entries(1, last + 2, u64::MAX).unwrap().len() as u64, last + 1);
}
