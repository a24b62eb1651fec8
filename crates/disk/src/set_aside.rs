//! Reads a directory that a repair has set aside, wherever the operator has moved it.
//!
//! Invariants: the directory is not changed. Its server may run, unless it is `raft` itself.

use std::path::{Path, PathBuf};
use std::{fs, io};

use replica::{Configuration, StoreError};

use crate::repair::PARTS;
use crate::{broken, configuration, private, raft_dir};

/// The files of a snapshot are this far below `snapshots`.
const DEPTH_MAX: usize = 2;

/// The directory with a log of Curule: this one, or its `raft` if it is a data directory.
#[must_use]
pub fn find_log(dir: &Path) -> Option<PathBuf> {
    let raft = Some(raft_dir(dir)).filter(|raft| raft.exists()).unwrap_or_else(|| dir.to_owned());
    raft.join("log").is_dir().then_some(raft)
}

/// Keeps a server from starting on these files. Only `raft` has a lock.
fn hold(dir: &Path) -> Result<Option<fs::File>, StoreError> {
    let path = dir.join("lock");
    let file = match fs::File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(broken(&path, "cannot open", &error)),
    };

    let in_use = |error| StoreError::Broken(format!("stop the server first ({} is locked: {error})", path.display()));
    file.try_lock_shared().map_err(in_use)?;
    Ok(Some(file))
}

/// Copies the log and the snapshots into an empty data directory. Returns their configuration, if it can be read.
pub fn copy_set_aside(dir: &Path, data_dir: &Path) -> Result<Option<Configuration>, StoreError> {
    let _held = hold(dir)?;

    for part in PARTS {
        let path = dir.join(part);
        let failed = |error| broken(&path, "cannot copy", &error);
        if path.try_exists().map_err(failed)? {
            copy(&path, &raft_dir(data_dir).join(part), DEPTH_MAX).map_err(failed)?;
        }
    }
    Ok(configuration::read_in(dir).ok().flatten().and_then(|bytes| Configuration::decode(&bytes)))
}

/// The copy is private and writable, whatever the original is.
fn copy(from: &Path, to: &Path, depth: usize) -> io::Result<()> {
    platform::files::create_private_dirs(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = entry.path();
        let target = to.join(entry.file_name());

        let metadata = fs::metadata(&path)?;
        if metadata.is_file() {
            io::copy(&mut fs::File::open(&path)?, &mut private().write(true).create_new(true).open(&target)?)?;
        } else if metadata.is_dir() && depth > 1 {
            copy(&path, &target, depth - 1)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{find_log, fs};

    #[test]
    fn an_operators_log_directory_beside_consuls_raft_is_no_raft_log() {
        let data = tempfile::tempdir().unwrap();
        let raft = data.path().join("raft");
        fs::create_dir(data.path().join("log")).unwrap();
        fs::create_dir(&raft).unwrap();
        assert_eq!(find_log(data.path()), None);

        fs::create_dir(raft.join("log")).unwrap();
        assert_eq!([find_log(data.path()), find_log(&raft)], [Some(raft.clone()), Some(raft)]);
    }
}
