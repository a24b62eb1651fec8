//! The health of the servers: which of them are healthy, since when, and how many may be lost.
//!
//! A server is healthy if it is alive in gossip, answers the leader, and has nearly all of the log.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use state::Level;
use state::autopilot::Config;
use state::member::Refusal;
use wire::time::GoTime;

use super::TaskContext;
use super::feature_level::Offers;
use super::member::{Admission, Member, ServerMember, Status, distinct_servers};
use crate::digest::Comparison;
use crate::{Moment, Peer, number_of};

/// The leader's view of a server's replication progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub last_index: u64,
    /// How long a response has been overdue, in nanoseconds; `None` if the server never responded to this leader.
    pub silent_ns: Option<i64>,
    /// Where its responses come from, if that is known.
    pub sender: Option<SocketAddr>,
}

/// Everything that is known of a server at one moment.
#[derive(Debug, Clone)]
pub(super) struct ServerFacts {
    /// Its node id.
    pub id: String,
    /// Its node name; empty if gossip does not know it.
    pub name: String,
    pub version: String,
    /// `None` if gossip does not know it.
    pub status: Option<Status>,
    /// The RPC address from gossip, falling back to the raft configuration.
    pub address: String,
    /// Its entry in raft's configuration.
    pub peer: Option<Peer>,
    pub is_leader: bool,
    pub read_replica: bool,
    pub admission: Admission,
    pub progress: Progress,
    pub healthy: bool,
}

impl ServerFacts {
    pub(super) fn votes(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.voter)
    }
}

/// The servers that gossip or raft's configuration know, in the order of their ids.
pub(super) fn servers(look: &TaskContext<'_>, config: &Config) -> Vec<ServerFacts> {
    let members = distinct_servers(look.members, look.servers);
    let known = members.iter().filter_map(|member| Some((*member, member.server.as_ref()?)));
    let bootstraps = known.clone().filter(|(member, server)| server.bootstrap && member.status == Status::Alive);
    let several_bootstrap = bootstraps.count() > 1;
    let mut servers: Vec<ServerFacts> =
        known.map(|(member, server)| of_member(look, member, server, several_bootstrap)).collect();
    for peer in look.servers.peers.values() {
        if !servers.iter().any(|known| known.id.eq_ignore_ascii_case(&peer.id)) {
            servers.push(of_peer(look, peer));
        }
    }
    for server in &mut servers {
        let progress = server.peer.as_ref().and_then(|peer| look.progress.get(&number_of(&peer.id)));
        server.progress = progress.copied().unwrap_or_default();
    }
    let leader_index = servers.iter().find(|server| server.is_leader).map_or(0, |server| server.progress.last_index);
    for server in &mut servers {
        let Progress { last_index, silent_ns, .. } = server.progress;
        let answers = silent_ns.is_some_and(|silent| silent <= config.last_contact_threshold.0);
        let has_kept_up = last_index.saturating_add(config.max_trailing_logs) >= leader_index;
        server.healthy = server.status == Some(Status::Alive) && server.peer.is_some() && answers && has_kept_up;
    }
    servers.sort_by(|one, other| one.id.cmp(&other.id));
    servers
}

fn of_member(look: &TaskContext<'_>, member: &Member, server: &ServerMember, several_bootstrap: bool) -> ServerFacts {
    let is_leader = number_of(&member.id) == look.leader;
    // The setting does no harm unless the server has founded a cluster of its own.
    let is_foreign = matches!(server.admission, Admission::Refused(_));
    let admission = if server.bootstrap && several_bootstrap && is_foreign {
        let reason =
            "Two nodes are in bootstrap mode. Only one node should be in bootstrap mode, not adding Raft peer.";
        Admission::Refused(reason.to_owned())
    } else if server.admission == Admission::FormerConsul {
        Admission::Refused("it runs Consul. Stop it, and disable its unit".to_owned())
    } else if look.servers.keeps_out(look.state, &member.id) {
        Admission::Refused(Refusal::LeftOut(member.name.clone()).to_string())
    } else if server.level < look.state.level() {
        let (supported, needed) = (server.level, look.state.level());
        Admission::Refused(format!("it supports feature level {supported}, and the cluster is at {needed}: upgrade it"))
    } else {
        server.admission.clone()
    };
    ServerFacts {
        id: member.id.clone(),
        name: member.name.clone(),
        version: member.version.clone(),
        status: Some(member.status),
        address: server.address.to_string(),
        peer: look.servers.peer(&member.id).cloned(),
        is_leader,
        read_replica: server.read_replica,
        admission,
        progress: Progress::default(),
        healthy: false,
    }
}

/// A server that gossip does not know. The leader counts as alive even without a gossip pool.
fn of_peer(look: &TaskContext<'_>, peer: &Peer) -> ServerFacts {
    let is_leader = number_of(&peer.id) == look.leader;
    let own = look.settings.node.as_ref().filter(|_| is_leader);
    ServerFacts {
        id: peer.id.clone(),
        name: own.map(|own| own.node.node.clone()).unwrap_or_default(),
        version: own.map(|own| own.version.clone()).unwrap_or_default(),
        status: is_leader.then_some(Status::Alive),
        address: peer.address.clone(),
        peer: Some(peer.clone()),
        is_leader,
        read_replica: false,
        admission: Admission::Unknown,
        progress: Progress::default(),
        healthy: false,
    }
}

/// How many healthy voters may be lost before the cluster has no leader.
pub(super) fn failure_tolerance(servers: &[ServerFacts]) -> usize {
    let voters = servers.iter().filter(|server| server.votes());
    let quorum = voters.clone().count() / 2 + 1;
    voters.filter(|server| server.healthy).count().saturating_sub(quorum)
}

/// When each server's health last changed.
#[derive(Debug, Default)]
pub(super) struct Stability(BTreeMap<String, Since>);

#[derive(Debug, Clone, Copy)]
struct Since {
    healthy: bool,
    at: Moment,
    wall: GoTime,
}

impl Stability {
    pub(super) fn note(&mut self, servers: &[ServerFacts], now: Moment, wall: GoTime) {
        self.0.retain(|id, _| servers.iter().any(|server| server.id == *id));
        for server in servers {
            let healthy = server.healthy;
            let since = self.0.entry(server.id.clone()).or_insert(Since { healthy, at: now, wall });
            if since.healthy != healthy {
                *since = Since { healthy, at: now, wall };
            }
        }
    }

    /// Whether a server has been healthy for this long.
    pub(super) fn is_stable(&self, id: &str, span_ns: i64, now: Moment) -> bool {
        self.0.get(id).is_some_and(|since| since.healthy && now >= since.at.after_ns(span_ns))
    }

    fn wall(&self, id: &str) -> i64 {
        self.0.get(id).map_or(0, |since| since.wall.unix_nanos())
    }
}

/// One server of a report.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ServerReport {
    pub id: String,
    pub name: String,
    pub address: String,
    pub version: String,
    /// The name of its status in gossip; `none` if gossip does not know it.
    pub serf_status: String,
    pub leader: bool,
    pub voter: bool,
    pub read_replica: bool,
    /// How long a response has been overdue, in nanoseconds; `None` if the server never responded.
    pub last_contact: Option<i64>,
    pub last_index: u64,
    pub last_term: u64,
    pub healthy: bool,
    /// Nanoseconds since 1970.
    pub stable_since: i64,
    /// The metadata of its node.
    pub meta: BTreeMap<String, String>,
    pub curule: CuruleReport,
}

/// The part of a server's report that Consul does not have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CuruleReport {
    /// Curule's own version and commit; empty if it advertises none.
    pub build: String,
    /// The highest feature level that it accepts; `None` if it is silent.
    pub max_feature_level: Option<Level>,
    /// `None` if its state was not compared in the last round.
    pub state_digest: Option<Comparison>,
}

impl CuruleReport {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == CuruleReport::default()
    }
}

/// The health of the servers, as operators see it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Report {
    pub healthy: bool,
    pub failure_tolerance: u64,
    /// The servers of raft's configuration, in the order of their ids.
    pub servers: Vec<ServerReport>,
    /// The feature level; `None` if the leader does not report one.
    pub level: Option<Level>,
    /// Why the leader does not add these live servers, by their names. Only the leader's own report has it.
    pub refused: BTreeMap<String, String>,
}

/// The live servers that the leader does not add, each with the reason.
pub(super) fn refused(servers: &[ServerFacts]) -> BTreeMap<String, String> {
    let outside = servers.iter().filter(|server| server.peer.is_none() && server.status == Some(Status::Alive));
    let reasons = outside.filter_map(|server| match &server.admission {
        Admission::Refused(reason) => Some((server.name.clone(), reason.clone())),
        _ => None,
    });
    reasons.collect()
}

pub(super) fn report(
    look: &TaskContext<'_>,
    servers: &[ServerFacts],
    stability: &Stability,
    offers: &Offers,
) -> Report {
    let gossiped = |name: &str| look.members.iter().find(|member| member.name == name)?.server.as_ref();
    let in_raft = servers.iter().filter_map(|server| Some((server, server.peer.as_ref()?)));
    let shown: Vec<ServerReport> = in_raft
        .map(|(server, peer)| ServerReport {
            id: server.id.clone(),
            name: server.name.clone(),
            address: server.address.clone(),
            version: server.version.clone(),
            serf_status: server.status.map_or("none", Status::name).to_owned(),
            leader: server.is_leader,
            voter: peer.voter,
            read_replica: server.read_replica,
            last_contact: server.progress.silent_ns,
            last_index: server.progress.last_index,
            last_term: if server.progress.silent_ns.is_some() { look.last_term } else { 0 },
            healthy: server.healthy,
            stable_since: stability.wall(&server.id),
            meta: look.state.node_by_name(&server.name).and_then(|node| node.meta.clone()).unwrap_or_default(),
            curule: CuruleReport {
                build: gossiped(&server.name).map(|server| server.build.clone()).unwrap_or_default(),
                max_feature_level: offers.accepted_by(number_of(&peer.id), look),
                state_digest: None,
            },
        })
        .collect();
    Report {
        healthy: !shown.is_empty() && shown.iter().all(|server| server.healthy),
        failure_tolerance: u64::try_from(failure_tolerance(servers)).unwrap_or(u64::MAX),
        servers: shown,
        level: Some(look.state.level()),
        refused: refused(servers),
    }
}

#[cfg(test)]
mod tests {
    use state::autopilot::Config;
    use wire::time::GoTime;

    use super::{Stability, report, servers};
    use crate::leader::member::Status;
    use crate::leader::tests::{MILLISECOND, Scene, at, client, id, server};

    #[test]
    fn a_report_tells_healthy_servers_from_others() {
        let mut scene = Scene::with_servers(&["a", "b", "c"]);
        scene.members.push(client("d"));
        let mut stability = Stability::default();
        let mut look = |scene: &Scene, now: i64| {
            let look = scene.look();
            let servers = servers(&look, &Config::default());
            stability.note(&servers, at(now), GoTime::from_unix(now, 0));
            report(&look, &servers, &stability, &Default::default())
        };
        let well = look(&scene, 1);
        assert!(well.healthy && well.failure_tolerance == 1 && well.servers.len() == 3, "{well:?}");
        scene.members[1].status = Status::Failed;
        let ill = look(&scene, 9);
        assert!(!ill.healthy && ill.failure_tolerance == 0, "{ill:?}");
        let failed = ill.servers.iter().find(|server| server.name == "b").unwrap();
        assert_eq!((failed.stable_since, failed.serf_status.as_str()), (9_000_000_000, "failed"));
        // Alive in gossip, and yet it does not answer the leader, or has not kept up.
        scene.members[1].status = Status::Alive;
        scene.progress_of("b").silent_ns = Some(300 * MILLISECOND);
        assert!(!look(&scene, 10).healthy);
        scene.progress_of("b").silent_ns = Some(0);
        scene.progress_of("b").last_index = 1;
        assert!(!look(&scene, 11).healthy);
    }

    #[test]
    fn a_server_that_gossip_does_not_know_is_not_healthy() {
        let mut scene = Scene::with_servers(&["a", "b"]);
        scene.members = vec![server("a")];
        let servers = servers(&scene.look(), &Config::default());
        let unknown = servers.iter().find(|server| server.id == id("b")).unwrap();
        assert_eq!((unknown.status, unknown.healthy), (None, false));
    }
}
