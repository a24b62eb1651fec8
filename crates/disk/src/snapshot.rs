//! Snapshots: whole states as `state.bin`, each in a directory with its checksum.

use std::fs;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use platform::files::{FileExt as _, Syncable, create_private_dir};
use replica::{SnapshotMeta, StoreError};
use serde::{Deserialize, Serialize};

use crate::reserve;
use crate::{broken, consul, failed, files, make_dir, private, raft_dir, repair, sync_dir, unreadable};

/// How many snapshots are kept: the newest, and one to fall back on by hand.
const KEEP: usize = 2;

/// How often a write that finds no space is repeated.
const ATTEMPTS_MAX: usize = 2;

/// The format version of `meta.json`.
const VERSION: u32 = 1;

/// The content of `meta.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Meta {
    version: u32,
    #[serde(rename = "ID")]
    id: String,
    index: u64,
    term: u64,
    size: u64,
    crc32: u32,
}

/// Bytes between two syncs. The log is on the same disk, and its syncs must not wait until a whole state is written.
const SYNC_STEP: u64 = 1 << 20;

/// A writer that counts, checksums and periodically syncs its data.
struct Checked<'a> {
    data_dir: &'a Path,
    inner: fs::File,
    crc: crc32fast::Hasher,
    size: u64,
    unsynced: u64,
}

impl Write for Checked<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = with_room(self.data_dir, bytes.len() as u64, || self.inner.write(bytes))?;
        self.crc.update(&bytes[..count]);
        self.size += count as u64;
        self.unsynced += count as u64;
        if self.unsynced >= SYNC_STEP {
            platform::files::sync_data(&self.inner)?;
            self.unsynced = 0;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Makes a write. If the disk is full, frees space and tries again. Half of the log's reserve stays.
fn with_room<T>(data_dir: &Path, bytes: u64, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    // The reserve may be filled again between a release and the next attempt.
    for _ in 0..ATTEMPTS_MAX {
        match write() {
            Err(error) if files::is_shortage(&error) => {
                make_room(data_dir);
                reserve::release(data_dir, bytes, reserve::space(data_dir).map_or(0, reserve::for_log) / 2);
            }
            written => return written,
        }
    }
    write()
}

/// Deletes the files that a server can do without.
pub(crate) fn make_room(data_dir: &Path) {
    repair::discard(data_dir);
    keep_newest(data_dir, 1);
}

fn dir(data_dir: &Path) -> PathBuf {
    raft_dir(data_dir).join("snapshots")
}

/// Writes a snapshot; it is durable under its final name when this returns.
pub fn write_snapshot(
    data_dir: &Path,
    meta: SnapshotMeta,
    write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
) -> Result<(), StoreError> {
    let home = dir(data_dir);
    make_dir(&home)?;
    let millis =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_millis());
    // Of two snapshots at one index, the later one must sort last, even if the clock was set back.
    let same = finished(data_dir)?.into_iter().filter(|(index, ..)| *index == meta.index);
    let millis = same.map(|(_, _, earlier, _)| earlier + 1).fold(millis, u128::max);
    let id = format!("{}-{}-{millis}", meta.term, meta.index);
    let (scratch, place) = (home.join(format!("{id}.tmp")), home.join(&id));
    let written = (|| -> io::Result<()> {
        with_room(data_dir, 0, || create_private_dir(&scratch))?;
        let inner = files::open(&scratch.join("state.bin"), private().create_new(true).write(true))?;
        let checked = Checked { data_dir, inner, crc: crc32fast::Hasher::new(), size: 0, unsynced: 0 };
        let mut out = BufWriter::with_capacity(1 << 18, checked);
        write(&mut out)?;
        let Checked { inner, crc, size, .. } = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        platform::files::sync_all(&inner)?;
        let meta =
            Meta { version: VERSION, id: id.clone(), index: meta.index, term: meta.term, size, crc32: crc.finalize() };
        let file = files::open(&scratch.join("meta.json"), private().create_new(true).write(true))?;
        let meta = serde_json::to_vec(&meta)?;
        with_room(data_dir, 0, || file.write_all_at(&meta, 0))?;
        platform::files::sync_all(&file)?;
        files::with_reserve(|| Syncable::open(&scratch))?.sync()?;
        fs::rename(&scratch, &place)
    })();
    if let Err(error) = written {
        // An unfinished snapshot must not take up space that later writes need.
        let _ = fs::remove_dir_all(&scratch);
        return Err(failed(&place, "cannot write snapshot", &error));
    }
    sync_dir(&home)
}

/// Finished snapshots, newest last.
fn finished(data_dir: &Path) -> Result<Vec<(u64, u64, u128, PathBuf)>, StoreError> {
    let home = dir(data_dir);
    let mut found = Vec::new();
    let listing = match files::list(&home) {
        Ok(listing) => listing,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
        Err(error) => return Err(broken(&home, "cannot list", &error)),
    };
    for file in listing {
        let file = file.map_err(|error| broken(&home, "cannot list", &error))?;
        let name = file.file_name();
        let Some(name) = name.to_str() else { continue };
        let mut parts = name.splitn(3, '-');
        let (term, index, millis) = (parts.next(), parts.next(), parts.next());
        let term: Option<u64> = term.and_then(|part| part.parse().ok());
        let index: Option<u64> = index.and_then(|part| part.parse().ok());
        let millis: Option<u128> = millis.and_then(|part| part.parse().ok());
        if let (Some(term), Some(index), Some(millis)) = (term, index, millis) {
            found.push((index, term, millis, file.path()));
        }
    }
    found.sort();
    Ok(found)
}

/// Removes snapshots left unfinished by a crash. Call only at startup, when none can be in progress.
pub(crate) fn remove_unfinished(data_dir: &Path) -> Result<(), StoreError> {
    let Ok(listing) = files::list(&dir(data_dir)) else { return Ok(()) };
    for file in listing.flatten() {
        let path = file.path();
        if path.extension().is_some_and(|extension| extension == "tmp") {
            fs::remove_dir_all(&path).map_err(|error| broken(&path, "cannot remove", &error))?;
        }
    }
    Ok(())
}

/// The newest snapshot, verified from beginning to end.
pub(crate) fn newest(data_dir: &Path) -> Result<Option<SnapshotMeta>, StoreError> {
    let Some((index, term, _, path)) = finished(data_dir)?.pop() else { return Ok(None) };
    verify(&path, index, term, false)?;
    // An earlier process may have renamed it and crashed before the sync.
    sync_dir(&dir(data_dir))?;
    Ok(Some(SnapshotMeta { index, term }))
}

/// Checks the newest snapshot as it is on the disk, and returns its size; `None` if there is none.
pub(crate) fn verify_newest(data_dir: &Path) -> Result<Option<u64>, StoreError> {
    finished(data_dir)?.pop().map(|(index, term, _, path)| verify(&path, index, term, true)).transpose()
}

/// Zero if it is not known.
pub(crate) fn newest_size(data_dir: &Path) -> u64 {
    let newest = finished(data_dir).unwrap_or_default().pop();
    newest.and_then(|(.., path)| fs::metadata(path.join("state.bin")).ok()).map_or(0, |file| file.len())
}

fn verify(path: &Path, index: u64, term: u64, bypasses_cache: bool) -> Result<u64, StoreError> {
    if consul::is_consul_snapshot(path) {
        return Err(consul::refusal(path, path));
    }
    let damaged = |what: &str| StoreError::Damaged(format!("snapshot {} is damaged ({what})", path.display()));
    let meta_path = path.join("meta.json");
    let meta = fs::read(&meta_path).map_err(|error| unreadable(&meta_path, &error))?;
    let meta: Meta = serde_json::from_slice(&meta).map_err(|error| damaged(&format!("meta.json: {error}")))?;
    let id = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if (meta.version, &*meta.id, meta.index, meta.term) != (VERSION, id, index, term) {
        return Err(damaged("meta.json names another version, id, index or term"));
    }
    let body_path = path.join("state.bin");
    let mut body = files::open_to_read(&body_path).map_err(|error| unreadable(&body_path, &error))?;
    if bypasses_cache {
        platform::files::forget_cached(&body, meta.size);
    }
    let (mut crc, mut size, mut buffer) = (crc32fast::Hasher::new(), 0, vec![0; 1 << 18]);
    loop {
        match body.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => {
                crc.update(&buffer[..count]);
                size += count as u64;
            }
            Err(error) => return Err(unreadable(&body_path, &error)),
        }
    }
    if size != meta.size || crc.finalize() != meta.crc32 {
        return Err(damaged("state.bin: size or checksum"));
    }
    Ok(size)
}

/// The bytes of the newest snapshot.
pub(crate) fn open_newest(data_dir: &Path) -> Result<Box<dyn Read + Send>, StoreError> {
    let Some((_, _, _, path)) = finished(data_dir)?.pop() else {
        return Err(StoreError::Broken("there is no snapshot".to_owned()));
    };
    let path = path.join("state.bin");
    let file = files::open_to_read(&path).map_err(|error| broken(&path, "cannot open", &error))?;
    Ok(Box::new(io::BufReader::new(file)))
}

/// Removes old snapshots. Failures are harmless and are retried after the next snapshot.
pub fn prune_snapshots(data_dir: &Path) {
    keep_newest(data_dir, KEEP);
}

fn keep_newest(data_dir: &Path, count: usize) {
    let mut all = finished(data_dir).unwrap_or_default();
    all.truncate(all.len().saturating_sub(count));
    for (.., path) in all {
        if let Err(error) = repair::unless_missing(files::with_reserve(|| fs::remove_dir_all(&path))) {
            tracing::warn!(path = %path.display(), %error, "an old snapshot cannot be removed");
        }
    }
}
