//! Quorum, and the servers that are missing, behind or of another version.

use std::collections::{BTreeMap, BTreeSet};

use crate::facts::{Contact, Facts, Gossip, Peer, Server, ServerFacts};
use crate::kinds::{
    GOSSIP_BLOCKED, NO_LEADER, NO_SERVERS, QUORUM_LOST, SERVER_BEHIND, SERVER_DOWN, SERVER_NOT_MEMBER,
    SERVER_UNREACHABLE, SEVERAL_LEADERS, TOO_FEW_SERVERS, VERSIONS_DIFFER,
};
use crate::{Finding, Report};

const OWN_FACTS: &str = "disk, certificates and tokens";

impl Facts {
    /// Raft's configuration: that of the leader, or else the largest that a server has. `None` if none has told it.
    fn peers(&self) -> Option<&[Peer]> {
        let all = self.servers.iter().filter_map(Server::facts);
        all.max_by_key(|facts| (facts.leads, facts.peers.len())).map(|facts| facts.peers.as_slice())
    }

    /// The node IDs of the voters. Gossip stands in for Raft's configuration if that is not known.
    fn voters(&self) -> Vec<&str> {
        match self.peers() {
            Some(peers) => peers.iter().filter(|peer| peer.is_voter).map(|peer| peer.id.as_str()).collect(),
            None => {
                let votes = |server: &&Server| server.gossip != Gossip::Left && !server.is_read_replica;
                self.servers.iter().filter(votes).map(|server| server.id.as_str()).collect()
            }
        }
    }

    fn has_expelled(&self, server: &Server) -> bool {
        let mut leaders = self.servers.iter().filter_map(|server| server.facts()?.leader.as_ref());
        leaders.any(|leader| leader.members.expelled_servers.iter().any(|id| id.eq_ignore_ascii_case(&server.id)))
    }

    pub(super) fn has_leader(&self) -> bool {
        // A read replica names its last leader for ever.
        let is_witness = |server: &&Server| server.facts().map_or(!server.is_read_replica, |facts| !facts.is_cut_off);
        self.servers.iter().filter(is_witness).filter_map(Server::answer).any(|answer| !answer.leader.is_empty())
    }
}

fn is_up(server: &Server) -> bool {
    match server.contact {
        Contact::Answered(_) => true,
        Contact::Failed(_) | Contact::Taken(_) => false,
        Contact::NotCalled => server.gossip == Gossip::Alive,
    }
}

fn is_among(peers: &[Peer], server: &Server) -> bool {
    peers.iter().any(|peer| peer.id.eq_ignore_ascii_case(&server.id))
}

fn names(facts: &Facts, is_wanted: impl Fn(&Server) -> bool) -> Vec<&str> {
    facts.servers.iter().filter(|server| is_wanted(server)).map(|server| server.name.as_str()).collect()
}

pub(super) fn check_quorum(facts: &Facts, report: &mut Report) {
    if facts.servers.is_empty() {
        return report.add(&NO_SERVERS, "", "this agent knows no server; it may not have joined");
    }
    if facts.servers.iter().all(|server| server.answer().is_none()) {
        return report.add(&NO_SERVERS, "", "none of the known servers answers this agent");
    }
    let voters = facts.voters();
    let up = voters.iter().filter(|id| facts.server(id).is_some_and(is_up)).count();
    let (count, majority) = (voters.len(), voters.len() / 2 + 1);
    if facts.has_leader() {
        check_leaders(facts, report);
        check_size(facts, count, report);
    } else if voters.is_empty() {
        report.add(&NO_LEADER, "", "the servers have not formed a cluster yet");
    } else if up < majority {
        report.add(&QUORUM_LOST, "", format!("{up} of {count} voters answer, and {majority} are needed"));
    } else {
        report.add(&NO_LEADER, "", format!("{up} of {count} voters answer, but they have elected no leader"));
    }
}

fn check_leaders(facts: &Facts, report: &mut Report) {
    let leaders = names(facts, |server| server.facts().is_some_and(|facts| facts.leads));
    if leaders.len() > 1 {
        report.add(&SEVERAL_LEADERS, "", format!("each of these says that it leads: {}", leaders.join(", ")));
    }
}

/// Autopilot removes a failed server, and this finding is then its only trace.
fn check_size(facts: &Facts, voters: usize, report: &mut Report) {
    let alive = facts.servers.iter().filter(|server| server.gossip == Gossip::Alive && is_up(server));
    let expected = alive.map(|server| server.expected_servers).max().unwrap_or(0);
    let leaders = facts.servers.iter().filter_map(|server| server.facts()?.leader.as_ref());
    let listed = leaders.map(|leader| leader.members.servers).max().unwrap_or(0);

    let mut cause = match voters {
        _ if facts.is_migrating() => return,
        // Only a server without data has told its configuration.
        0 => return,
        2 => "there are 2 voters, so the cluster survives no further failure".to_owned(),
        1 if listed > 1 => format!("the cluster has {listed} servers as members, but only one of them votes"),
        _ if voters < expected => format!("bootstrap_expect is {expected}, but the number of voters is {voters}"),
        _ => return,
    };
    let left = names(facts, |server| server.gossip == Gossip::Left);
    if !left.is_empty() {
        cause = format!("{cause}; these servers have left or were removed: {}", left.join(", "));
    }

    let is_waiting = |server: &Server| {
        let has_no_vote = |peer: &Peer| peer.id.eq_ignore_ascii_case(&server.id) && !peer.is_voter;
        is_up(server) && !server.is_read_replica && facts.peers().unwrap_or_default().iter().any(has_no_vote)
    };
    let waiting = names(facts, is_waiting);
    if !waiting.is_empty() {
        cause = format!("{cause}; these servers run, and vote once they are stable: {}", waiting.join(", "));
    }
    report.add(&TOO_FEW_SERVERS, "", cause);
}

pub(super) fn check_contacts(facts: &Facts, report: &mut Report) {
    let peers = facts.peers().unwrap_or_default();
    for server in &facts.servers {
        let Server { name, address, .. } = server;
        match (server.gossip, &server.contact) {
            // Gossip needs some time to give it up.
            _ if facts.has_expelled(server) && !is_among(peers, server) => continue,
            (Gossip::Left, _) if !is_among(peers, server) => continue,
            (Gossip::Left, _) => report.add(&SERVER_DOWN, name, "it has left, but is still in the Raft configuration"),
            (_, Contact::Taken(id)) => {
                report.add(&SERVER_DOWN, name, format!("another server answers at {address}, with the node ID {id}"));
            }
            (Gossip::Failed, Contact::Answered(_)) => {
                report.add(&GOSSIP_BLOCKED, name, format!("gossip has declared it failed, but {address} answers"));
            }
            (Gossip::Failed, Contact::NotCalled) => report.add(&SERVER_DOWN, name, "gossip has declared it failed"),
            (Gossip::Failed, Contact::Failed(error)) => {
                let cause = format!("gossip has declared it failed, and a call to {address} fails: {error}");
                report.add(&SERVER_DOWN, name, cause);
            }
            (Gossip::Alive, Contact::Failed(error)) => {
                let cause =
                    format!("it is alive in gossip, but a call from {} to {address} fails: {error}", facts.node);
                report.add(&SERVER_UNREACHABLE, name, cause);
            }
            (Gossip::Alive, Contact::NotCalled | Contact::Answered(_)) => {}
        }
        match server.answer().map(|answer| &answer.facts) {
            Some(Ok(_)) => {}
            Some(Err(reason)) => report.skip(name, OWN_FACTS, reason),
            None => report.skip(name, OWN_FACTS, "it has not answered"),
        }
    }
    for peer in peers.iter().filter(|peer| facts.server(&peer.id).is_none()) {
        let cause = format!("server {} is in the Raft configuration, but gossip does not know it", peer.id);
        report.add(&SERVER_DOWN, &peer.address, cause);
    }
}

/// Call it after [`check_contacts`].
pub(super) fn check_tolerance(facts: &Facts, report: &mut Report) {
    let voters = facts.voters();
    let up = voters.iter().filter(|id| facts.server(id).is_some_and(is_up)).count();
    if !facts.has_leader() || facts.server_refusal().is_some() || up != voters.len() / 2 + 1 || up == voters.len() {
        return;
    }

    let is_missing = |finding: &&mut Finding| [SERVER_DOWN.code, SERVER_UNREACHABLE.code].contains(&&*finding.code);
    for finding in report.findings.iter_mut().filter(is_missing) {
        let count = voters.len();
        finding.cause =
            format!("{}. With {up} of {count} voters, the cluster survives no further failure", finding.cause);
    }
}

/// The servers that answer, but do not follow the leader.
pub(super) fn check_followers(facts: &Facts, report: &mut Report) {
    if !facts.has_leader() || facts.is_migrating() {
        return;
    }
    let mut leaders = facts.servers.iter().filter_map(Server::facts).filter(|facts| facts.leads);
    // With two clusters, only the operator can say which servers are the foreign ones.
    let (leader, None) = (leaders.next(), leaders.next()) else { return };
    for server in facts.servers.iter().filter(|server| server.gossip == Gossip::Alive) {
        let Some(answer) = server.answer().filter(|_| !report.explains_lag_of(&server.name)) else { continue };
        let says = |is_so: fn(&ServerFacts) -> bool| server.facts().is_some_and(is_so);
        if let Some(leader) = leader.filter(|leader| !is_among(&leader.peers, server)) {
            let reason = leader.leader.as_ref().and_then(|facts| facts.refused_servers.get(&server.name));
            let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
            report.add(
                &SERVER_NOT_MEMBER,
                &server.name,
                format!("it is alive, but the leader has not added it{reason}"),
            );
        } else if answer.leader.is_empty() || says(|facts| facts.is_cut_off) {
            report.add(&SERVER_BEHIND, &server.name, "the cluster has a leader, but this server does not hear from it");
        } else if says(|facts| facts.is_catching_up) {
            report.add(&SERVER_BEHIND, &server.name, "it has not caught up with the leader, and serves no reads");
        }
    }
}

pub(super) fn check_versions(facts: &Facts, report: &mut Report) {
    let mut by_version = BTreeMap::<&str, BTreeSet<&str>>::new();
    for server in facts.servers.iter().filter(|server| server.gossip == Gossip::Alive) {
        by_version.entry(&server.version).or_default().insert(&server.name);
    }
    if by_version.len() > 1 && !facts.is_migrating() {
        let describe = |(version, names)| format!("{version} on {}", Vec::<&str>::from_iter(names).join(", "));
        report.add(&VERSIONS_DIFFER, "", by_version.into_iter().map(describe).collect::<Vec<_>>().join("; "));
    }
}
