//! Reads a directory that a repair has set aside, wherever the operator has moved it.
//!
//! Invariants: the directory is not changed or locked, so its server may run.

use std::path::Path;
use std::{fs, io};

use replica::{Configuration, StoreError};

use crate::repair::PARTS;
use crate::{broken, configuration, private, raft_dir};

/// The files of a snapshot are this far below `snapshots`.
const DEPTH_MAX: usize = 2;

/// Whether this directory has a log that is out of use. A data directory has `raft`, and that has `lock`.
#[must_use]
pub fn is_set_aside(dir: &Path) -> bool {
    dir.join("log").is_dir() && !raft_dir(dir).exists() && !dir.join("lock").exists()
}

/// Copies the log and the snapshots into an empty data directory. Returns their configuration, if it can be read.
pub fn copy_set_aside(dir: &Path, data_dir: &Path) -> Result<Option<Configuration>, StoreError> {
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
