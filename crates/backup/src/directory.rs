//! Backups in a directory. These functions block.
//!
//! A backup is written under a hidden name and renamed, so a crash leaves no half backup. Its writer locks the hidden
//! file. So a later run can tell that a crash has left it there, also if several processes share the directory.

#![expect(clippy::disallowed_methods, reason = "runs in the lane of its target")]

use std::fs::{self, File};
use std::io;
use std::path::Path;

use tempfile::NamedTempFile;

use crate::name::Backup;

const PARTIAL: &str = ".consul-partial-";

pub(crate) fn failed(what: &str, path: &Path) -> impl FnOnce(io::Error) -> String {
    let context = format!("{what} {}", path.display());
    move |error| format!("{context}: {}", go::reason(&error))
}

/// Only the owner can read the file, and it is removed if it is dropped.
pub(crate) fn partial(directory: &Path) -> Result<NamedTempFile, String> {
    platform::files::create_private_dirs(directory).map_err(failed("mkdir", directory))?;
    remove_abandoned(directory);
    let partial = platform::files::private_temporary(directory, PARTIAL).map_err(failed("write to", directory))?;
    // Without locks, abandoned files stay. That is no reason to make no backup.
    let _ = partial.as_file().try_lock();
    Ok(partial)
}

pub(crate) fn publish(partial: NamedTempFile, directory: &Path, name: &str) -> Result<(), String> {
    partial.persist(directory.join(name)).map_err(|error| failed("rename in", directory)(error.error))?;
    platform::files::sync(directory).map_err(failed("sync", directory))
}

/// Reads a backup from the disk. `None` if it is gone.
pub(crate) fn read<T>(backup: &Path, read: impl FnOnce(File) -> io::Result<T>) -> Result<Option<T>, String> {
    match File::open(backup) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file.inspect(crate::archive::forget_cached).and_then(read).map(Some).map_err(failed("read", backup)),
    }
}

fn remove_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let is_partial = entry.file_name().to_string_lossy().starts_with(PARTIAL);
        if is_partial && File::options().write(true).open(entry.path()).is_ok_and(|file| file.try_lock().is_ok()) {
            // If that fails, the next run tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}

pub(crate) fn list(directory: &Path) -> Result<Vec<Backup>, String> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed("list", directory))?,
    };
    let backups = entries.flatten().filter_map(|entry| {
        let file = entry.metadata().ok().filter(fs::Metadata::is_file)?;
        Backup::named(entry.file_name().to_str()?, file.len())
    });
    Ok(backups.collect())
}

pub(crate) fn remove(backup: &Path) -> Result<(), String> {
    match fs::remove_file(backup) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", backup)(error)),
        _ => Ok(()),
    }
}
