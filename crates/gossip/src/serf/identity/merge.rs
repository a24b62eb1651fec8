//! Keeps the pools of two clusters apart.
//!
//! Invariants: a pool without a live server that has an ID merges with any other. So client agents follow servers that
//! were rebuilt. News about a live member is always taken: client agents must learn that their server has changed.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::{Identity, is_live, is_live_server, is_server};
use crate::io::Now;
use crate::serf::consul::is_read_replica;
use crate::serf::member::Member;

/// Members that are declared dead within this time have probably failed together.
const TOGETHER: Duration = Duration::from_secs(10);
/// After this time without a server, a rebuild at any old address is more likely than the return of the last server.
const PATIENCE: Duration = Duration::from_mins(5);

/// Why two pools stay apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OtherCluster {
    member: String,
    theirs: u64,
    ours: u64,
}

impl fmt::Display for OtherCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OtherCluster { member, theirs, ours } = self;
        write!(
            f,
            "refusing to merge two clusters: member '{member}' is in cluster {theirs:016x}, and this agent is in \
             cluster {ours:016x}. Check retry_join. `curule join` moves an agent whose own cluster has no leader. \
             To move a client agent otherwise, run `curule leave` on it, delete serf/local.snapshot and offline/ in its data directory, and start it again"
        )
    }
}

/// Checks another member's whole list. Returns the names to leave out: an agent of Consul may list two clusters.
/// `own` is the ID that this member announces.
pub(crate) fn check_list<'m>(
    own: Option<u64>,
    ours: impl Iterator<Item = &'m Member> + Clone,
    theirs: &[Member],
) -> Result<BTreeSet<String>, OtherCluster> {
    let their_servers: Vec<_> = identified(theirs.iter()).collect();
    let Some(&(witness, their_id)) = their_servers.first() else { return Ok(BTreeSet::new()) };
    let our_servers: Vec<_> = identified(ours.clone()).collect();
    let Some(&(_, our_id)) = our_servers.first() else { return Ok(BTreeSet::new()) };

    let our_ids: BTreeSet<_> = our_servers.iter().map(|(_, id)| *id).collect();
    let their_ids: BTreeSet<_> = their_servers.iter().map(|(_, id)| *id).collect();
    if their_ids.is_subset(&our_ids) {
        return Ok(BTreeSet::new());
    }

    if our_ids.is_disjoint(&their_ids) {
        // Servers that are rebuilt quickly never seem to fail. One list then has their old ID.
        if are_among(&our_servers, theirs.iter()) || are_among(&their_servers, ours) {
            return Ok(BTreeSet::new());
        }
        return Err(OtherCluster { member: witness.name.clone(), theirs: their_id, ours: our_id });
    }

    let known: BTreeSet<_> = ours.filter(|member| is_live(member)).map(|member| &member.name).collect();
    let is_foreign = |id| their_ids.contains(&id) && !our_ids.contains(&id) && Some(id) != own;
    let foreign = theirs.iter().filter(|member| cluster_of(member).is_some_and(is_foreign));
    Ok(foreign.filter(|member| !known.contains(&member.name)).map(|member| member.name.clone()).collect())
}

/// Checks one member that a packet reports as alive. `known` is our member of that name.
pub(crate) fn check_rumour<'m>(
    own: Option<u64>,
    ours: impl Iterator<Item = &'m Member>,
    known: Option<&Member>,
    told: &Member,
) -> Result<(), OtherCluster> {
    let Some(theirs) = cluster_of(told).filter(|id| Some(*id) != own) else { return Ok(()) };
    if known.is_some_and(|known| is_live(known) && known.address == told.address) {
        return Ok(());
    }

    let our_ids: BTreeSet<_> = identified(ours).map(|(_, id)| id).collect();
    match our_ids.first() {
        Some(&ours) if !our_ids.contains(&theirs) => Err(OtherCluster { member: told.name.clone(), theirs, ours }),
        _ => Ok(()),
    }
}

/// The failed member to try instead of `chosen`. A pool without a live server merges with any other, and the address of a
/// member that failed earlier may serve another cluster by now. So at first, only the servers that failed last
/// count as rebuilt.
pub(crate) fn to_reconnect<'m>(
    now: Now,
    chosen: &'m Member,
    ours: impl Iterator<Item = &'m Member>,
    failures: impl Iterator<Item = (&'m Member, Now)> + Clone,
) -> &'m Member {
    if identified(ours).next().is_some() {
        return chosen;
    }

    let servers = failures.clone().filter(|(member, _)| is_server(member) && cluster_of(member).is_some());
    let last = servers.clone().max_by_key(|(_, at)| *at).filter(|(_, at)| now < *at + PATIENCE);
    let Some((last, lost_at)) = last else { return chosen };

    // A single server may only have stood in for the cluster that this agent had before.
    let was_alone = servers.filter(|(server, _)| cluster_of(server) == cluster_of(last)).count() == 1;
    if was_alone && is_server(chosen) && cluster_of(chosen).is_some() {
        return chosen;
    }

    let mut earlier = failures.filter(|(_, at)| *at + TOGETHER < lost_at);
    if earlier.any(|(member, _)| member.name == chosen.name) { last } else { chosen }
}

fn cluster_of(member: &Member) -> Option<u64> {
    Identity::read(&member.tags).cluster
}

/// The live servers that announce an ID. Read replicas do not count, since they can never elect a leader.
fn identified<'m>(members: impl Iterator<Item = &'m Member>) -> impl Iterator<Item = (&'m Member, u64)> {
    let servers = members.filter(|member| is_live_server(member) && !is_read_replica(member));
    servers.filter_map(|server| Some((server, cluster_of(server)?)))
}

/// Whether the list has a live server at the address of each of these.
fn are_among<'m>(servers: &[(&Member, u64)], list: impl Iterator<Item = &'m Member>) -> bool {
    let addresses: BTreeSet<_> = list.filter(|member| is_live_server(member)).map(|server| server.address).collect();
    servers.iter().all(|(server, _)| addresses.contains(&server.address))
}
