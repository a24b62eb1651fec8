//! The state that a stopped Consul server has left in its data directory: its newest snapshot, and the log after it.
//!
//! Invariants: the directory is only read.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc::{CRC_64_XZ, Crc, Digest};
use replica::StoreError;
use replica::consul_log::{Coding, Replay, Replayed};
use serde::Deserialize;

use super::bolt::Bolt;
use super::wal;
use crate::raft_dir;

const CHECKSUM: Crc<u64> = Crc::<u64>::new(&CRC_64_XZ);

/// The content of a snapshot's `meta.json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Meta {
    index: u64,
    term: u64,
    #[serde(rename = "CRC")]
    checksum: Option<String>,
}

/// The state that was read.
#[derive(Debug)]
pub struct Extracted {
    pub replayed: Replayed,
    /// The directory of the snapshot that the log was applied to.
    pub snapshot: Option<PathBuf>,
}

/// Reads the state of a stopped Consul server.
pub fn extract_consul_state(data_dir: &Path) -> Result<Extracted, StoreError> {
    log_path(data_dir)?;
    let (start, snapshot) = newest_snapshot(&raft_dir(data_dir).join("snapshots"))?;
    let run = |mut replay: Replay| {
        read_consul_log(data_dir, &mut |coding, entry| replay.add(coding, entry)).map(|()| replay.finish())
    };
    let mut replayed = run(start.clone())?;
    // After an upgrade, Consul has applied the whole log by the rules of the new version.
    if let Some(last) = replayed.state.consul_version().filter(|last| Some(*last) != replayed.version) {
        replayed = run(start.by_rules_of(last))?;
    }
    Ok(Extracted { replayed, snapshot })
}

/// Replays the log up to the newest snapshot, from as early as possible. Returns the result, and that snapshot.
pub fn rehearse_consul_log(data_dir: &Path) -> Result<(Replayed, Replayed), StoreError> {
    let mut first = None;
    read_consul_log(data_dir, &mut |coding, entry| {
        if first.is_none() {
            first = Some(coding.index_of(entry)?);
        }
        Ok(())
    })?;
    let unfit = |what: &str| {
        StoreError::Broken(format!(
            "{} has {what}. Run `consul snapshot save -stale` against this server twice, a few minutes apart, and copy \
             the directory again",
            data_dir.display()
        ))
    };
    let (first, mut older) = (first.unwrap_or(u64::MAX), list_snapshots(&raft_dir(data_dir).join("snapshots")));
    let newest = older.pop().ok_or_else(|| unfit("no snapshot"))?;
    let start = match older.iter().find(|older| older.index < newest.index && older.index >= first.saturating_sub(1)) {
        _ if first == 1 => Replay::default(),
        Some(older) => older.read()?,
        None => return Err(unfit("no log that leads from an older state to its newest snapshot")),
    };
    let theirs = newest.read()?.finish();
    let mut replay = theirs.version.into_iter().fold(start, Replay::by_rules_of);
    read_consul_log(data_dir, &mut |coding, entry| {
        if replay.index() < newest.index { replay.add(coding, entry) } else { Ok(()) }
    })?;
    if replay.index() < newest.index {
        return Err(unfit("a log that ends before its newest snapshot"));
    }
    Ok((replay.finish(), theirs))
}

/// Visits the entries of a stopped Consul server's log in order.
pub fn read_consul_log(
    data_dir: &Path,
    visit: &mut impl FnMut(Coding, &[u8]) -> Result<(), String>,
) -> Result<(), StoreError> {
    let log = log_path(data_dir)?;
    let read = if log.is_dir() {
        wal::entries(&log, &mut |entry| visit(Coding::Binary, entry))
    } else {
        Bolt::open(&log).and_then(|bolt| bolt.entries("logs", &mut |_, entry| visit(Coding::Msgpack, entry)))
    };
    read.map_err(|error| StoreError::Broken(format!("{}: {error}", log.display())))
}

fn log_path(data_dir: &Path) -> Result<PathBuf, StoreError> {
    let raft = raft_dir(data_dir);
    // Compat: if both exist, Consul reads the older format.
    let log = [raft.join("raft.db"), raft.join("wal")].into_iter().find(|path| path.exists());
    log.ok_or_else(|| StoreError::Broken(format!("{} holds no raft log of a Consul server", raft.display())))
}

/// A snapshot in a data directory. Newer ones sort last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Listed {
    term: u64,
    index: u64,
    path: PathBuf,
    checksum: Option<String>,
}

impl Listed {
    fn read(&self) -> Result<Replay, StoreError> {
        read_snapshot(&self.path, self.index, self.term, self.checksum.as_deref())
            .map_err(|error| StoreError::Broken(format!("{}: {error}", self.path.display())))
    }
}

fn list_snapshots(snapshots: &Path) -> Vec<Listed> {
    let mut found = Vec::new();
    for entry in fs::read_dir(snapshots).into_iter().flatten().flatten() {
        let path = entry.path();
        let text = fs::read(path.join("meta.json")).ok();
        let meta = text.and_then(|text| serde_json::from_slice::<Meta>(&text).ok());
        // Unfinished snapshots have the extension `tmp`.
        if let Some(meta) = meta.filter(|_| path.extension().is_none_or(|ending| ending != "tmp")) {
            found.push(Listed { term: meta.term, index: meta.index, path, checksum: meta.checksum });
        }
    }
    found.sort();
    found
}

/// Reads the newest intact snapshot. An older one also works, because the log reaches back over the last few snapshots.
fn newest_snapshot(snapshots: &Path) -> Result<(Replay, Option<PathBuf>), StoreError> {
    let mut damaged = None;
    for snapshot in list_snapshots(snapshots).into_iter().rev() {
        match snapshot.read() {
            Ok(replay) => return Ok((replay, Some(snapshot.path))),
            Err(error) => damaged = damaged.or(Some(error)),
        }
    }
    damaged.map_or_else(|| Ok((Replay::default(), None)), Err)
}

fn read_snapshot(path: &Path, index: u64, term: u64, checksum: Option<&str>) -> Result<Replay, String> {
    let file = File::open(path.join("state.bin")).map_err(|error| error.to_string())?;
    let mut state = Summing { input: BufReader::new(file), sum: CHECKSUM.digest() };
    let replay = Replay::after_snapshot(&mut state, index, term).map_err(|error| error.to_string())?;
    io::copy(&mut state, &mut io::sink()).map_err(|error| error.to_string())?;
    let sum = STANDARD.encode(state.sum.finalize().to_be_bytes());
    if checksum.is_some_and(|checksum| checksum != sum) {
        return Err("the checksum does not match".to_owned());
    }
    Ok(replay)
}

/// Computes the checksum of what is read.
struct Summing<R> {
    input: R,
    sum: Digest<'static, u64>,
}

impl<R: Read> Read for Summing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.sum.update(&buffer[..length]);
        Ok(length)
    }
}
