//! Turns the data directory of a stopped Consul server into one of ours.
//!
//! Only one server of a cluster imports the replicated state. It starts as the only voter, and the others get the state
//! from it through Raft. If each imported its own log, they could disagree about entries that were never committed.
//! Not here: reading Consul's files and copying the directory (`disk`).

#![expect(clippy::disallowed_methods, reason = "runs in the command line, or at start-up")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use disk::ImportNote;
use go::Case as _;
use replica::{Configuration, LogStore, SnapshotMeta, StoreError, codec};
use state::State;
use state::snapshot::Record;

/// What a stopped Consul server has on its disk.
#[derive(Debug)]
pub struct ConsulServer {
    data_dir: PathBuf,
    /// `None` if only the configuration of this server has its ID.
    pub node_id: Option<String>,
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
        let servers: BTreeMap<_, _> = raft.replayed.state.records().filter_map(server_address).collect();
        let path = data_dir.join("node-id");
        let node_id = match fs::read_to_string(&path) {
            Ok(id) => Some(id.trim().lower_case()),
            // Consul does not store an ID that is configured.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                servers.keys().next().filter(|_| servers.len() == 1).cloned()
            }
            Err(error) => return Err(format!("open {}: {}", path.display(), go::reason(&error))),
        };
        Ok(Self { data_dir: data_dir.to_owned(), node_id, raft, servers })
    }

    /// Sets the ID that the configuration of this server has.
    pub fn set_node_id(&mut self, id: &str) -> Result<(), String> {
        let id: uuid::fmt::Hyphenated = id.parse().map_err(|_| format!("the node ID {id:?} is not a UUID"))?;
        self.node_id = Some(id.to_string());
        Ok(())
    }

    /// The newest segment of the write-ahead log, if its file is missing.
    #[must_use]
    pub fn missing_segment(&self) -> Option<String> {
        disk::missing_wal_segment(&self.data_dir)
    }

    /// Creates the data directory `target`, completely or not at all.
    pub fn import(&self, target: &Path, source: StateSource) -> Result<(), String> {
        let copied = disk::copy_without_raft(&self.data_dir, target, self.node_id.as_deref(), |dir| {
            ImportNote::Fresh.write(dir, "")?;
            match source {
                StateSource::OwnLog => self.write_raft(dir),
                StateSource::Leader => ImportNote::Joins.write(dir, ""),
            }
        });
        copied.map_err(|error| error.to_string())
    }

    fn write_raft(&self, data_dir: &Path) -> Result<(), StoreError> {
        let voter = self.node_id.as_ref().and_then(|id| self.servers.get_key_value(id));
        if voter.is_none() && (self.node_id.is_some() || self.servers.is_empty()) {
            return Err(StoreError::Broken(format!(
                "the node {} is not a server in its own catalog. If its configuration sets node_id, pass that as \
                 -node-id. If it has left the cluster, import the state of another server",
                self.node_id.as_deref().unwrap_or("of this directory")
            )));
        }
        let replayed = &self.raft.replayed;
        let meta = SnapshotMeta { index: replayed.index, term: replayed.term };
        let mut store = begin_with(data_dir, &replayed.state, meta)?;
        match voter {
            Some((id, address)) => store.set_configuration(only_voter(id, address)),
            None => ImportNote::Founds.write(data_dir, &self.servers.keys().cloned().collect::<Vec<_>>().join("\n")),
        }
    }
}

/// Writes the log of a new cluster whose only server has this state.
pub fn found(data_dir: &Path, state: &State, node_id: &str, address: &str) -> Result<(), StoreError> {
    let meta = SnapshotMeta { index: state.applied().0, term: 1 };
    begin_with(data_dir, state, meta)?.set_configuration(only_voter(node_id, address))
}

/// Creates a log that begins with a snapshot.
fn begin_with(data_dir: &Path, state: &State, meta: SnapshotMeta) -> Result<Box<dyn LogStore>, StoreError> {
    let mut store = disk::open(data_dir)?;
    disk::write_snapshot(data_dir, meta, &mut |out| codec::write_snapshot(state, out).map_err(io::Error::other))?;
    store.reset_after(meta)?;

    let mut hard_state = store.recovered().hard_state;
    hard_state.term = meta.term;
    hard_state.commit = meta.index;
    store.append(&[], Some(&hard_state))?;
    Ok(store)
}

/// Whether this directory was imported to join a cluster. If its server bootstrapped, it would start an empty one.
pub fn must_join(data_dir: &Path) -> Result<bool, StoreError> {
    Ok(ImportNote::Joins.read(data_dir)?.is_some())
}

/// Makes a starting server the only voter, if the import did not know its node ID.
pub(crate) fn finish(data_dir: &Path, node_id: &str, address: &str) -> Result<(), StoreError> {
    let Some(ids) = ImportNote::Founds.read(data_dir)? else { return Ok(()) };
    let mut store = disk::open(data_dir)?;
    if store.configuration().is_none() {
        if !ids.lines().any(|id| id == node_id) {
            return Err(StoreError::Broken(format!(
                "the node {node_id} is not a server of the imported cluster: set node_id as it was for Consul"
            )));
        }
        store.set_configuration(only_voter(node_id, address))?;
    }
    ImportNote::Founds.remove(data_dir)
}

/// The stored configuration of a new cluster with one server.
fn only_voter(node_id: &str, address: &str) -> Vec<u8> {
    Configuration::founding(rand::random_range(1..u64::MAX), [(node_id.to_owned(), address.to_owned())]).encode()
}

/// The node ID and the RPC address, if this record registers a server.
fn server_address(record: Record) -> Option<(String, String)> {
    let Record::Register(node) = record else { return None };
    let service = node.service.as_ref().filter(|service| service.id == "consul" && node.peer_name.is_empty())?;
    let address = std::net::SocketAddr::new(node.address.parse().ok()?, service.port.try_into().ok()?);
    Some((node.id.lower_case(), address.to_string()))
}
