//! `raft/applied`: an index that the log is known to have reached.
//!
//! A log that has lost its end looks like one that a crash has cut short. This file tells the two apart.
//! It also shows that the last entries were committed, so no leader may replace them.
//!
//! Invariants: it is written after the entry was synced, and is not synced itself. So it may be behind the log, but
//! never ahead of it. A file that cannot be read says nothing.

use std::path::{Path, PathBuf};
use std::{fs, io};

use platform::files::FileExt as _;

use crate::{files, private, raft_dir, repair};

fn path(data_dir: &Path) -> PathBuf {
    raft_dir(data_dir).join("applied")
}

/// The text always has the same length, so writing it again needs no space.
pub(crate) fn write(data_dir: &Path, cluster: u64, index: u64) -> io::Result<()> {
    let file = files::open(&path(data_dir), private().create(true).truncate(false).write(true))?;
    file.write_all_at(format!("{cluster:020} {index:020}\n").as_bytes(), 0)
}

/// `None` unless it was written in this cluster.
pub(crate) fn read(data_dir: &Path, cluster: u64) -> Option<u64> {
    fs::read_to_string(path(data_dir)).ok()?.strip_prefix(&format!("{cluster:020} "))?.trim_end().parse().ok()
}

pub(crate) fn remove(data_dir: &Path) -> io::Result<()> {
    repair::unless_missing(fs::remove_file(path(data_dir)))
}
