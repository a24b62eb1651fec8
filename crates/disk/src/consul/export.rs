//! The file operations of `export`: copying our Raft state, and writing a snapshot that a Consul server starts from.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc::{CRC_64_XZ, Crc};
use replica::StoreError;
use wire::archive::SnapshotMeta;

use super::copy::copy_entries;
use crate::{broken, make_dir, private, raft_dir, sync_dir};

/// Copies the Raft state of a stopped server into another data directory. Fails while the server runs.
pub fn copy_stopped_raft(data_dir: &Path, target: &Path) -> Result<(), StoreError> {
    let path = raft_dir(data_dir).join("lock");
    let lock = File::open(&path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            StoreError::Broken(format!("{} is not the data directory of a Curule server", data_dir.display()))
        }
        _ => broken(&path, "cannot open", &error),
    })?;
    lock.try_lock_shared().map_err(|error| match error {
        TryLockError::WouldBlock => {
            StoreError::Broken(format!("the server of {} is still running", data_dir.display()))
        }
        TryLockError::Error(error) => broken(&path, "cannot lock", &error),
    })?;
    make_dir(&raft_dir(target))?;
    copy_entries(&raft_dir(data_dir), &raft_dir(target), &raft_dir(data_dir).join("reserve"))
}

/// Writes `state` as a snapshot in Consul's layout. Consul creates an empty log after it.
pub fn write_consul_snapshot(data_dir: &Path, meta: SnapshotMeta, state: &[u8]) -> Result<(), StoreError> {
    let dir = raft_dir(data_dir).join("snapshots").join(&meta.id);
    make_dir(&dir)?;
    write_files(&dir, meta, state).map_err(|error| broken(&dir, "cannot write", &error))?;
    sync_dir(&dir)
}

fn write_files(dir: &Path, meta: SnapshotMeta, state: &[u8]) -> io::Result<()> {
    let mut meta = serde_json::to_value(meta.with_size(state.len() as u64))?;
    meta["CRC"] = STANDARD.encode(Crc::<u64>::new(&CRC_64_XZ).checksum(state).to_be_bytes()).into();
    for (name, content) in [("state.bin", state), ("meta.json", meta.to_string().as_bytes())] {
        let mut file = private().write(true).create_new(true).open(dir.join(name))?;
        file.write_all(content)?;
        platform::files::sync_all(&file)?;
    }
    Ok(())
}

/// Removes these nodes from the members that an agent contacts at its start, unless no others are listed.
pub fn forget_members(data_dir: &Path, names: &[String]) -> Result<(), StoreError> {
    let path = data_dir.join("serf/local.snapshot");
    let text = match fs::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(broken(&path, "cannot read", &error)),
    };
    let member = |line: &str| Some(line.strip_prefix("alive: ")?.rsplit_once(' ')?.0.to_owned());
    let kept: String =
        text.split_inclusive('\n').filter(|line| member(line).is_none_or(|name| !names.contains(&name))).collect();
    if kept.lines().all(|line| member(line).is_none()) {
        return Ok(());
    }
    fs::write(&path, kept)
        .and_then(|()| platform::files::sync(&path))
        .map_err(|error| broken(&path, "cannot write", &error))
}
