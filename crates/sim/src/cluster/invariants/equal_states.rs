//! All servers apply the same entries in the same order, and have the same state after the same entry, whether it comes
//! from the log or from a snapshot.

use replica::codec;
use state::State;

use super::Verdict;
use crate::cluster::chronicle::Chronicle;

/// The bytes of a snapshot: with everything that is replicated.
pub(crate) fn bytes_of(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Writing to memory cannot fail.
    let _ = codec::write_snapshot(state, &mut bytes);
    bytes
}

/// Checks a server's state after the entry with this raft index.
pub fn look(chronicle: &Chronicle, server: usize, index: u64, state: &State) -> Verdict {
    match chronicle.state_at(index) {
        Some(known) if known.applied() != state.applied() || bytes_of(known) != bytes_of(state) => {
            Err(format!("server {server} has a different state after entry {index}"))
        }
        _ => Ok(()),
    }
}
