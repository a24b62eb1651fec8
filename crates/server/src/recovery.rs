//! `raft/peers.json`: lets an operator set the list of servers after a majority of them is lost permanently.
//!
//! Invariants: the file is read once and then deleted. Everything in this server's log is treated as committed. Older
//! server lists in the log do not return, since a snapshot replaces the log. The servers that are left out cannot take
//! part in the recovered cluster (`replica::Recovery`).
//!
//! Not here: choosing the server with the most complete log (all surviving servers get the same file; raft does the
//! rest).

#![expect(clippy::disallowed_methods, reason = "runs at start-up")]

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use replica::{Configuration, LogStore, NoProbe, PEERS_MAX, Peer, Replica, Settings, Unconnected, codec, number_of};
use serde::Deserialize;

use crate::{Error, Request, Server, now};

/// Explains `peers.json`. Compat: if `peers.info` is missing, an existing `peers.json` is from an old version and is
/// ignored.
const INFO: &str = "\
peers.json in this directory is read when the server starts, and deleted then. It says who the servers of the cluster \
are, for when a majority of them is lost for good. Stop all servers that are left, give each the same file, and start \
them:

[
  {\"id\": \"adf4238a-882b-9ddc-4a9d-5b6758e4159e\", \"address\": \"10.1.0.1:8300\", \"non_voter\": false}
]

An id is what the file node-id in the data directory of that server holds.
";

/// A server entry in `peers.json`.
#[derive(Deserialize)]
struct Entry {
    id: String,
    address: String,
    #[serde(default)]
    non_voter: bool,
}

/// Writes [`INFO`] with owner-only permissions, like everything in the data directory.
fn write_info(dir: &Path, file: &Path) -> io::Result<()> {
    platform::files::create_private_dirs(dir)?;
    let mut file = platform::files::private().write(true).create(true).truncate(true).open(file)?;
    file.write_all(INFO.as_bytes())
}

/// Applies `peers.json` if it exists. The data directory's store must not be open. Returns whether it did.
pub(crate) fn recover(data_dir: &Path, address: &str, settings: &Settings) -> Result<bool, String> {
    let raft = data_dir.join("raft");
    let (file, info) = (raft.join("peers.json"), raft.join("peers.info"));
    if !info.exists() {
        write_info(&raft, &info).map_err(|error| format!("failed to write {}: {error}", info.display()))?;
        if file.exists() {
            delete(&file)?;
            tracing::info!(target: "agent.server", "deleted peers.json file (see peers.info for details)");
        }
        return Ok(false);
    }
    if !file.exists() {
        return Ok(false);
    }
    tracing::info!(target: "agent.server", "found peers.json file, recovering Raft configuration...");
    let peers = fs::read(&file).map_err(|error| error.to_string()).and_then(|text| parse(&text));
    let peers = peers.map_err(|fault| format!("recovery failed to parse {}: {fault}", file.display()))?;
    require_own_id(&peers, address, &settings.id)
        .and_then(|()| begin_with(data_dir, settings, peers))
        .map_err(|fault| format!("recovery failed: {fault}. To start without a recovery, delete {}", file.display()))?;
    delete(&file)?;
    tracing::info!(target: "agent.server", "deleted peers.json file after successful recovery");
    Ok(true)
}

impl Server {
    /// Gives up this server's history for that of the server at this RPC address. The files are set aside when the other
    /// history's leader begins the repair.
    pub async fn discard_history(&self, follow: &str) -> Result<(), Error> {
        let (answer, done) = tokio::sync::oneshot::channel();
        self.inbox.send(Request::DiscardHistory { follow: follow.to_owned(), answer })?;
        self.await_answer(done).await?
    }

    /// This server's history, and the others that it has met. Empty if it has met none.
    #[must_use]
    pub fn histories(&self) -> Vec<replica::History> {
        self.shared.histories.lock().clone()
    }

    /// Describes this server's log for [`Server::note_expelled_history`].
    pub async fn stored_history(&self) -> Option<Vec<u8>> {
        let (answer, told) = tokio::sync::oneshot::channel();
        self.inbox.send(Request::StoredHistory { answer }).ok()?;
        Some(told.await.ok()??.encode())
    }

    /// Returns whether an expelled server has writes that this cluster lacks. That is a trouble while it keeps saying so.
    #[must_use]
    pub fn note_expelled_history(&self, name: &str, history: &[u8]) -> bool {
        let own = Arc::clone(&self.shared.position.borrow());
        let has_writes = Configuration::decode(history).is_some_and(|other| own.configuration.lacks_writes_of(&other));

        if has_writes {
            self.shared.stranded.lock().insert(name.to_owned(), now());
        }
        has_writes
    }
}

fn delete(file: &Path) -> Result<(), String> {
    let deleted = fs::remove_file(file);
    deleted.map_err(|error| format!("failed to delete {}, please delete manually: {error}", file.display()))
}

fn parse(text: &[u8]) -> Result<BTreeMap<u64, Peer>, String> {
    let entries: Vec<Entry> = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let mut peers = BTreeMap::new();
    for Entry { id, address, non_voter } in entries {
        if id.is_empty() || address.is_empty() {
            return Err(format!("empty ID or address in configuration: {id:?} {address:?}"));
        }
        if peers.values().any(|known: &Peer| known.address == address) {
            return Err(format!("found duplicate address in configuration: {address}"));
        }
        let peer = Peer { id, address, voter: !non_voter };
        if let Some(known) = peers.insert(number_of(&peer.id), peer) {
            return Err(format!("found duplicate ID in configuration: {}", known.id));
        }
    }
    if !peers.values().any(|peer| peer.voter) || peers.len() > PEERS_MAX {
        return Err("need at least one voter in configuration, and no more servers than the limit".to_owned());
    }
    Ok(peers)
}

/// With another ID at its address, this server would wait for ever for the voter that it is meant to be.
fn require_own_id(peers: &BTreeMap<u64, Peer>, address: &str, id: &str) -> Result<(), String> {
    match peers.values().find(|peer| peer.address == address) {
        Some(other) if !peers.contains_key(&number_of(id)) => {
            Err(format!("the file has the ID {} for {address}, but this server's node-id is {id}", other.id))
        }
        _ => Ok(()),
    }
}

/// Replays the whole log, and continues with these servers. The configuration is stored last, so an interrupted recovery
/// gives the same result when it runs again.
fn begin_with(data_dir: &Path, settings: &Settings, peers: BTreeMap<u64, Peer>) -> Result<(), String> {
    let mut store = disk::open(data_dir).map_err(|error| error.to_string())?;
    let known = store.configuration().and_then(|bytes| Configuration::decode(&bytes));
    let Some(known) = known.filter(|_| store.last_index() > 0) else {
        return Err("refused to recover cluster with no initial state, this is probably an operator error".to_owned());
    };
    commit_everything(&mut *store, &known)?;
    // A sole voter must not begin a term here.
    let settings = Settings { asks_first: true, ..settings.clone() };
    let opened = Replica::open(store, settings, now(), Box::new(NoProbe), Box::new(Unconnected));
    let (mut replica, _) = opened.map_err(|error| error.to_string())?;
    replica.outage().map_or(Ok(()), |error| Err(error.to_string()))?;
    let (state, meta) = (replica.state().clone(), replica.snapshot_meta());
    let mut configuration = replica.configuration().recovered(peers, meta.index, state.level());
    configuration.note_left_out(&state);

    let write = &mut |out: &mut dyn io::Write| codec::write_snapshot(&state, out).map_err(io::Error::other);
    disk::write_snapshot(data_dir, meta, write).map_err(|error| error.to_string())?;
    // Servers with a shorter log are sent the snapshot, which has the new configuration.
    replica.snapshot_taken(meta, 0).map_err(|error| error.to_string())?;
    drop(replica);
    let mut store = disk::open_store(data_dir, disk::Activity::default()).map_err(|error| error.to_string())?;
    // The operator has decided that this log counts, even if the server knows that it is old.
    store
        .set_configuration(configuration.encode())
        .and_then(|()| store.set_loss(None))
        .map_err(|error| error.to_string())
}

pub fn commit_everything(store: &mut dyn LogStore, configuration: &Configuration) -> Result<(), String> {
    let mut hard_state = store.recovered().hard_state;
    hard_state.commit = store.last_index();
    store.append(&[], Some(&hard_state)).map_err(|error| error.to_string())?;
    store.set_configuration(configuration.encode()).map_err(|error| error.to_string())
}

/// Whether the stored configuration has no other voter than this server. `false` if it cannot be read.
#[must_use]
pub fn is_sole_voter(data_dir: &Path, node_id: &str) -> bool {
    let stored = disk::read_configuration(data_dir).ok().flatten();
    let Some(configuration) = stored.and_then(|bytes| Configuration::decode(&bytes)) else { return false };

    let voters = configuration.peers.iter().filter(|(_, peer)| peer.voter);
    voters.map(|(number, _)| *number).eq([number_of(node_id)])
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use acl::AllowAll;
    use state::kv::{Entry, KvsRequest, Octets, Op};
    use state::{Command, Limits};

    use super::parse;
    use crate::tests::config;
    use crate::{Config, Peer, Server};

    fn start(dir: &Path) -> Server {
        let config = Config { node_id: "a".into(), address: "127.0.0.1:1".into(), ..config(Some(dir)) };
        Server::start(config).unwrap()
    }

    async fn put(server: &Server, key: &str) {
        let dir_ent = Entry { key: key.into(), value: Octets::copied(b"v"), ..Entry::default() };
        let request = KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() };
        server.write(Command::Kvs(request), &AllowAll).await.unwrap();
    }

    #[tokio::test]
    async fn surviving_server_recovers_from_its_own_log() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("raft/peers.json");
        std::fs::create_dir(dir.path().join("raft")).unwrap();
        std::fs::write(&file, "of another age").unwrap();
        let server = start(dir.path());
        assert!(!file.exists());
        put(&server, "k").await;
        let lost = Peer { id: "b".into(), address: "127.0.0.1:2".into(), voter: true };
        server.put_peer(lost).await.unwrap();
        server.shutdown().await;
        let server = start(dir.path());
        assert!(!server.is_leader(), "half of two is no majority");
        server.shutdown().await;
        std::fs::write(&file, r#"[{"id": "a", "address": "127.0.0.1:1"}]"#).unwrap();
        let server = start(dir.path());
        let mut position = server.position();
        let leads = tokio::time::timeout(std::time::Duration::from_secs(60), position.wait_for(|view| view.leads));
        assert!(leads.await.is_ok() && !file.exists());
        assert_eq!(server.raft_configuration().len(), 1);
        assert_eq!(state::usage::keys(&server.state()), 1);
        put(&server, "l").await;
        server.shutdown().await;
        let server = start(dir.path());
        assert_eq!(state::usage::keys(&server.state()), 2);
    }

    #[tokio::test]
    async fn a_server_that_has_nothing_cannot_be_recovered() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("raft")).unwrap();
        std::fs::write(dir.path().join("raft/peers.info"), "").unwrap();
        std::fs::write(dir.path().join("raft/peers.json"), r#"[{"id": "a", "address": "127.0.0.1:1"}]"#).unwrap();
        let settings = replica::Settings {
            id: "a".into(),
            address: "127.0.0.1:1".into(),
            limits: Limits::default(),
            timing: replica::Timing::of_multiplier(1),
            seed: 1,
            founding: None,
            asks_first: false,
        };
        let fault = super::recover(dir.path(), "127.0.0.1:1", &settings).unwrap_err();
        assert!(fault.contains("no initial state"), "{fault}");
        let other = replica::Settings { id: "b".into(), ..settings };
        let fault = super::recover(dir.path(), "127.0.0.1:1", &other).unwrap_err();
        assert!(fault.contains("this server's node-id is b"), "{fault}");
    }

    #[test]
    fn peers_file_needs_unique_servers_and_a_voter() {
        let refuse = |text: &str, part: &str| {
            let fault = parse(text.as_bytes()).err().unwrap();
            assert!(fault.contains(part), "{fault}");
        };
        refuse("{}", "expected a sequence");
        refuse("[]", "need at least one voter");
        refuse(r#"[{"id": "a", "address": "a:1", "non_voter": true}]"#, "need at least one voter");
        refuse(r#"[{"id": "", "address": "a:1"}]"#, "empty ID");
        refuse(r#"[{"id": "a", "address": "a:1"}, {"id": "A", "address": "b:1"}]"#, "duplicate ID");
        refuse(r#"[{"id": "a", "address": "a:1"}, {"id": "b", "address": "a:1"}]"#, "duplicate address");
        let peers = parse(br#"[{"id": "a", "address": "a:1"}, {"id": "b", "address": "b:1", "non_voter": true}]"#);
        assert_eq!(peers.unwrap().values().filter(|peer| peer.voter).count(), 1);
    }
}
