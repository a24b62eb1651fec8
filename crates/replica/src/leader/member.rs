//! The gossip member data that the leader's tasks need.
//!
//! The agent converts them, because this crate does not depend on gossip. Only Consul agents are listed: a plain Serf
//! agent may be in the pool, but is not a node of the datacenter.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use state::Level;

use crate::Configuration;

/// The status of a member in gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Alive,
    /// The member has announced that it is leaving but has not left yet.
    Leaving,
    Left,
    Failed,
}

impl Status {
    /// The name of the status in gossip.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Status::Alive => "alive",
            Status::Leaving => "leaving",
            Status::Left => "left",
            Status::Failed => "failed",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node name, unique in the pool.
    pub name: String,
    /// The node id; empty if the agent has none.
    pub id: String,
    pub address: IpAddr,
    /// The version of its agent.
    pub version: String,
    pub status: Status,
    /// `None` for client agents.
    pub server: Option<ServerMember>,
}

/// Additional data that servers advertise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerMember {
    /// The RPC address.
    pub address: SocketAddr,
    pub grpc_ports: GrpcPorts,
    /// It never votes.
    pub read_replica: bool,
    /// It was started with `-bootstrap`.
    pub bootstrap: bool,
    /// The highest feature level that its version supports.
    pub level: Level,
    /// Curule's own version and commit; empty if it advertises none.
    pub build: String,
    pub admission: Admission,
}

/// A server's gRPC ports. Zero means that it does not serve one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GrpcPorts {
    pub plaintext: u16,
    pub tls: u16,
}

/// Whether a server outside the raft configuration may join the cluster, based on the status it reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Admission {
    /// It has not answered yet.
    #[default]
    Unknown,
    /// It belongs to no cluster.
    New,
    /// It has been a server of this cluster, and still has its log.
    Returning,
    /// It cannot join, for this reason.
    Refused(String),
    /// It is one of Consul's servers in a migration. It belongs in the catalog, but not in Curule's cluster.
    Consul,
    /// It is a server of Consul outside of a migration. It never gets a leader, so it belongs in neither.
    FormerConsul,
}

/// One member for each node id of Curule's servers. Gossip also lists a renamed server under its old name.
pub(super) fn distinct_servers<'a>(members: &'a [Member], configuration: &Configuration) -> Vec<&'a Member> {
    let servers = members.iter().filter_map(|member| Some((member, member.server.as_ref()?)));
    let mut servers: Vec<_> = servers.filter(|(_, server)| server.admission != Admission::Consul).collect();

    servers.sort_by_cached_key(|(member, server)| {
        // An old name that has left must not cost a server its vote while it restarts.
        let presence = match member.status {
            Status::Left => 0,
            Status::Failed => 1,
            Status::Leaving => 2,
            Status::Alive => 3,
        };
        let is_in_place = configuration.peer(&member.id).is_some_and(|peer| peer.address == server.address.to_string());
        (presence, is_in_place)
    });

    let mut best = BTreeMap::new();
    for (member, _) in servers {
        best.insert(member.id.to_ascii_lowercase(), member);
    }
    best.into_values().collect()
}
