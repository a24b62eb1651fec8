//! Writes the output files of commands.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use go::reason;

/// Everyone may read it, subject to the umask.
pub(crate) const PUBLIC: u32 = 0o666;
/// Only the owner may read it: for keys and tokens.
pub(crate) const PRIVATE: u32 = 0o600;

/// Replaces a file atomically, so that readers see either the old or the new content. Creates its directory if needed.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), String> {
    let told = |what: &str, path: &Path, error: io::Error| format!("{what} {}: {}", path.display(), reason(&error));
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory).map_err(|error| told("mkdir", directory, error))?;
    }
    let mut aside = path.as_os_str().to_owned();
    aside.push(format!("-{}.tmp", uuid::Uuid::new_v4()));
    let aside = PathBuf::from(aside);
    let file = platform::files::with_mode(mode).write(true).create_new(true).open(&aside);
    let mut file = file.map_err(|error| told("open", &aside, error))?;
    let written = file.write_all(bytes).and_then(|()| platform::files::sync_all(&file));
    written.and_then(|()| fs::rename(&aside, path)).map_err(|error| {
        let _ = fs::remove_file(&aside);
        told("write", path, error)
    })
}
