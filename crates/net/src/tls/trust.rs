//! Finds the certificates of trusted authorities by Go's rules: in a file, below a directory, or in the system.
//!
//! Invariants: the number of files and their sizes are limited. All functions read files, so they run at start-up or in
//! a lane.

#![expect(clippy::disallowed_methods, reason = "runs at start-up, or in a lane")]

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use platform::host::authorities::{BUNDLES, DIRECTORIES};
use rustls::pki_types::CertificateDer;

use super::{SettingsError, certificates, open_error, read_bounded};

/// How many entries of a directory and its subdirectories are looked at.
const ENTRIES_MAX: usize = 4096;

type Authorities = Vec<CertificateDer<'static>>;

pub(super) fn in_file(file: &Path) -> Result<Authorities, SettingsError> {
    at_least_one(file, SettingsError::CaFile)
}

/// Each file at the top must have a certificate. A subdirectory may also hold other files, such as keys.
pub(super) fn below(path: &Path) -> Result<Authorities, SettingsError> {
    // Compat: this error has no other prefix than the call that failed.
    let files = ca_files(path)
        .map_err(|error| SettingsError::CaWalk(format!("lstat {}: {}", path.display(), go::reason(&error))))?;

    let mut found = Vec::new();
    for file in files {
        match at_least_one(&file, SettingsError::CaPath) {
            Ok(more) => found.extend(more),
            Err(error) if file == path || file.parent() == Some(path) => return Err(error),
            Err(_) => {}
        }
    }
    Ok(found)
}

fn at_least_one(file: &Path, unreadable: fn(String) -> SettingsError) -> Result<Authorities, SettingsError> {
    let pem = read_bounded(file).map_err(|error| unreadable(open_error(file, &error)))?;
    let found = certificates(&pem);
    if found.is_empty() { Err(SettingsError::CaPem(file.display().to_string())) } else { Ok(found) }
}

/// The file at `path`, or the files in that directory and its subdirectories. Links lead to files, but not to further
/// directories.
pub fn ca_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if path.is_file() {
        return Ok(vec![path.to_owned()]);
    }

    let mut files = Vec::new();
    let mut waiting: VecDeque<_> = fs::read_dir(path)?.take(ENTRIES_MAX + 1).collect::<io::Result<_>>()?;
    for _ in 0..ENTRIES_MAX {
        let Some(entry) = waiting.pop_front() else { break };
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            waiting.extend(entries(&path).take(ENTRIES_MAX + 1 - waiting.len()));
        } else if path.is_file() {
            files.push(path);
        }
    }
    if !waiting.is_empty() {
        tracing::warn!(path = %path.display(), "only {ENTRIES_MAX} entries of this CA directory are read");
    }

    files.sort();
    Ok(files)
}

/// `SSL_CERT_FILE` replaces only the system's file, and `SSL_CERT_DIR` only its directories. Files that cannot be read
/// are left out without an error.
pub(super) fn of_system() -> Authorities {
    let file = env::var_os("SSL_CERT_FILE");
    let directories = env::var_os("SSL_CERT_DIR");
    if file.is_none() && directories.is_none() {
        // This also knows the stores of macOS and Windows.
        return rustls_native_certs::load_native_certs().certs;
    }

    let file = file.filter(|file| !file.is_empty()).map(PathBuf::from);
    let file = file.or_else(|| BUNDLES.iter().map(PathBuf::from).find(|bundle| bundle.is_file()));
    let directories: Vec<PathBuf> = match directories.filter(|list| !list.is_empty()) {
        Some(list) => env::split_paths(&list).collect(),
        None => DIRECTORIES.iter().map(PathBuf::from).collect(),
    };

    let listed = directories.iter().flat_map(|directory| entries(directory).take(ENTRIES_MAX));
    let files = file.into_iter().chain(listed.map(|entry| entry.path()).filter(|path| path.is_file()));
    let mut found: Authorities =
        files.flat_map(|file| certificates(&read_bounded(&file).unwrap_or_default())).collect();

    // A directory has most certificates under several names.
    found.sort_by(|one, other| one[..].cmp(&other[..]));
    found.dedup();
    found
}

/// Nothing if the directory cannot be read.
fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().map_while(Result::ok)
}
