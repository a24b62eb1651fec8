//! The snapshot file of a pool, from which a restarted agent rejoins. Its format and location are Serf's.
//!
//! Invariants: a line that must not be lost is on disk before the next one is written; write errors are logged and do
//! not end the pool.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use gossip::serf::consul::PoolKind;
use gossip::serf::snapshot::{Replayed, SnapshotWrite, replay};
use net::blocking::DATA_DIRECTORY;
use tokio::sync::mpsc;

const LAN_FILE: &str = "serf/local.snapshot";
const WAN_FILE: &str = "serf/remote.snapshot";
/// Maximum number of queued lines. Further lines are dropped until the file is compacted.
const WAITING_MAX: usize = 4096;
const MODE: u32 = 0o600;

pub(super) struct Record {
    path: Option<PathBuf>,
    replayed: Option<Replayed>,
}

impl Record {
    /// Reads the file that an earlier run left.
    pub(super) async fn open(dir: Option<&Path>, kind: PoolKind, rejoin_after_leave: bool) -> Result<Record, String> {
        let Some(dir) = dir else { return Ok(Record { path: None, replayed: None }) };
        let path = dir.join(if kind == PoolKind::Lan { LAN_FILE } else { WAN_FILE });
        DATA_DIRECTORY.run(move || Record::read(path, rejoin_after_leave)).await
    }

    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    fn read(path: PathBuf, rejoin_after_leave: bool) -> Result<Record, String> {
        let fail = |error: &io::Error| format!("failed to open snapshot {}: {error}", path.display());
        if let Some(parent) = path.parent() {
            platform::files::create_own_dirs(parent).map_err(|error| fail(&error))?;
        }
        let replayed = match fs::read(&path) {
            Ok(bytes) => replay(&bytes, rejoin_after_leave),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Replayed::default(),
            Err(error) => return Err(fail(&error)),
        };
        if replayed.unread > 0 {
            tracing::warn!(path = %path.display(), lines = replayed.unread, "invalid lines in gossip snapshot");
        }
        Ok(Record { path: Some(path), replayed: Some(replayed) })
    }

    pub(super) fn replayed(&self) -> Option<Replayed> {
        self.replayed.clone()
    }

    /// Starts the task that writes lines to the file. It ends when the [`SnapshotWriter`] is dropped.
    pub(super) fn keep(self) -> SnapshotWriter {
        let (lines, mut waiting) = mpsc::channel::<SnapshotWrite>(WAITING_MAX);
        if let Some(path) = self.path {
            tokio::spawn(async move {
                while let Some(write) = waiting.recv().await {
                    let place = path.clone();
                    // Writes are rare, so a blocking task per write is cheaper than a dedicated thread.
                    let written = DATA_DIRECTORY.run(move || put(&place, &write)).await;
                    if let Err(error) = written {
                        tracing::error!(path = %path.display(), %error, "failed to write gossip snapshot");
                    }
                }
            });
        }
        SnapshotWriter { lines }
    }
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
fn put(path: &Path, write: &SnapshotWrite) -> io::Result<()> {
    let name = match write {
        SnapshotWrite::Append(_) | SnapshotWrite::AppendDurably(_) => "consul.serf.snapshot.appendLine",
        SnapshotWrite::Replace(_) => "consul.serf.snapshot.compact",
    };
    let network = if path.ends_with(LAN_FILE) { "lan" } else { "wan" };
    let _timer = net::meter::Timer::start(metrics::histogram!(name, "network" => network));
    let open = || platform::files::with_mode(MODE).create(true).append(true).open(path);
    match write {
        SnapshotWrite::Append(line) => open()?.write_all(line.as_bytes()),
        SnapshotWrite::AppendDurably(line) => {
            let mut file = open()?;
            file.write_all(line.as_bytes())?;
            platform::files::sync_data(&file)
        }
        SnapshotWrite::Replace(text) => {
            let beside = path.with_extension("snapshot.compact");
            let mut compact = platform::files::with_mode(MODE).create(true).truncate(true).write(true).open(&beside)?;
            compact.write_all(text.as_bytes())?;
            platform::files::sync_all(&compact)?;
            fs::rename(&beside, path)
        }
    }
}

/// Queues lines for the task that writes them.
pub(super) struct SnapshotWriter {
    lines: mpsc::Sender<SnapshotWrite>,
}

impl SnapshotWriter {
    pub(super) fn take(&self, write: SnapshotWrite) {
        if self.lines.try_send(write).is_err() && !self.lines.is_closed() {
            tracing::warn!("dropping a gossip snapshot line: the queue is full");
        }
    }
}
