//! Files with writes of clients that the cluster lacks. They may be the only copy, so only the operator deletes them.
//!
//! `raft/discarding` marks the log and the snapshots that are in use. They are moved into it, and it then becomes
//! `raft/set-aside-<seconds since 1970>`.
//!
//! Invariants: the mark is durable before a file moves. A move that has begun is finished before the log is opened.
//!
//! Not here: files whose entries the cluster has (`repair.rs`).

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use replica::StoreError;

use crate::repair::{CAUSE, INTERRUPTED, PARTS, unless_missing};
use crate::{Activity, configuration, failed, files, make_dir, private, raft_dir, sync_dir};

const NOTE: &str = "discarded.txt";
const PREFIX: &str = "set-aside-";
/// How many names are tried. A clock that was set back may give one that exists.
const NAMES_MAX: u64 = 10_000;
/// The next directories are listed when the operator has dealt with these.
const LISTED_MAX: usize = 8;
/// Compat: releases before 0.9.2 write no note. They give up committed entries with these causes.
const OLD_CAUSES: [&str; 2] = ["was recovered with peers.json, without", "differs from the one committed here"];

/// A directory that waits for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discarded {
    pub path: PathBuf,
    pub description: String,
}

/// The directories with discarded entries, oldest first. Call it on the thread that uses the store.
pub fn list_discarded(data_dir: &Path, activity: &Activity) -> io::Result<Vec<Discarded>> {
    activity.watch(|| {
        let mut paths = Vec::new();
        for entry in fs::read_dir(std::path::absolute(raft_dir(data_dir))?)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && entry.path().is_dir()
                && has_parts(&entry.path()).unwrap_or(true)
            {
                paths.push(entry.path());
            }
        }
        paths.sort();

        let describe = |path: PathBuf| {
            let description = text(&path, NOTE).or_else(|| text(&path, CAUSE));
            Discarded { path, description: description.unwrap_or_else(|| "the cause is not known".to_owned()) }
        };
        Ok(paths.into_iter().take(LISTED_MAX).map(describe).collect())
    })
}

/// Marks the files that are in use.
pub(crate) fn mark(data_dir: &Path, description: &str) -> Result<(), StoreError> {
    make_dir(&staging(data_dir))?;
    write_note(&staging(data_dir), description)
}

/// Takes the mark back, because the files stay in use or have no entries.
pub(crate) fn unmark(data_dir: &Path) -> Result<(), StoreError> {
    resume(data_dir)?;

    let staging = staging(data_dir);
    unless_missing(fs::remove_dir_all(&staging)).map_err(|error| failed(&staging, "cannot remove", &error))
}

/// Moves the files that are in use to a directory of their own, if they are marked.
pub(crate) fn take_marked(data_dir: &Path) -> Result<(), StoreError> {
    resume(data_dir)?;

    let staging = staging(data_dir);
    if !exists(&staging)? || !may_have_entries(&raft_dir(data_dir)) {
        return unmark(data_dir);
    }
    configuration::copy_to(data_dir, &staging)?;
    move_files(data_dir)
}

/// Finishes a move that a crash or an error has interrupted.
pub(crate) fn resume(data_dir: &Path) -> Result<(), StoreError> {
    if has_parts(&staging(data_dir))? { move_files(data_dir) } else { Ok(()) }
}

/// Whether `raft/repair` or `raft/set-aside` may have the only copy of a write. In doubt, it does.
pub(crate) fn must_stay(dir: &Path) -> bool {
    let has_such_cause = || match text(dir, CAUSE).filter(|cause| cause != INTERRUPTED) {
        Some(cause) => OLD_CAUSES.iter().any(|old| cause.contains(old)),
        // A release that keeps the configuration would have written a note.
        None => !dir.join(configuration::NAME).exists(),
    };
    has_parts(dir).unwrap_or(true) && (exists(&dir.join(NOTE)).unwrap_or(true) || has_such_cause())
}

/// Gives a directory a name under which no release deletes it.
pub(crate) fn preserve(data_dir: &Path, dir: &Path) -> Result<(), StoreError> {
    let raft = raft_dir(data_dir);
    let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    let free = (now..now + NAMES_MAX).map(|number| raft.join(format!("{PREFIX}{number}"))).find(|path| !path.exists());
    let target = free.ok_or_else(|| StoreError::Broken(format!("there is no free name for {}", dir.display())))?;

    fs::rename(dir, target).map_err(|error| failed(dir, "cannot rename", &error))?;
    sync_dir(&raft)
}

pub(crate) fn write_note(dir: &Path, description: &str) -> Result<(), StoreError> {
    let path = dir.join(NOTE);
    let file = files::open(&path, private().write(true).create(true).truncate(true));
    let written = file
        .and_then(|mut file| file.write_all(description.as_bytes()).and_then(|()| platform::files::sync_all(&file)));
    written.map_err(|error| failed(&path, "cannot write", &error))?;
    sync_dir(dir)
}

/// Whether a log or snapshots have been moved into this directory.
pub(crate) fn has_parts(dir: &Path) -> Result<bool, StoreError> {
    PARTS.iter().try_fold(false, |found, part| Ok(found || exists(&dir.join(part))?))
}

fn move_files(data_dir: &Path) -> Result<(), StoreError> {
    let staging = staging(data_dir);
    for part in PARTS {
        let path = raft_dir(data_dir).join(part);
        let target = staging.join(part);
        if exists(&path)? && !exists(&target)? {
            fs::rename(&path, &target).map_err(|error| failed(&path, "cannot set aside", &error))?;
        }
    }
    sync_dir(&staging)?;
    sync_dir(&raft_dir(data_dir))?;

    preserve(data_dir, &staging)
}

fn may_have_entries(dir: &Path) -> bool {
    let is_blank = |entry: io::Result<fs::DirEntry>| {
        entry.and_then(|entry| fs::metadata(entry.path())).is_ok_and(|file| file.is_file() && file.len() == 0)
    };
    PARTS.iter().any(|part| match fs::read_dir(dir.join(part)) {
        Ok(mut entries) => !entries.all(is_blank),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    })
}

fn staging(data_dir: &Path) -> PathBuf {
    raft_dir(data_dir).join("discarding")
}

fn exists(path: &Path) -> Result<bool, StoreError> {
    path.try_exists().map_err(|error| failed(path, "cannot look for", &error))
}

fn text(dir: &Path, name: &str) -> Option<String> {
    fs::read_to_string(dir.join(name)).ok().filter(|text| !text.is_empty())
}
