//! The agent's own files in the data directory.
//!
//! Not here: the names and formats of the files of registrations, and the order in which they are written
//! (`local::store`).

#![expect(clippy::disallowed_methods, reason = "runs at start-up, on its own thread, or in a lane of the caller")]

mod directory;
mod health;
mod writer;

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use local::store::{Disk, JOURNAL, has_current_files};

use self::directory::Directory;
pub(crate) use self::writer::Writer;

/// Writes a file that only its owner may read: to a temporary file, synced, then renamed.
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_private_pieces(path, &[bytes])
}

pub(crate) fn write_private_pieces(path: &Path, pieces: &[impl AsRef<[u8]>]) -> io::Result<()> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    platform::files::create_private_dirs(dir)?;
    let aside = path.with_extension("tmp");
    let file = platform::files::private().write(true).create(true).truncate(true).open(&aside)?;
    let mut file = io::BufWriter::with_capacity(64 << 10, file);
    pieces.iter().try_for_each(|piece| file.write_all(piece.as_ref()))?;
    platform::files::sync_all(&file.into_inner()?)?;
    fs::rename(&aside, path)?;
    platform::files::sync(dir)
}

/// Fails if another program would miss registrations in this data directory, because only the journal has them.
pub fn require_current_files(data_dir: &Path) -> io::Result<()> {
    if has_current_files(&Directory(data_dir.to_owned()))? {
        return Ok(());
    }
    Err(io::Error::other(format!("the last changes are only in {JOURNAL}. Start the agent once, and stop it")))
}

/// Call this before another program takes over the data directory. The journal would later undo its changes.
pub fn remove_journal(data_dir: &Path) -> io::Result<()> {
    Directory(data_dir.to_owned()).remove(JOURNAL)
}
