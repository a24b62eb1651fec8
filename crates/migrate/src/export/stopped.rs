//! Reads the state of a stopped server by replaying its whole log.
//!
//! Invariants: the data directory is only read; the replay runs on a temporary copy. Every entry counts as committed,
//! because a server may have stopped before it learned that a write was acknowledged.

use std::path::{Path, PathBuf};

use replica::{Configuration, LogStore, NoProbe, Peer, Replica, Settings, Timing, Unconnected};
use state::snapshot::Record;
use state::{Limits, State};

use server::commit_everything;
use server::now;

/// What a stopped server has on its disk.
pub(crate) struct StoppedServer {
    pub(super) data_dir: PathBuf,
    pub state: State,
    /// Term and index of the last log entry.
    pub term: u64,
    pub index: u64,
    pub peers: Vec<Peer>,
}

impl StoppedServer {
    pub(crate) fn read(data_dir: &Path) -> Result<Self, String> {
        let copy = tempfile::tempdir().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
        disk::copy_stopped_raft(data_dir, copy.path()).map_err(|error| error.to_string())?;
        let store = disk::open(copy.path()).map_err(|error| error.to_string())?;
        let index = store.last_index();
        let known = store.configuration().and_then(|bytes| Configuration::decode(&bytes)).filter(|_| index > 0);
        let known = known.ok_or_else(|| format!("the server of {} has no state yet", data_dir.display()))?;
        Self::replay(data_dir, store, &known)
    }

    /// `store` is a copy of the files in `data_dir`.
    pub(crate) fn replay(data_dir: &Path, mut store: Box<dyn LogStore>, known: &Configuration) -> Result<Self, String> {
        let index = store.last_index();
        commit_everything(&mut *store, known)?;
        // No server has this ID, so the replica neither starts an election nor writes entries.
        let id = "export".to_owned();
        let settings = Settings {
            id,
            address: String::new(),
            limits: Limits::default(),
            timing: Timing::of_multiplier(1),
            seed: 0,
            founding: None,
            asks_first: false,
        };
        let opened = Replica::open(store, settings, now(), Box::new(NoProbe), Box::new(Unconnected));
        let (replica, _) = opened.map_err(|error| error.to_string())?;
        let applied = replica.snapshot_meta();
        if applied.index != index {
            return Err(format!("log entry {} cannot be applied; use the version that wrote it", applied.index + 1));
        }
        let (state, peers) = (replica.state().clone(), replica.configuration().peers.values().cloned().collect());
        Ok(StoppedServer { data_dir: data_dir.to_owned(), state, term: applied.term, index, peers })
    }

    /// The node names of the servers.
    pub(super) fn peer_names(&self) -> Vec<String> {
        let names = self.state.records().filter_map(|record| match record {
            Record::Register(node) if self.peers.iter().any(|peer| peer.id.eq_ignore_ascii_case(&node.id)) => {
                Some(node.node)
            }
            _ => None,
        });
        names.collect()
    }
}
