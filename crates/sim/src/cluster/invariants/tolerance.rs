//! Removing a server never reduces the number of failures that the cluster tolerates.

use std::collections::BTreeSet;

use replica::Configuration;

use super::Verdict;

/// How many running voters can fail without losing the quorum; negative if it is already lost.
fn tolerance(configuration: &Configuration, running: &BTreeSet<u64>) -> i64 {
    let quorum = configuration.voters() / 2 + 1;
    let voters = running.iter().filter(|number| configuration.votes(**number)).count();
    voters as i64 - quorum as i64
}

/// Checks a configuration change of a leader. `running` has the numbers of the running servers.
pub fn changed(before: &Configuration, after: &Configuration, running: &BTreeSet<u64>) -> Verdict {
    let removed: Vec<&str> = before
        .peers
        .iter()
        .filter(|(number, _)| !after.peers.contains_key(number))
        .map(|(_, peer)| &*peer.id)
        .collect();
    let (had, has) = (tolerance(before, running), tolerance(after, running));
    if removed.is_empty() || has >= had {
        return Ok(());
    }
    Err(format!("{removed:?} is removed, and {has} failures are tolerated instead of {had}"))
}
