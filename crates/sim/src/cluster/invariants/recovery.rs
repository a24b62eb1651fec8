//! Servers recover: each starts from its disk, none stops without a disk fault, and when the faults are over there is a
//! leader, all servers have everything that was ever committed, and no session outlives its TTL.

use state::State;

use super::Verdict;

/// Checks that a server starts from its disk.
pub fn started(server: usize, opened: Result<(), &replica::Error>) -> Verdict {
    opened.map_err(|error| format!("server {server} does not start: {error}"))
}

/// Reports a server that has stopped taking part in the cluster.
pub fn fenced(server: usize, error: &replica::Error) -> Verdict {
    Err(format!("server {server} has fenced itself: {error}"))
}

/// Checks the end of a run, long after the last fault. `servers` are the states of the cluster's members, `committed`
/// is the state with all committed entries.
pub fn settled(leader: Option<usize>, committed: &State, servers: &[(usize, State)]) -> Verdict {
    let Some(leader) = leader else { return Err("no leader after the faults are over".to_owned()) };
    let behind: Vec<_> = servers.iter().filter(|(_, state)| state.applied() < committed.applied()).collect();
    if behind.is_empty() {
        return Ok(());
    }
    let behind: Vec<_> = behind.iter().map(|(at, state)| format!("{at} is at {}", state.applied())).collect();
    Err(format!("{leader} leads, {} is committed, but {}", committed.applied(), behind.join(", ")))
}
