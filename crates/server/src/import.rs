//! Turns the data directory of a stopped Consul server into one of ours.
//!
//! Only one server of a cluster imports the replicated state. It starts as the only voter, and the others get the state
//! from it through Raft. If each imported its own log, they could disagree about entries that were never committed.
//! Not here: reading Consul's files and copying the directory (`disk`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use replica::{Configuration, SnapshotMeta, StoreError, codec};
use state::snapshot::Record;

/// What a stopped Consul server has on its disk.
#[derive(Debug)]
pub struct ConsulServer {
    data_dir: PathBuf,
    pub node_id: String,
    pub raft: disk::Extracted,
    /// The RPC address of each server in the catalog, by node ID.
    pub servers: BTreeMap<String, String>,
}

/// Where an imported server gets the replicated state from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateSource {
    /// From its own Consul log. It is the first server of the new cluster.
    OwnLog,
    /// From the leader, after it has joined.
    Leader,
}

impl ConsulServer {
    /// Reads a data directory without changing it.
    pub fn read(data_dir: &Path) -> Result<Self, String> {
        let raft = disk::extract_consul_state(data_dir).map_err(|error| error.to_string())?;
        let servers = raft.replayed.state.records().filter_map(server_address).collect();
        let path = data_dir.join("node-id");
        let node_id =
            fs::read_to_string(&path).map_err(|error| format!("open {}: {}", path.display(), go::reason(&error)))?;
        Ok(Self { data_dir: data_dir.to_owned(), node_id: node_id.trim().to_lowercase(), raft, servers })
    }

    /// The newest segment of the write-ahead log, if its file is missing.
    #[must_use]
    pub fn missing_segment(&self) -> Option<String> {
        disk::missing_wal_segment(&self.data_dir)
    }

    /// Creates the data directory `target`, completely or not at all.
    pub fn import(&self, target: &Path, source: StateSource) -> Result<(), String> {
        let copied = disk::copy_without_raft(&self.data_dir, target, |dir| match source {
            StateSource::OwnLog => self.write_raft(dir),
            StateSource::Leader => Ok(()),
        });
        copied.map_err(|error| error.to_string())
    }

    fn write_raft(&self, data_dir: &Path) -> Result<(), StoreError> {
        let Some(address) = self.servers.get(&self.node_id) else {
            return Err(StoreError::Broken(format!(
                "the node {} is not a server in its own catalog; it may have left the cluster. Import the state of \
                 another server",
                self.node_id
            )));
        };
        let replayed = &self.raft.replayed;
        let meta = SnapshotMeta { index: replayed.index, term: replayed.term };
        let mut store = disk::open(data_dir)?;
        disk::write_snapshot(data_dir, meta, &mut |out| {
            codec::write_snapshot(&replayed.state, out).map_err(io::Error::other)
        })?;
        store.reset_after(meta)?;
        let mut hard_state = store.recovered().hard_state;
        (hard_state.term, hard_state.commit) = (meta.term, meta.index);
        store.append(&[], Some(&hard_state))?;
        let only_voter = [(self.node_id.clone(), address.clone())];
        store.set_configuration(Configuration::founding(rand::random_range(1..u64::MAX), only_voter).encode())
    }
}

/// The node ID and the RPC address, if this record registers a server.
fn server_address(record: Record) -> Option<(String, String)> {
    let Record::Register(node) = record else { return None };
    let service = node.service.as_ref().filter(|service| service.id == "consul" && node.peer_name.is_empty())?;
    let address = std::net::SocketAddr::new(node.address.parse().ok()?, service.port.try_into().ok()?);
    Some((node.id.to_lowercase(), address.to_string()))
}
