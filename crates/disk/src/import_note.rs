//! Files below `raft` in which `import` tells the server how to start. Removing `raft` removes them too.

use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use replica::StoreError;

use crate::{broken, make_dir, private, raft_dir, sync_dir};

/// A fact about an imported data directory.
#[derive(Debug, Clone, Copy)]
pub enum ImportNote {
    /// The server joins an existing cluster, and never bootstraps one.
    Joins,
    /// The server becomes the only voter at its first start. The text lists the node IDs that it may have, one per line.
    Founds,
    /// Since the import, the datacenter has neither run as a primary nor begun to follow one.
    Fresh,
}

impl ImportNote {
    /// Writes the note into a directory that no server uses yet.
    pub fn write(self, data_dir: &Path, text: &str) -> Result<(), StoreError> {
        let (raft, path) = (raft_dir(data_dir), self.path(data_dir));
        make_dir(&raft)?;
        let file = private().write(true).create_new(true).open(&path);
        let written =
            file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| platform::files::sync_all(&file)));
        written.map_err(|error| broken(&path, "cannot write", &error))?;
        sync_dir(&raft)
    }

    /// The text of the note, if the directory has it.
    pub fn read(self, data_dir: &Path) -> Result<Option<String>, StoreError> {
        let path = self.path(data_dir);
        match std::fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(broken(&path, "cannot read", &error)),
        }
    }

    /// Removes the note, if the directory has it.
    pub fn remove(self, data_dir: &Path) -> Result<(), StoreError> {
        let path = self.path(data_dir);
        match std::fs::remove_file(&path) {
            Ok(()) => sync_dir(&raft_dir(data_dir)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(broken(&path, "cannot remove", &error)),
        }
    }

    fn path(self, data_dir: &Path) -> PathBuf {
        raft_dir(data_dir).join(match self {
            ImportNote::Joins => "import-joins",
            ImportNote::Founds => "import-founds",
            ImportNote::Fresh => "import-fresh",
        })
    }
}
