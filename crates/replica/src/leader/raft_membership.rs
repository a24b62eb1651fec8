//! Which servers belong to the raft cluster, and which of them vote.
//!
//! Always true:
//! - A server that fails keeps its vote until there is a voter to spare, which is when a replacement has got its vote, or until
//!   it was gone for `autopilot.dead_server_last_contact_threshold`. So the cluster has a leader whenever a majority of its
//!   servers runs.
//! - Removing a server never reduces the number of failures that the cluster tolerates. If the others would have no
//!   majority without it, even a server that left stays in the configuration until one of them returns.
//! - A new server votes after it was healthy for the stabilization time. One that was a server of this cluster before, or
//!   that replaces one, votes as soon as it has caught up.
//! - The leader never removes itself. At most one change is under way.

use std::collections::{BTreeMap, BTreeSet};

use state::autopilot::Config;

use super::autopilot::{ServerFacts, Stability};
use super::member::{Admission, Member, Status};
use crate::{Change, Configuration, Moment, Peer};

/// A server that has not answered for this long does not run.
const SILENT_NS: i64 = 1_000_000_000;
/// A running server that was removed is added again only after this, so that the operator sees the removal.
const READMIT_NS: i64 = 3_000_000_000;

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Change(Change),
    /// Gossip is to treat this failed member as one that left.
    ForceLeave(String),
}

/// What this leader remembers of a server.
#[derive(Debug, Clone, Default)]
struct Memory {
    /// Since when neither gossip nor raft has heard of it.
    gone_since: Option<Moment>,
    /// It takes the place of a server of this cluster, or was one itself.
    is_trusted: bool,
    /// Gossip was told to treat it as one that left.
    is_forced_out: bool,
    /// Since when gossip says that it has left.
    left_since: Option<Moment>,
    /// When it was last seen in raft's configuration, if it has been alive ever since.
    configured_at: Option<Moment>,
}

#[derive(Debug, Default)]
pub(super) struct RaftMembership {
    /// By node id.
    servers: BTreeMap<String, Memory>,
    /// What followers remember, too, since they may lead next: the names of servers, by node id,
    names: BTreeMap<String, String>,
    /// the node ids of those that had a vote,
    voted: BTreeSet<String>,
    /// of those that were in raft's configuration,
    joined: BTreeSet<String>,
    /// and of those that joined it after they had left. Gossip has not told this server yet that they are back.
    returned: BTreeSet<String>,
}

impl RaftMembership {
    /// A new leader forgets since when servers are gone, so that every failed one gets its full time again.
    pub fn lead(&mut self) {
        self.servers.clear();
    }

    /// Takes in whom gossip and raft know. Call it before either changes: who is forgotten there may have to be known here.
    pub fn meet(&mut self, members: &[Member], configuration: &Configuration) {
        let is_known = |id: &String| {
            configuration.peer(id).is_some() || members.iter().any(|member| member.id.eq_ignore_ascii_case(id))
        };
        self.names.retain(|id, _| is_known(id));
        self.voted.retain(is_known);
        let has_left = |id: &String| {
            members.iter().any(|member| member.status == Status::Left && member.id.eq_ignore_ascii_case(id))
        };
        let joined: BTreeSet<String> = configuration.peers.values().map(|peer| peer.id.clone()).collect();
        // At first all are new to this server, and what gossip says is fresh.
        if !self.joined.is_empty() {
            self.returned.extend(joined.difference(&self.joined).cloned());
        }
        self.returned.retain(has_left);
        self.joined = joined;
        let servers = members.iter().filter(|member| configuration.peer(&member.id).is_some());
        self.names.extend(servers.map(|member| (member.id.clone(), member.name.clone())));
        let voters = configuration.peers.values().filter(|peer| peer.voter);
        self.voted.extend(voters.map(|peer| peer.id.clone()));
    }

    fn is_trusted(&self, id: &str) -> bool {
        self.servers.get(id).is_some_and(|memory| memory.is_trusted)
    }

    /// Whether a server waits for its vote only until it has caught up, so that it is worth looking often.
    pub fn is_impatient(&self, servers: &[ServerFacts]) -> bool {
        let waits = |server: &&ServerFacts| server.status == Some(Status::Alive) && !server.votes();
        servers.iter().filter(waits).any(|server| server.peer.is_none() || self.is_trusted(&server.id))
    }

    /// The next step, if there is one. `patience_ns` is how long a failed server keeps its vote.
    pub fn decide(
        &mut self,
        servers: &[ServerFacts],
        stability: &Stability,
        config: &Config,
        patience_ns: i64,
        now: Moment,
    ) -> Option<Step> {
        self.remember(servers, now);
        self.replace(servers)
            .or_else(|| self.add_or_move(servers))
            .or_else(|| self.remove_left(servers, now))
            .or_else(|| self.promote(servers, stability, config, now))
            .or_else(|| {
                if config.cleanup_dead_servers { self.remove_dead(servers, config, patience_ns, now) } else { None }
            })
    }

    fn remember(&mut self, servers: &[ServerFacts], now: Moment) {
        self.servers.retain(|id, _| servers.iter().any(|server| server.id == *id));
        for server in servers {
            let memory = self.servers.entry(server.id.clone()).or_default();
            memory.is_trusted |= !server.votes() && self.voted.contains(&server.id);
            let left_since = memory.left_since.unwrap_or(now);
            memory.left_since = (server.status == Some(Status::Left)).then_some(left_since);
            let configured_at = if server.peer.is_some() { Some(now) } else { memory.configured_at };
            memory.configured_at =
                configured_at.filter(|at| server.status == Some(Status::Alive) && now.since_ns(*at) < READMIT_NS);
            if is_running(server) {
                (memory.gone_since, memory.is_forced_out) = (None, false);
            } else {
                memory.gone_since.get_or_insert(now);
            }
        }
    }

    /// A server that was installed again has a new id and the name or address of its old entry, which can never come
    /// back. The old entry goes first; the new server then inherits its vote.
    fn replace(&mut self, servers: &[ServerFacts]) -> Option<Step> {
        let newcomers = servers.iter().filter(|server| {
            let may_join = server.peer.is_some() || matches!(server.admission, Admission::New | Admission::Returning);
            server.status == Some(Status::Alive) && !server.votes() && !server.read_replica && may_join
        });
        for newcomer in newcomers {
            let is_replaced = |old: &&ServerFacts| {
                let peer_address = old.peer.as_ref().map(|peer| peer.address.as_str());
                let had_name = self.names.get(&old.id) == Some(&newcomer.name);
                let same_place = peer_address == Some(newcomer.address.as_str()) || had_name;
                // Gossip has one member of each name, so it does not know the old entry any more.
                old.id != newcomer.id && old.votes() && old.status.is_none() && !is_running(old) && same_place
            };
            if let Some(old) = servers.iter().find(is_replaced) {
                self.servers.entry(newcomer.id.clone()).or_default().is_trusted = true;
                return Some(Step::Change(Change::Remove(old.id.clone())));
            }
        }
        None
    }

    /// Adds servers that are new, and notes where others have moved to.
    fn add_or_move(&mut self, servers: &[ServerFacts]) -> Option<Step> {
        for server in servers.iter().filter(|server| server.status == Some(Status::Alive)) {
            let peer = Peer { id: server.id.clone(), address: server.address.clone(), voter: server.votes() };
            let is_returning = match (&server.peer, &server.admission) {
                (Some(known), _) if known.address == server.address => continue,
                (None, Admission::Unknown | Admission::Refused(_)) => continue,
                (None, _) if self.servers.get(&server.id).is_some_and(|own| own.configured_at.is_some()) => continue,
                (Some(_), _) => false,
                (None, admission) => *admission == Admission::Returning,
            };
            if is_returning {
                self.servers.entry(server.id.clone()).or_default().is_trusted = true;
            }
            return Some(Step::Change(Change::Put(peer)));
        }
        None
    }

    fn promote(&self, servers: &[ServerFacts], stability: &Stability, config: &Config, now: Moment) -> Option<Step> {
        let waiting = servers.iter().filter(|server| server.peer.is_some() && !server.votes() && !server.read_replica);
        let mut ready = waiting.filter(|server| {
            let patience = if self.is_trusted(&server.id) { 0 } else { config.server_stabilization_time.0 };
            server.healthy && stability.is_stable(&server.id, patience, now)
        });
        let server = ready.next()?;
        let peer = Peer { id: server.id.clone(), address: server.address.clone(), voter: true };
        Some(Step::Change(Change::Put(peer)))
    }

    /// Compat: a server that left of its own will is removed whatever autopilot is told.
    fn remove_left(&self, servers: &[ServerFacts], now: Moment) -> Option<Step> {
        let may_go = |server: &&ServerFacts| {
            let left_since = self.servers.get(&server.id).and_then(|memory| memory.left_since);
            let is_back = self.returned.contains(&server.id) && answers(server);
            server.peer.is_some()
                && !server.is_leader
                && !is_back
                && left_since.is_some_and(|since| !server.votes() || leaves_majority(servers, server, since, now))
        };
        let server = servers.iter().find(may_go)?;
        Some(Step::Change(Change::Remove(server.id.clone())))
    }

    fn remove_dead(&mut self, servers: &[ServerFacts], config: &Config, patience_ns: i64, now: Moment) -> Option<Step> {
        let voters = servers.iter().filter(|server| server.votes()).count();
        // At most a minority is removed, and never so many that fewer than `min_quorum` are left.
        let a_voter_may_go = voters > 2 && u64::try_from(voters).unwrap_or(u64::MAX) > config.min_quorum;
        // A majority of an even number of voters is still one after any of them was removed.
        let has_spare = voters.is_multiple_of(2);
        for server in servers.iter().filter(|server| !server.is_leader) {
            let memory = self.servers.get(&server.id).cloned().unwrap_or_default();
            let Some(gone_since) = memory.gone_since else { continue };
            let is_over = now >= gone_since.after_ns(patience_ns);
            if server.peer.is_none() {
                // Its vote was taken from it, perhaps by an earlier leader.
                let was_removed = self.voted.contains(&server.id) && !memory.is_forced_out;
                if server.status == Some(Status::Failed) && (is_over || was_removed) {
                    // If that is lost, again after the whole time.
                    let again = Memory { gone_since: Some(now), is_forced_out: true, ..memory };
                    self.servers.insert(server.id.clone(), again);
                    return Some(Step::ForceLeave(server.name.clone()));
                }
                continue;
            }
            // Whoever only restarts is back before.
            let is_given_up = has_spare && now >= gone_since.after_ns(config.server_stabilization_time.0);
            let is_due = if server.votes() { (is_over || is_given_up) && a_voter_may_go } else { is_over };
            if is_due {
                return Some(Step::Change(Change::Remove(server.id.clone())));
            }
        }
        None
    }
}

/// Whether the other voters are a majority without this one. If they are not, the cluster needs one of those that are gone, and
/// it must not matter which. Gossip notices late that a server has failed, so they must have answered since this one left.
fn leaves_majority(servers: &[ServerFacts], gone: &ServerFacts, since: Moment, now: Moment) -> bool {
    let others = servers.iter().filter(|server| server.votes() && server.id != gone.id);
    let is_there = |server: &&ServerFacts| {
        server.progress.silent_ns.is_some_and(|silent| now >= since.after_ns(silent.saturating_add(SILENT_NS)))
    };
    others.clone().filter(is_there).count() > others.count() / 2
}

/// Gossip may take a server for failed that still answers raft, and the other way round.
fn is_running(server: &ServerFacts) -> bool {
    server.status == Some(Status::Alive) || answers(server)
}

fn answers(server: &ServerFacts) -> bool {
    server.peer.is_some() && server.progress.silent_ns.is_some_and(|silent| silent < SILENT_NS)
}

#[cfg(test)]
mod tests;
