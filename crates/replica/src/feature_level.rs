//! Recognizes the logs of the release of level 2, which did not record its level.
//!
//! That release applied its rules to the whole log, also to entries that it inherited from level 1. Clients then based
//! their writes on the result, so the replay has to do the same. Its first leader wrote a marker, which tells its
//! logs apart.
//!
//! Not here: what levels mean (`state`), and when they are raised (`leader/feature_level.rs`).

use raft::eraftpb::EntryType;
use state::{Command, Level, State, virtual_ip};

use crate::{COMMITTED_BYTES_MAX, LogStore, StoreError, codec};

/// The index of the marker, if the stored log has one before any other sign of a level. `snapshot` is the state that
/// the replay begins with.
pub(crate) fn find_marker(store: &dyn LogStore, snapshot: &State) -> Result<Option<u64>, StoreError> {
    let mut next = store.first_index();
    if snapshot.level() > Level::FIRST && next > 1 {
        // Neither this server nor a new follower will apply entries from before the marker.
        return Ok(None);
    }
    while next <= store.last_index() {
        let entries = store.entries(next, store.last_index() + 1, COMMITTED_BYTES_MAX)?;
        let Some(last) = entries.last() else { break };
        next = last.index + 1;
        for entry in entries.iter().filter(|entry| entry.get_entry_type() == EntryType::EntryNormal) {
            match codec::decode(&entry.data) {
                Ok(Some(command)) if virtual_ip::is_marker_of_level_2_release(&command) => {
                    return Ok(Some(entry.index));
                }
                Ok(Some(Command::FeatureLevel(_))) => return Ok(None),
                Ok(Some(command)) if command == Level::MESH.command() => return Ok(None),
                // The replay reports entries that cannot be read.
                _ => {}
            }
        }
    }
    Ok(None)
}
