//! Which servers belong to the raft cluster, and which of them vote.
//!
//! Invariants:
//! - A failed server keeps its vote for `autopilot.dead_server_last_contact_threshold`, so that it counts as soon as it
//!   returns. It loses it sooner if the cluster then tolerates more failures, or if the operator has stopped it.
//! - Removing a server never reduces the number of failures that the cluster tolerates. If the others would have no
//!   majority without it, even a server that left stays in the configuration until one of them returns.
//! - A server that gossip has reaped or pruned counts as one that left, unless it answers Raft.
//! - A new server votes after it was healthy for the stabilization time. One that was a server of this cluster before,
//!   or that replaces one, votes as soon as it has caught up.
//! - The leader never removes itself. At most one change is under way.

use std::collections::{BTreeMap, BTreeSet};

use state::autopilot::Config;

use super::autopilot::{ServerFacts, Stability};
use super::member::{Admission, Member, Status, distinct_servers};
use crate::{Change, Configuration, Moment, Peer, number_of};

/// A server that has not responded for this long is considered down.
const SILENT_NS: i64 = 1_000_000_000;
/// A running server that was removed is added again only after this, so that the operator sees the removal.
const READMIT_NS: i64 = 3_000_000_000;
/// Gossip gives a server up within this time after its stop. A later failure has another cause.
const STOP_NS: i64 = 60_000_000_000;

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Change(Change),
    /// Force-leaves this failed member from the gossip pool.
    ForceLeave(String),
}

/// The leader's tracking data for one server.
#[derive(Debug, Clone, Default)]
struct ServerHistory {
    /// When it became unreachable through both gossip and raft.
    gone_since: Option<Moment>,
    /// It replaces a server of this cluster, or used to be one.
    is_trusted: bool,
    /// A force-leave was issued for it.
    is_forced_out: bool,
    /// When gossip first reported it as left, or dropped it.
    left_since: Option<Moment>,
    /// When it was last seen in raft's configuration, if it has been alive ever since.
    configured_at: Option<Moment>,
}

#[derive(Debug, Default)]
pub(super) struct RaftMembership {
    /// By node id.
    servers: BTreeMap<String, ServerHistory>,
    /// Server names by node id. Followers also maintain this and the following fields, since they may become the
    /// leader.
    names: BTreeMap<String, String>,
    /// The ids of servers that have been voters.
    voted: BTreeSet<String>,
    /// The ids of servers that have been in the raft configuration.
    joined: BTreeSet<String>,
    /// The ids of servers that rejoined the configuration after leaving, but that gossip still reports as left.
    returned: BTreeSet<String>,
    /// The ids of servers that gossip has listed, and has since reaped or pruned.
    reaped: BTreeSet<String>,
    /// When each server has last said that it was told to stop, by raft id.
    stops: BTreeMap<u64, Moment>,
}

impl RaftMembership {
    /// Resets the failure timers, so that a new leader gives every failed server the full grace period.
    pub(super) fn lead(&mut self) {
        self.servers.clear();
    }

    /// Records the servers known to gossip and raft. Call this before either changes, so that removed servers are
    /// remembered.
    pub(super) fn meet(&mut self, members: &[Member], configuration: &Configuration) {
        let is_known = |id: &String| {
            configuration.peer(id).is_some() || members.iter().any(|member| member.id.eq_ignore_ascii_case(id))
        };
        self.names.retain(|id, _| is_known(id));
        self.voted.retain(is_known);

        // If another agent has taken a server's name, gossip has dropped the server without an operator's order.
        let is_listed = |id: &str, name: &str| {
            members
                .iter()
                .any(|member| member.id.eq_ignore_ascii_case(id) || member.name == name && !member.id.is_empty())
        };
        self.reaped = self.names.iter().filter(|(id, name)| !is_listed(id, name)).map(|(id, _)| id.clone()).collect();

        self.stops.retain(|number, _| configuration.peers.contains_key(number));
        let members = distinct_servers(members, configuration);
        let has_left = |id: &String| {
            members.iter().any(|member| member.status == Status::Left && member.id.eq_ignore_ascii_case(id))
        };
        let joined: BTreeSet<String> = configuration.peers.values().map(|peer| peer.id.clone()).collect();
        // On the first call all servers are new and the gossip data is current.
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

    pub(super) fn note_stop(&mut self, number: u64, now: Moment) {
        self.stops.insert(number, now);
    }

    fn is_trusted(&self, id: &str) -> bool {
        self.servers.get(id).is_some_and(|memory| memory.is_trusted)
    }

    /// Whether a server will be promoted as soon as it catches up, which makes frequent checks worthwhile.
    pub(super) fn has_pending_promotion(&self, servers: &[ServerFacts]) -> bool {
        let waits = |server: &&ServerFacts| server.status == Some(Status::Alive) && !server.votes();
        servers.iter().filter(waits).any(|server| server.peer.is_none() || self.is_trusted(&server.id))
    }

    /// The next step, if there is one. `patience_ns` is how long a failed server keeps its vote.
    pub(super) fn decide(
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
            let has_left = server.status == Some(Status::Left) || self.reaped.contains(&server.id) && !answers(server);
            memory.left_since = has_left.then(|| memory.left_since.unwrap_or(now));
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

    /// A reinstalled server has a new id but the name or address of its old entry, which can never come back. The old
    /// entry is removed first; the new server then inherits its vote.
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

    /// Adds new servers and updates changed addresses.
    fn add_or_move(&mut self, servers: &[ServerFacts]) -> Option<Step> {
        for server in servers.iter().filter(|server| server.status == Some(Status::Alive)) {
            let peer = Peer { id: server.id.clone(), address: server.address.clone(), voter: server.votes() };
            let is_returning = match (&server.peer, &server.admission) {
                (Some(known), _) if known.address == server.address || !answers_at_gossiped_address(server) => continue,
                (None, Admission::Unknown | Admission::Refused(_) | Admission::Consul | Admission::FormerConsul) => {
                    continue;
                }
                (None, _) if self.servers.get(&server.id).is_some_and(|own| own.configured_at.is_some()) => continue,
                // The old entry has answered a moment ago. It is replaced as soon as it counts as silent.
                (None, _) if servers.iter().any(|old| is_displaced(old, server) && answers(old)) => continue,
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

    /// Compat: a server that left gracefully is removed regardless of the autopilot settings.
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

    /// Whether a smaller majority would do without the voters that have been gone since then.
    fn gains_without_the_gone(&self, servers: &[ServerFacts], is_lasting: impl Fn(Moment) -> bool) -> bool {
        let voters = servers.iter().filter(|server| server.votes());
        let is_gone =
            |server: &&ServerFacts| self.servers.get(&server.id).and_then(|it| it.gone_since).is_some_and(&is_lasting);
        let remaining = voters.clone().filter(|server| !is_gone(server)).count();

        remaining / 2 < voters.count() / 2
    }

    fn remove_dead(&mut self, servers: &[ServerFacts], config: &Config, patience_ns: i64, now: Moment) -> Option<Step> {
        let voters = servers.iter().filter(|server| server.votes()).count();
        // At most a minority is removed, and never so many that fewer than `min_quorum` are left.
        let a_voter_may_go = voters > 2 && u64::try_from(voters).unwrap_or(u64::MAX) > config.min_quorum;
        // A server that is only restarting returns within this time.
        let is_lasting = |since: Moment| now >= since.after_ns(config.server_stabilization_time.0);
        let gains = self.gains_without_the_gone(servers, is_lasting);

        for server in servers.iter().filter(|server| !server.is_leader) {
            let memory = self.servers.get(&server.id).cloned().unwrap_or_default();
            let Some(gone_since) = memory.gone_since else { continue };
            let is_over = now >= gone_since.after_ns(patience_ns);
            if server.peer.is_none() {
                // It was removed from the voters, possibly by an earlier leader.
                let was_removed = self.voted.contains(&server.id) && !memory.is_forced_out;
                if server.status == Some(Status::Failed) && (is_over || was_removed) {
                    // If the force-leave is lost, repeat it after another full period.
                    let again = ServerHistory { gone_since: Some(now), is_forced_out: true, ..memory };
                    self.servers.insert(server.id.clone(), again);
                    return Some(Step::ForceLeave(server.name.clone()));
                }
                continue;
            }

            let was_stopped =
                self.stops.get(&number_of(&server.id)).is_some_and(|at| gone_since < at.after_ns(STOP_NS));
            let is_given_up = (gains || was_stopped) && is_lasting(gone_since);
            let is_due = if server.votes() { (is_over || is_given_up) && a_voter_may_go } else { is_over };
            if is_due {
                return Some(Step::Change(Change::Remove(server.id.clone())));
            }
        }
        None
    }
}

/// Whether the remaining voters have a quorum without this one. If not, it stays, so that any returning server can
/// restore the quorum. Gossip detects failures late, so only voters that have responded since it left are counted.
fn leaves_majority(servers: &[ServerFacts], gone: &ServerFacts, since: Moment, now: Moment) -> bool {
    let others = servers.iter().filter(|server| server.votes() && server.id != gone.id);
    let is_there = |server: &&ServerFacts| {
        server.progress.silent_ns.is_some_and(|silent| now >= since.after_ns(silent.saturating_add(SILENT_NS)))
    };
    others.clone().filter(is_there).count() > others.count() / 2
}

/// Whether gossip has forgotten a voter, and knows another server at its address.
fn is_displaced(old: &ServerFacts, newcomer: &ServerFacts) -> bool {
    old.status.is_none() && old.peer.as_ref().is_some_and(|peer| peer.voter && peer.address == newcomer.address)
}

/// Gossip may report a server as failed while it still responds to raft, and vice versa.
fn is_running(server: &ServerFacts) -> bool {
    server.status == Some(Status::Alive) || answers(server)
}

/// Gossip alone moves no server. It may have given the name to a copy, while the original answers Raft.
fn answers_at_gossiped_address(server: &ServerFacts) -> bool {
    answers(server) && server.progress.sender.is_none_or(|sender| sender.to_string() == server.address)
}

pub(super) fn answers(server: &ServerFacts) -> bool {
    server.peer.is_some() && server.progress.silent_ns.is_some_and(|silent| silent < SILENT_NS)
}

#[cfg(test)]
mod tests;
