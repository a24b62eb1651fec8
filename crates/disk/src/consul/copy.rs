//! Copies a Consul data directory without its Raft state: node ID, gossip keys, tokens, services and all other files.
//!
//! The source is only read. The copy is built next to the target and renamed when it is complete and synced.

use std::fs::{self, Metadata};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use platform::files::{copy_owner, create_private_dir, symlink, sync};
use replica::StoreError;

use crate::{broken, private, raft_dir, sync_dir};

/// Creates `target`, which must be absent or empty. `add_raft` may add a Raft state to the unfinished copy.
/// `node_id` replaces the ID that the source has stored.
pub fn copy_without_raft(
    source: &Path,
    target: &Path,
    node_id: Option<&str>,
    add_raft: impl FnOnce(&Path) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let source = fs::canonicalize(source).map_err(|error| broken(source, "cannot open", &error))?;
    let target = resolve(target).map_err(|error| broken(target, "cannot create", &error))?;
    if target.starts_with(&source) {
        return Err(StoreError::Broken(format!("{} is inside of the Consul data directory", target.display())));
    }
    if fs::read_dir(&target).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(StoreError::Broken(format!("{} is not empty", target.display())));
    }
    let staging = target.with_added_extension("importing");
    create_private_dir(&staging).map_err(|error| broken(&staging, "cannot create", &error))?;
    let filled = add_raft(&staging).and_then(|()| copy_entries(&source, &staging, &raft_dir(&source)));
    let published = filled
        .and_then(|()| node_id.map_or(Ok(()), |id| write_node_id(&source, &staging, id)))
        .and_then(|()| publish(&source, &staging, &target).map_err(|error| broken(&target, "cannot create", &error)));
    if published.is_err() {
        // The first error is the one to report.
        let _ = fs::remove_dir_all(&staging);
    }
    published.and_then(|()| target.parent().map_or(Ok(()), sync_dir))
}

fn write_node_id(source: &Path, staging: &Path, id: &str) -> Result<(), StoreError> {
    let path = staging.join("node-id");
    let write = || {
        // The copy may be a link to a file of Consul.
        if path.symlink_metadata().is_ok() {
            fs::remove_file(&path)?;
        }
        let mut file = private().write(true).create_new(true).open(&path)?;
        file.write_all(id.as_bytes())?;
        platform::files::sync_all(&file)?;
        set_owner(&path, &fs::metadata(source)?)
    };
    write().map_err(|error| broken(&path, "cannot write", &error))?;
    sync_dir(staging)
}

/// The canonical form of a path whose last part need not exist.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    match (path.exists(), path.parent(), path.file_name()) {
        (false, Some(parent), Some(name)) => Ok(fs::canonicalize(parent)?.join(name)),
        _ => fs::canonicalize(path),
    }
}

/// Copies files, directories and symbolic links. Sockets are left out.
pub(crate) fn copy_entries(from: &Path, to: &Path, except: &Path) -> Result<(), StoreError> {
    let entries = fs::read_dir(from).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    for entry in entries.map_err(|error| broken(from, "cannot list", &error))? {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from == except {
            continue;
        }
        let failed = |error| broken(&from, "cannot copy", &error);
        let metadata = entry.metadata().map_err(failed)?;
        if metadata.is_dir() {
            fs::create_dir(&to).map_err(failed)?;
            copy_entries(&from, &to, except)?;
            fs::set_permissions(&to, metadata.permissions()).map_err(failed)?;
        } else if metadata.is_symlink() {
            fs::read_link(&from).and_then(|link| symlink(&link, &to)).map_err(failed)?;
        } else if metadata.is_file() {
            fs::copy(&from, &to).and_then(|_| sync(&to)).map_err(failed)?;
        } else {
            continue;
        }
        set_owner(&to, &metadata).map_err(failed)?;
    }
    sync_dir(to)
}

/// Gives the copy the owner and permissions of the source, then its final name.
fn publish(source: &Path, staging: &Path, target: &Path) -> io::Result<()> {
    if raft_dir(staging).exists() {
        set_owner_below(&raft_dir(staging), &fs::metadata(raft_dir(source))?)?;
    }
    let metadata = fs::metadata(source)?;
    fs::set_permissions(staging, metadata.permissions())?;
    set_owner(staging, &metadata)?;
    fs::rename(staging, target)
}

fn set_owner_below(path: &Path, like: &Metadata) -> io::Result<()> {
    if path.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| set_owner_below(&entry?.path(), like))?;
    }
    set_owner(path, like)
}

/// Operators import as root, but the agent runs as another user. Only root can give files away; other users keep them.
fn set_owner(path: &Path, like: &Metadata) -> io::Result<()> {
    match copy_owner(path, like) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}
