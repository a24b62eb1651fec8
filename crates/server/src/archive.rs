//! The whole state as a snapshot archive (`/v1/snapshot`), from this server or from the disk of a stopped Consul
//! server.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use replica::{Configuration, codec};
use state::{Index, State};
use wire::archive;

use crate::Error;
use crate::upkeep::Length;

/// A summary of the data read by [`extract_consul_archive`].
#[derive(Debug)]
pub struct Extracted {
    /// The index of the last entry that is included.
    pub index: u64,
    /// The directory of the snapshot that the log was applied to.
    pub snapshot: Option<PathBuf>,
    /// How many entries of the log came after it.
    pub entries: u64,
    /// Counts of unsupported entries, records and fields.
    pub passed_over: BTreeMap<String, u64>,
    pub warning: Option<String>,
}

/// Writes the state of a stopped Consul server as an archive. Its data directory is only read.
#[expect(clippy::disallowed_methods, reason = "only the command line calls this")]
pub fn extract_consul_archive(data_dir: &Path, out: &mut dyn Write) -> Result<Extracted, String> {
    let disk::Extracted { replayed, snapshot } =
        disk::extract_consul_state(data_dir).map_err(|error| error.to_string())?;
    let meta = snapshot.as_ref().and_then(|snapshot| std::fs::read(snapshot.join("meta.json")).ok());
    let meta = meta.and_then(|text| archive::SnapshotMeta::parse(&text).ok()).unwrap_or_default();
    let mut body = Vec::new();
    codec::write_state(&replayed.state, &mut body).map_err(|error| error.to_string())?;
    let taken_ms = now_millis();
    let (servers, changed) = (meta.configuration, meta.configuration_index.max(1));
    let meta = archive::SnapshotMeta::new(replayed.index, replayed.term, taken_ms, servers, changed);
    archive::write(out, &meta.with_size(body.len() as u64), &body[..], taken_ms / 1000)
        .map_err(|error| error.to_string())?;
    let warning = replayed.warning();
    let (index, entries, passed_over) = (replayed.index, replayed.entries, replayed.passed_over);
    Ok(Extracted { index, snapshot, entries, passed_over, warning })
}

/// A state that is ready to be written as an archive.
pub struct Archive {
    pub(crate) state: Arc<State>,
    pub(crate) configuration: Configuration,
    pub(crate) term: u64,
}

impl Archive {
    #[must_use]
    pub fn new(state: State, configuration: Configuration, term: u64) -> Self {
        Archive { state: Arc::new(state), configuration, term }
    }

    #[must_use]
    pub fn index(&self) -> Index {
        self.state.applied()
    }

    /// Writes the archive without holding it in memory. It blocks.
    ///
    /// The state is encoded twice, because an archive has its size first.
    pub fn write(&self, out: &mut dyn Write) -> Result<(), Error> {
        let failed = |error: &dyn std::fmt::Display| Error::BadArchive(format!("failed to save snapshot: {error}"));
        let mut length = Length(0);
        codec::write_state(&self.state, &mut length).map_err(|error| failed(&error))?;
        let servers = self.configuration.peers.values().map(|peer| archive::Server {
            suffrage: u8::from(!peer.voter).into(),
            id: peer.id.clone(),
            address: peer.address.clone(),
        });
        let (servers, taken_ms) = (archive::Configuration { servers: servers.collect() }, now_millis());
        let meta =
            archive::SnapshotMeta::new(self.index().0, self.term, taken_ms, servers, self.configuration.index.max(1));
        let meta = meta.of_cluster(self.configuration.cluster);
        let (body, writer) = io::pipe().map_err(|error| failed(&error))?;
        std::thread::scope(|scope| {
            // If this fails, the body is too short, which is the error of the other side.
            scope.spawn(|| codec::write_state(&self.state, &mut BufWriter::with_capacity(64 << 10, writer)));
            archive::write(out, &meta.with_size(length.0), body, taken_ms / 1000).map_err(|error| failed(&error))
        })
    }

    /// The whole archive in memory.
    pub fn to_bytes(&self) -> Result<Bytes, Error> {
        let mut bytes = Vec::new();
        self.write(&mut bytes).map(|()| bytes.into())
    }
}

/// The wall-clock time in milliseconds since 1970.
#[must_use]
pub fn now_millis() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
