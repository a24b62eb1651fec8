//! Detects the data directory of a HashiCorp Consul server. Starting there without its data would look like data loss,
//! so the agent refuses to start; `import` and `snapshot extract` read the data.
//!
//! Invariants: nothing is written before the check. The directory of a Consul client agent holds no raft state and is
//! taken over.

mod bolt;
mod copy;
pub(crate) mod export;
mod extract;
mod wal;

use std::fs;
use std::path::{Path, PathBuf};

use replica::StoreError;

pub use self::copy::copy_without_raft;
pub use self::extract::{Extracted, extract_consul_state, read_consul_log, rehearse_consul_log};
pub use self::wal::missing_wal_segment;
use crate::raft_dir;

/// Where Consul keeps its log, by `raft_logstore.backend`: a BoltDB file, or a directory with a write-ahead log.
const LOGS: [&str; 2] = ["raft.db", "wal"];
/// Fields of `meta.json` in Consul's snapshots that ours do not have.
const SNAPSHOT_FIELDS: [&str; 3] = ["Configuration", "CRC", "Peers"];

/// Fails if a Consul server has left its state in the data directory and no server of ours has used it since.
pub fn refuse_consul_state(data_dir: &Path) -> Result<(), StoreError> {
    let raft = raft_dir(data_dir);
    if raft.join("configuration").exists() {
        return Ok(());
    }
    let log = LOGS.iter().map(|name| raft.join(name)).find(|path| path.exists());
    match log.or_else(|| consul_snapshot(&raft.join("snapshots"))) {
        Some(found) => Err(refusal(&raft, &found)),
        None => Ok(()),
    }
}

fn consul_snapshot(snapshots: &Path) -> Option<PathBuf> {
    let found = fs::read_dir(snapshots).ok()?.flatten().map(|entry| entry.path());
    found.filter(|path| is_consul_snapshot(path)).max()
}

/// Whether a snapshot was written by Consul.
pub(crate) fn is_consul_snapshot(snapshot: &Path) -> bool {
    let meta = fs::read(snapshot.join("meta.json")).ok();
    let meta = meta.and_then(|text| serde_json::from_slice::<serde_json::Value>(&text).ok());
    meta.is_some_and(|meta| SNAPSHOT_FIELDS.iter().any(|field| meta.get(field).is_some()))
}

/// The error when the state of a Consul server was found. It explains how to move the data.
pub(crate) fn refusal(raft: &Path, found: &Path) -> StoreError {
    let data_dir = found.ancestors().find(|dir| dir.ends_with("raft")).and_then(Path::parent).unwrap_or(raft);
    let (found, raft, data_dir) = (found.display(), raft.display(), data_dir.display());
    StoreError::Broken(format!(
        "{found} belongs to a HashiCorp Consul server; nothing was changed. To keep its data, run `import {data_dir} \
         NEW_DATA_DIR` and use the new directory. Or: 1. run `snapshot extract {data_dir} backup.snap`, or `consul \
         snapshot save backup.snap` while Consul still runs; 2. move {raft} away; 3. start \
         this agent and run `snapshot restore backup.snap`"
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use replica::{SnapshotMeta, StoreError};

    use super::refuse_consul_state;

    /// What Consul's file snapshot store writes.
    const CONSUL_META: &str = r#"{"Version":1,"ID":"2-18-1700000000000","Index":18,"Term":2,"Peers":"","Configuration":
        {"Servers":[]},"ConfigurationIndex":1,"Size":5,"CRC":"AAAAAAAAAAA="}"#;

    fn files(dir: &Path) -> Vec<std::path::PathBuf> {
        let mut found: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        found.sort();
        found
    }

    #[test]
    fn a_consul_servers_directory_is_refused_and_left_as_it_was() {
        for found in
            ["raft.db", "wal/00000000000000000001-0000000000000000.wal", "snapshots/2-18-1700000000000/meta.json"]
        {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("raft").join(found);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, CONSUL_META).unwrap();
            let before = files(&dir.path().join("raft"));
            let refused = refuse_consul_state(dir.path()).unwrap_err().to_string();
            for part in [dir.path().to_str().unwrap(), "Consul", "snapshot save", "snapshot restore"] {
                assert!(refused.contains(part), "{part:?} is missing in: {refused}");
            }
            assert_eq!(files(&dir.path().join("raft")), before);
        }
    }

    #[test]
    fn client_agents_and_our_own_servers_are_let_in() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(refuse_consul_state(dir.path()), Ok(()));
        fs::create_dir_all(dir.path().join("serf")).unwrap();
        fs::write(dir.path().join("serf/local.snapshot"), "alive: a 127.0.0.1:8301\n").unwrap();
        assert_eq!(refuse_consul_state(dir.path()), Ok(()));
        let mut log = crate::open(dir.path()).unwrap();
        crate::write_snapshot(dir.path(), SnapshotMeta { index: 3, term: 1 }, &mut |out| out.write_all(b"s")).unwrap();
        assert_eq!(refuse_consul_state(dir.path()), Ok(()));
        // Earlier releases started beside Consul's log without an error, so both states may be there.
        log.set_configuration(b"ours".to_vec()).unwrap();
        fs::write(dir.path().join("raft/raft.db"), "").unwrap();
        assert_eq!(refuse_consul_state(dir.path()), Ok(()));
    }

    #[test]
    fn a_consul_snapshot_beside_our_state_is_not_called_damaged() {
        let dir = tempfile::tempdir().unwrap();
        crate::open(dir.path()).unwrap().set_configuration(b"ours".to_vec()).unwrap();
        let snapshot = dir.path().join("raft/snapshots/2-18-1700000000000");
        fs::create_dir_all(&snapshot).unwrap();
        fs::write(snapshot.join("meta.json"), CONSUL_META).unwrap();
        fs::write(snapshot.join("state.bin"), "state").unwrap();
        let refused = crate::open(dir.path()).err().unwrap();
        assert!(matches!(&refused, StoreError::Broken(text) if text.contains("Consul") && !text.contains("damaged")));
    }
}
