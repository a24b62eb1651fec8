//! The files of a repair from peers.
//!
//! `raft/repair` exists from the moment when a loss is known until the server may vote again. The old log and snapshots
//! are moved into it, with a copy of the configuration. Afterwards it becomes `raft/set-aside`.
//!
//! Invariants: a repair that starts again keeps the files that it set aside first. Only one set is kept, apart from
//! those that may have the only copy of a write (`discarded.rs`).

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use replica::StoreError;

use crate::{applied, broken, configuration, discarded, failed, raft_dir, sync_dir};

pub(crate) const PARTS: [&str; 2] = ["log", "snapshots"];
pub(crate) const CAUSE: &str = "cause.txt";
/// Stands for a cause that was not stored.
pub(crate) const INTERRUPTED: &str = "a repair was interrupted";

fn marker(data_dir: &Path) -> PathBuf {
    raft_dir(data_dir).join("repair")
}

fn kept(data_dir: &Path) -> PathBuf {
    raft_dir(data_dir).join("set-aside")
}

/// The cause of the repair that is under way, if there is one.
pub(crate) fn cause(data_dir: &Path) -> Result<Option<String>, StoreError> {
    let marker = marker(data_dir);
    let exists = marker.try_exists().map_err(|error| broken(&marker, "cannot look for", &error))?;
    let text = || fs::read_to_string(marker.join(CAUSE)).ok().filter(|text| !text.is_empty());
    Ok(exists.then(|| text().unwrap_or_else(|| INTERRUPTED.to_owned())))
}

pub(crate) fn begin(data_dir: &Path, cause: &str) -> Result<(), StoreError> {
    let marker = marker(data_dir);
    crate::make_dir(&marker)?;
    // The text only explains the directory, so it need not be durable. The first cause stays.
    if let Ok(mut file) = crate::private().write(true).create_new(true).open(marker.join(CAUSE)) {
        let _ = io::Write::write_all(&mut file, cause.as_bytes());
    }
    Ok(())
}

/// Marks the files in use, and those of an interrupted repair. The writes may be in either.
pub(crate) fn keep_discarded(data_dir: &Path, description: &str) -> Result<(), StoreError> {
    let marker = marker(data_dir);
    if discarded::has_parts(&marker)? {
        discarded::write_note(&marker, description)?;
    }
    discarded::mark(data_dir, description)
}

/// Renames a `raft/set-aside` in which an older release has left discarded entries.
pub(crate) fn preserve_old(data_dir: &Path) -> Result<(), StoreError> {
    let kept = kept(data_dir);
    if discarded::must_stay(&kept) { discarded::preserve(data_dir, &kept) } else { Ok(()) }
}

/// Moves the log and the snapshots out of use. Files that have no entries are not worth keeping.
pub(crate) fn set_aside(data_dir: &Path, is_empty: bool) -> Result<(), StoreError> {
    if is_empty {
        discarded::unmark(data_dir)?;
    } else {
        discarded::take_marked(data_dir)?;
    }

    let raft = raft_dir(data_dir);
    let marker = marker(data_dir);
    if !is_empty && discarded::has_parts(&raft)? && !discarded::has_parts(&marker)? {
        configuration::copy_to(data_dir, &marker)?;
        // Without both parts, the next attempt would add its snapshots to this log.
        PARTS.iter().try_for_each(|part| crate::make_dir(&raft.join(part)))?;
    }

    for part in PARTS {
        let (path, target) = (raft.join(part), marker.join(part));
        let moved = if is_empty || target.exists() { fs::remove_dir_all(&path) } else { fs::rename(&path, &target) };
        unless_missing(moved).map_err(|error| failed(&path, "cannot set aside", &error))?;
    }
    sync_dir(&marker)?;
    sync_dir(&raft)
}

pub(crate) fn end(data_dir: &Path) -> Result<(), StoreError> {
    let (marker, kept) = (marker(data_dir), kept(data_dir));
    // It describes the log from before the repair.
    applied::remove(data_dir).map_err(|error| failed(&marker, "cannot end", &error))?;
    discarded::unmark(data_dir)?;
    sync_dir(&raft_dir(data_dir))?;

    preserve_old(data_dir)?;
    if discarded::must_stay(&marker) {
        return discarded::preserve(data_dir, &marker);
    }

    let ended = if PARTS.iter().any(|part| marker.join(part).exists()) {
        tracing::info!(path = %kept.display(), "the old files are kept here, and may be deleted");
        unless_missing(fs::remove_dir_all(&kept)).and_then(|()| fs::rename(&marker, &kept))
    } else {
        unless_missing(fs::remove_dir_all(&marker))
    };
    ended.map_err(|error| failed(&marker, "cannot remove", &error))?;
    sync_dir(&raft_dir(data_dir))
}

/// Deletes the files that were set aside, because their space is needed. A majority had the data when they were moved.
pub(crate) fn discard(data_dir: &Path) {
    let spare = |dir: PathBuf| (!discarded::must_stay(&dir)).then_some(dir);
    let parts = spare(marker(data_dir)).into_iter().flat_map(|marker| PARTS.map(|part| marker.join(part)));

    for path in parts.chain(spare(kept(data_dir))) {
        if fs::remove_dir_all(&path).is_ok() {
            tracing::warn!(path = %path.display(), "deleted files that were set aside, to make room");
        }
    }
}

pub(crate) fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
