//! What the rules look at. Times are Unix seconds.
//!
//! [`AgentFacts`] and its parts travel between versions, so each field has a default that causes no finding, and kinds
//! are text.

use serde::{Deserialize, Serialize};

use crate::Unchecked;

/// One agent's view of its datacenter.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    pub datacenter: String,
    /// The agent that has collected the facts.
    pub node: String,
    /// Its own facts, if it is a client agent. A server is one of `servers`.
    pub client: Option<AgentFacts>,
    /// The servers that gossip knows.
    pub servers: Vec<Server>,
    /// The other client agents that have failed or report a finding.
    pub clients: Vec<Client>,
    /// How many live client agents are too old to report findings.
    pub older_clients: usize,
    /// How many live client agents use each history, by its ID.
    pub agents_by_history: std::collections::BTreeMap<String, usize>,
}

#[derive(Debug, Clone, Default)]
pub struct Server {
    pub id: String,
    pub name: String,
    /// The RPC address.
    pub address: String,
    /// Its address in Raft's configuration, if it has answered only there.
    pub moved_to: Option<String>,
    pub gossip: Gossip,
    /// Such as `Curule 0.9.0`.
    pub version: String,
    /// The highest feature level that it supports; zero for Consul.
    pub level: u64,
    /// `bootstrap_expect`
    pub expected_servers: usize,
    pub is_read_replica: bool,
    pub contact: Contact,
}

/// A member's status in the LAN pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Gossip {
    #[default]
    Alive,
    Failed,
    /// It has left, is leaving, or was removed.
    Left,
}

/// The result of calling a server's RPC port.
#[derive(Debug, Clone, Default)]
pub enum Contact {
    #[default]
    NotCalled,
    Failed(String),
    /// A server with this other node ID has its address.
    Taken(String),
    Answered(Box<Answer>),
}

#[derive(Debug, Clone)]
pub struct Answer {
    /// The node ID of the server that has answered, if it was asked for it.
    pub id: Option<String>,
    /// The address of the leader that it names; empty if it knows none.
    pub leader: String,
    pub clock: Option<Clock>,
    /// Its facts, or why there are none.
    pub facts: Result<AgentFacts, String>,
}

/// A server's clock, compared with that of the collecting agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Clock {
    pub ahead_ms: i64,
    /// Half of the round trip. `ahead_ms` is wrong by at most this.
    pub error_ms: i64,
}

#[derive(Debug, Clone, Default)]
pub struct Client {
    /// `None` if the caller may not read the node.
    pub name: Option<String>,
    pub has_failed: bool,
    /// The codes of the findings that it reports about itself.
    pub codes: Vec<String>,
}

/// What an agent knows about itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AgentFacts {
    /// By its own clock, which is the one that decides whether it accepts a certificate or a token.
    pub now: i64,
    pub process: Process,
    pub certificates: Vec<Certificate>,
    pub tokens: Vec<Token>,
    /// What it could not find out. The rules fill in the node.
    pub unchecked: Vec<Unchecked>,
    pub server: Option<ServerFacts>,
}

/// What an agent has noticed while it ran.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Process {
    /// The error is left out, because it may quote a secret of the configuration.
    pub has_failed_reload: bool,
    /// The destinations of the log that take no lines.
    pub blocked_logs: Vec<String>,
    /// Why it cannot store services and checks, or only slowly; empty if it can.
    pub storage_fault: String,
    /// How many of its last 32 answered probes needed more than their first ping.
    pub late_probes: u32,
    /// Describes the live agents that have the name of another member, or this one's node ID.
    pub doubles: Vec<String>,
    /// Why this member of a managed cluster cannot fetch its certificate and keys; empty if it can.
    pub renewal_fault: String,
    /// A client agent answers discovery reads from its memory.
    pub answers_offline: bool,
    /// Why this client agent does not use the servers that run; empty if it does.
    pub server_refusal: String,
    pub saved_answers_age_seconds: Option<u64>,
    /// Why this client agent cannot save its answers; empty if it can.
    pub saved_answers_fault: String,
    pub check_runs: CheckRuns,
}

/// The runs of health checks in the last half minute.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CheckRuns {
    pub all: u64,
    pub late: u64,
    /// Those that were late because of the limit of open files.
    pub without_files: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Certificate {
    /// Says which one it is, as the subject of a sentence.
    pub name: String,
    pub not_before: i64,
    pub not_after: i64,
    /// Whether the mesh's CA has issued it. Otherwise an operator replaces it.
    pub is_of_mesh: bool,
}

/// One of `acl.tokens`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Token {
    /// Says which one it is, as the subject of a sentence.
    pub name: String,
    /// It does not exist, or has expired.
    pub is_rejected: bool,
    /// A permission that it needs and does not have; empty if there is none.
    pub lacks: String,
    pub created: i64,
    pub expires: Option<i64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServerFacts {
    /// Whether it leads Curule's servers.
    pub leads: bool,
    /// Whether it refuses reads because it has not caught up.
    pub is_catching_up: bool,
    /// Whether it has not heard from its leader for a while. A non-voter still names the leader then.
    pub is_cut_off: bool,
    pub is_migrating: bool,
    /// Whether it makes backups when it leads. `None` if it does not say.
    pub has_backups: Option<bool>,
    /// Raft's configuration.
    pub peers: Vec<Peer>,
    pub troubles: Vec<Trouble>,
    /// Its own history and those that it has met. Empty if it has met none.
    pub histories: Vec<History>,
    /// `None` unless it leads and the caller may see them.
    pub leader: Option<LeaderFacts>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Peer {
    pub id: String,
    pub address: String,
    pub is_voter: bool,
}

/// A `replica::History`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct History {
    pub id: String,
    /// The RPC address of a server that has it.
    pub server: String,
    pub voters: usize,
    pub has_leader: bool,
    pub has_own_writes: bool,
}

/// A `server::Trouble`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Trouble {
    pub kind: String,
    /// The RPC address of the other server, if it concerns one.
    pub peer: String,
    pub cause: String,
}

/// What only the leader knows, or what is the same on all servers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LeaderFacts {
    pub level: u64,
    pub followers: Vec<Follower>,
    /// Why it does not add these servers, by their names.
    pub refused_servers: std::collections::BTreeMap<String, String>,
    /// Those in the replicated state.
    pub certificates: Vec<Certificate>,
    pub backups: Vec<Backup>,
    pub replications: Vec<Replication>,
    pub datacenters: Vec<Datacenter>,
    pub peerings: Vec<Peering>,
    pub gateways: Gateways,
    pub unattended_checks: UnattendedChecks,
    pub unsynced_agents: UnsyncedAgents,
    pub members: Members,
}

/// The members of a managed cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Members {
    /// The listed servers, whether they run or not.
    pub servers: usize,
    /// The node IDs of the expelled servers.
    pub expelled_servers: Vec<String>,
    /// The names of the servers that a recovery has left out.
    pub left_out_servers: Vec<String>,
    /// The client agents outside of groups, and how many client agents of any kind run.
    pub lasting_clients: usize,
    pub running_clients: usize,
    /// How many run without having renewed their certificates in time, and some that the caller may read.
    pub overdue: usize,
    pub overdue_names: Vec<String>,
    /// The groups whose last invitation ends soon, and when.
    pub ending_groups: std::collections::BTreeMap<String, i64>,
    pub stalled_groups: Vec<StalledGroup>,
    /// Those of the last minutes, the newest first.
    pub refused_joins: Vec<RefusedJoin>,
}

/// A group whose invitation is used up, or names no server that is left.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StalledGroup {
    pub group: String,
    pub invitation: String,
    pub is_used_up: bool,
}

/// A text is empty if it is not known, or if the caller may not read it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RefusedJoin {
    pub node: String,
    pub invitation: String,
    pub group: String,
    pub reason: String,
}

/// The agents that gossip, but cannot bring the catalog up to date.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnsyncedAgents {
    pub count: usize,
    /// Some of those that the caller may read.
    pub names: Vec<String>,
}

/// The external checks that no agent runs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnattendedChecks {
    pub count: usize,
    /// Names one that the caller may read.
    pub example: Option<String>,
    /// Agents offer to run the checks, but the leader leaves them to this service.
    pub left_to: Option<String>,
}

/// A server as autopilot sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Follower {
    pub id: String,
    pub is_unhealthy: bool,
    pub entries_behind: u64,
    /// The tables in which its state differs from that of the others.
    pub differences: Vec<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Backup {
    pub target: String,
    pub interval_seconds: u64,
    /// That of the newest backup which is known to restore. Empty if there is none.
    pub name: String,
    /// Without such a backup, the time since the server started.
    pub age_seconds: u64,
    pub error: String,
    pub prune_error: String,
}

impl Backup {
    /// Whether two intervals have passed without a good backup.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        // One second more, because both numbers are rounded down.
        self.age_seconds > self.interval_seconds.saturating_mul(2).saturating_add(1)
    }
}

/// Data that is copied from another datacenter.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Replication {
    /// A table, or the prefix of a mirror.
    pub name: String,
    pub source: String,
    pub is_mirror: bool,
    pub lag_seconds: u64,
    pub error: String,
}

/// Another datacenter in the WAN pool.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Datacenter {
    pub name: String,
    /// Why it cannot answer requests; empty if it can.
    pub error: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Peering {
    /// `None` if the caller may not read peerings.
    pub name: Option<String>,
    /// It was established, and has no stream now.
    pub is_disconnected: bool,
    /// One side has refused the other's last update.
    pub has_refusal: bool,
    pub is_terminated: bool,
}

/// The mesh gateways of this datacenter.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Gateways {
    pub registered: usize,
    /// Those without a critical check.
    pub healthy: usize,
    /// The healthy ones that expose the servers.
    pub for_servers: usize,
    pub carry_federation: bool,
    pub carry_peerings: bool,
}
