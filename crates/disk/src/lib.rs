//! The raft log and snapshots on a disk.
//!
//! Below the data directory:
//!
//! ```text
//! raft/lock                                  held while the directory is in use
//! raft/applied                               an index that the log has reached (see applied.rs)
//! raft/configuration                         the cluster's servers, preceded by a checksum
//! raft/discarding/, raft/set-aside-*/        files with writes that the cluster lacks (see discarded.rs)
//! raft/import-*                              how an imported server starts (see import_note.rs)
//! raft/log/<number>.log                      segments of the log, in the order of their numbers (see segment.rs)
//! raft/repair/, raft/set-aside/              a repair that is under way, and the files that it replaced (see repair.rs)
//! raft/reserve                               space for a full disk (see reserve.rs)
//! raft/snapshots/<term>-<index>-<millis>/    meta.json, state.bin
//! ```
//!
//! Invariants:
//! - `append` returns after `fdatasync`; a new file's directory is synced before the file is relied on.
//! - A write that runs out of space leaves the log unchanged; a failed sync blocks further writes until the log
//!   is opened again.
//! - The tail that a crash left unfinished is cut off at the next start; damage anywhere else is an error that
//!   names file and offset. Nothing damaged is ever read as an entry or a state.
//! - Only the user who runs the agent can read the files below `raft`: they hold values and tokens.
//! - A snapshot is complete and synced under its final name, or it is not there.
//!
//! Not here: threads; what an entry means.

mod activity;
mod applied;
mod configuration;
mod consul;
mod discarded;
mod files;
mod import_note;
mod load;
mod log;
mod repair;
mod reserve;
mod segment;
mod set_aside;
mod snapshot;
mod store;

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

pub(crate) use platform::files::private;
use replica::{LogStore, StoreError};

pub use crate::activity::Activity;
pub use crate::consul::export::{copy_stopped_raft, forget_members, write_consul_snapshot};
pub use crate::consul::{
    Extracted, copy_without_raft, extract_consul_state, missing_wal_segment, read_consul_log, refuse_consul_state,
    rehearse_consul_log,
};
pub use crate::discarded::{Discarded, list_discarded};
use crate::files::RealFiles;
pub use crate::import_note::ImportNote;
use crate::log::DiskLog;
pub use crate::set_aside::{copy_set_aside, find_log};
pub use crate::snapshot::{prune_snapshots, write_snapshot};

/// Opens the store of a server, creating it if necessary. Damaged files are no error: see [`LogStore::loss`].
pub fn open_store(data_dir: &Path, activity: Activity) -> Result<Box<dyn LogStore>, StoreError> {
    Ok(Box::new(store::Store::open(data_dir, activity)?))
}

/// Opens the log of a data directory, creating it if necessary. Damaged files are an error.
pub fn open(data_dir: &Path) -> Result<Box<dyn LogStore>, StoreError> {
    Ok(Box::new(DiskLog::open(data_dir, RealFiles)?))
}

/// Reads Raft's configuration without opening the log.
pub fn read_configuration(data_dir: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    configuration::read(data_dir)
}

/// Replaces a file in the data directory with an archive. Only its owner can read it.
pub fn write_backup(data_dir: &Path, name: &str, archive: &[u8]) -> Result<(), StoreError> {
    let (path, scratch) = (data_dir.join(name), data_dir.join(format!("{name}.tmp")));
    let file = private().write(true).create(true).truncate(true).open(&scratch);
    let written = file.and_then(|mut file| file.write_all(archive).and_then(|()| platform::files::sync_all(&file)));
    written.and_then(|()| fs::rename(&scratch, &path)).map_err(|error| failed(&path, "cannot write", &error))?;
    sync_dir(data_dir)
}

pub(crate) fn raft_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("raft")
}

/// Creates a directory below `raft` and its missing parents, and syncs them.
pub(crate) fn make_dir(dir: &Path) -> Result<(), StoreError> {
    if !dir.is_dir() {
        let made = platform::files::create_private_dirs(dir);
        made.map_err(|error| failed(dir, "cannot make", &error))?;
    }
    // An earlier process may have created them and crashed before the sync.
    dir.ancestors().skip(1).take(3).filter(|above| above.is_dir()).try_for_each(sync_dir)
}

/// Converts an I/O error: `Full` for a resource shortage, which leaves the disk unchanged, otherwise `Broken`.
pub(crate) fn failed(path: &Path, what: &str, error: &std::io::Error) -> StoreError {
    let text = format!("{what} {}: {error}", path.display());
    if files::is_shortage(error) { StoreError::Full(text) } else { StoreError::Broken(text) }
}

/// Converts the error of reading a file that should be there. `Damaged` if the file is gone or its blocks are bad.
pub(crate) fn unreadable(path: &Path, error: &std::io::Error) -> StoreError {
    match failed(path, "cannot read", error) {
        StoreError::Broken(text) if files::is_loss(error) => StoreError::Damaged(text),
        other => other,
    }
}

/// An I/O error after which the state on disk is unknown.
pub(crate) fn broken(path: &Path, what: &str, error: &std::io::Error) -> StoreError {
    StoreError::Broken(format!("{what} {}: {error}", path.display()))
}

/// Syncs a directory, so that new and renamed files in it survive a crash.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), StoreError> {
    let opened = files::with_reserve(|| platform::files::Syncable::open(dir));
    let synced = opened.map_err(|error| failed(dir, "cannot open directory", &error))?.sync();
    files::refill_reserve();
    synced.map_err(|error| broken(dir, "cannot sync directory", &error))
}
