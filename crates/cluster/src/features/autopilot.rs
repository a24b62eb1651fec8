//! The health of the servers, as their leader reports it to other agents.
//!
//! Not here: how health is determined (`replica::leader`).

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use replica::leader::{CuruleReport, Report, ServerReport};
use serde::{Deserialize, Serialize};
use state::Level;
use wire::time::GoTime;

use crate::route::endpoint::Endpoint;
use crate::{Error, LocalServer, MethodSpec};

/// The last contact of a server that was never contacted; the reference counts any negative value as unhealthy.
const NEVER: i64 = -1;
/// `serf.MemberStatus` by number.
const STATUSES: [&str; 5] = ["none", "alive", "leaving", "left", "failed"];

/// Queries the health of the servers.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct AutopilotState {}

impl Endpoint for AutopilotState {
    const SPEC: MethodSpec = MethodSpec::read("Operator.AutopilotState", Level::FIRST).since_consul([1, 9, 0]).exempt();
    type Part = LocalServer;
    type Answer = State;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<State, Error> {
        may.require(Need::read(Resource::Operator)).map_err(state::Error::from)?;
        Ok(server.servers_report().await?.into())
    }
}

/// The same query in the format of older agents.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ServerHealth {}

impl Endpoint for ServerHealth {
    const SPEC: MethodSpec = MethodSpec::read("Operator.ServerHealth", Level::FIRST).exempt();
    type Part = LocalServer;
    type Answer = HealthReply;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<HealthReply, Error> {
        may.require(Need::read(Resource::Operator)).map_err(state::Error::from)?;
        Ok(server.servers_report().await?.into())
    }
}

/// `autopilot.State`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct State {
    healthy: bool,
    failure_tolerance: u64,
    /// By node id.
    servers: BTreeMap<String, ServerState>,
    leader: String,
    voters: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    feature_level: Option<Level>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ServerState {
    server: Server,
    /// `leader`, `voter` or `non-voter`.
    state: String,
    stats: Stats,
    health: Health,
    #[serde(skip_serializing_if = "CuruleReport::is_empty")]
    curule: CuruleReport,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Server {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    address: String,
    node_status: String,
    version: String,
    meta: BTreeMap<String, String>,
    raft_version: i64,
    is_leader: bool,
    node_type: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Stats {
    /// Nanoseconds.
    last_contact: i64,
    last_term: u64,
    last_index: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Health {
    healthy: bool,
    stable_since: GoTime,
}

impl From<Report> for State {
    fn from(told: Report) -> Self {
        let voters = told.servers.iter().filter(|server| server.voter).map(|server| server.id.clone()).collect();
        let leader = told.servers.iter().find(|server| server.leader).map(|server| server.id.clone());
        let servers = told.servers.into_iter().map(|server| {
            let state = match (server.leader, server.voter) {
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "non-voter",
            };
            let stats = Stats {
                last_contact: server.last_contact.unwrap_or(NEVER),
                last_term: server.last_term,
                last_index: server.last_index,
            };
            let health = Health { healthy: server.healthy, stable_since: GoTime::from_unix_nanos(server.stable_since) };
            let described = Server {
                id: server.id.clone(),
                name: server.name,
                address: server.address,
                // Compat: this is the only status that Consul names differently here than in gossip.
                node_status: if server.serf_status == "none" { "unknown".to_owned() } else { server.serf_status },
                version: server.version,
                meta: server.meta,
                raft_version: 3,
                is_leader: server.leader,
                node_type: if server.read_replica { "read-replica" } else { "voter" }.to_owned(),
            };
            (
                server.id,
                ServerState { server: described, state: state.to_owned(), stats, health, curule: server.curule },
            )
        });
        State {
            healthy: told.healthy,
            failure_tolerance: told.failure_tolerance,
            servers: servers.collect(),
            leader: leader.unwrap_or_default(),
            voters,
            feature_level: told.level,
        }
    }
}

impl From<State> for Report {
    fn from(state: State) -> Self {
        let servers =
            state.servers.into_values().map(|ServerState { server, state, stats, health, curule }| ServerReport {
                id: server.id,
                name: server.name,
                address: server.address,
                version: server.version,
                serf_status: if server.node_status == "unknown" { "none".to_owned() } else { server.node_status },
                leader: state == "leader",
                voter: state == "leader" || state == "voter",
                read_replica: server.node_type == "read-replica",
                last_contact: Some(stats.last_contact).filter(|span| *span >= 0),
                last_index: stats.last_index,
                last_term: stats.last_term,
                healthy: health.healthy,
                stable_since: health.stable_since.unix_nanos(),
                meta: server.meta,
                curule,
            });
        Report {
            healthy: state.healthy,
            failure_tolerance: state.failure_tolerance,
            servers: servers.collect(),
            level: state.feature_level,
            ..Report::default()
        }
    }
}

/// `structs.AutopilotHealthReply`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthReply {
    healthy: bool,
    failure_tolerance: u64,
    servers: Vec<OneHealth>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct OneHealth {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    address: String,
    serf_status: usize,
    version: String,
    leader: bool,
    last_contact: i64,
    last_term: u64,
    last_index: u64,
    healthy: bool,
    voter: bool,
    stable_since: GoTime,
}

impl From<HealthReply> for Report {
    fn from(reply: HealthReply) -> Self {
        let servers = reply.servers.into_iter().map(|server| ServerReport {
            id: server.id,
            name: server.name,
            address: server.address,
            serf_status: STATUSES.get(server.serf_status).copied().unwrap_or("none").to_owned(),
            version: server.version,
            leader: server.leader,
            last_contact: Some(server.last_contact).filter(|span| *span >= 0),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy: server.healthy,
            voter: server.voter,
            stable_since: server.stable_since.unix_nanos(),
            ..ServerReport::default()
        });
        let summary =
            Report { healthy: reply.healthy, failure_tolerance: reply.failure_tolerance, ..Report::default() };
        Report { servers: servers.collect(), ..summary }
    }
}

impl From<Report> for HealthReply {
    fn from(told: Report) -> Self {
        let servers = told.servers.into_iter().map(|server| OneHealth {
            id: server.id,
            name: server.name,
            address: server.address,
            serf_status: STATUSES.iter().position(|status| *status == server.serf_status).unwrap_or_default(),
            version: server.version,
            leader: server.leader,
            last_contact: server.last_contact.unwrap_or(NEVER),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy: server.healthy,
            voter: server.voter,
            stable_since: GoTime::from_unix_nanos(server.stable_since),
        });
        HealthReply { healthy: told.healthy, failure_tolerance: told.failure_tolerance, servers: servers.collect() }
    }
}

#[cfg(test)]
mod tests {
    use replica::leader::{Report, ServerReport};

    use super::State;

    #[test]
    fn report_uses_consul_wire_format() {
        let server = |id: &str, leader: bool, last_contact| ServerReport {
            id: id.to_owned(),
            name: format!("node-{id}"),
            serf_status: if leader { "alive" } else { "none" }.to_owned(),
            leader,
            voter: leader,
            read_replica: !leader,
            last_contact,
            stable_since: 1_700_000_000_123_456_789,
            ..ServerReport::default()
        };
        let told = Report {
            healthy: true,
            failure_tolerance: 1,
            level: Some(state::Level::FIRST),
            servers: vec![server("a", true, Some(0)), server("b", false, None)],
            ..Report::default()
        };
        let bytes = wire::msgpack::to_vec(&State::from(told.clone())).unwrap();
        let again: State = wire::msgpack::from_slice(&bytes).unwrap();
        assert_eq!(Report::from(again), told);
    }
}
