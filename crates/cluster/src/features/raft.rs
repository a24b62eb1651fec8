//! The servers in raft's configuration: listing them, removing one, and transferring leadership.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};
use server::RaftServer;
use state::Level;
use wire::rpc::Empty;

use crate::route::endpoint::Endpoint;
use crate::rpc::audit::{Object, either};
use crate::{Error, LocalServer, MethodSpec};

/// Raft's configuration (`structs.RaftConfigurationResponse`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftConfiguration {
    pub servers: Vec<RaftServer>,
    /// Always zero, as in Consul.
    pub index: u64,
}

/// Queries raft's configuration. Only the leader knows how much of the log the other servers have.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftRead {
    /// Any server answers, with its own configuration.
    pub allow_stale: bool,
}

impl Endpoint for RaftRead {
    const SPEC: MethodSpec = MethodSpec::query("Operator.RaftGetConfiguration", Level::FIRST).exempt();
    type Part = LocalServer;
    type Answer = RaftConfiguration;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<RaftConfiguration, Error> {
        may.require(Need::read(Resource::Operator)).map_err(state::Error::from)?;
        let mut servers = if self.allow_stale && !server.is_leader() {
            server.raft_configuration()
        } else {
            server.servers().await?
        };

        let state = server.state();
        for server in servers.iter_mut().filter(|server| server.node.is_empty()) {
            // Compat: Consul's placeholder for a server that is not in the gossip pool.
            server.node = state.node_by_id(&server.id).map_or("(unknown)", |node| &node.node).to_owned();
        }
        Ok(RaftConfiguration { servers, index: 0 })
    }
}

/// Removes a server from raft's configuration, by its address unless an id is given (`structs.RaftRemovePeerRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftRemove {
    #[serde(rename = "ID")]
    pub id: String,
    pub address: String,
}

impl Endpoint for RaftRemove {
    const SPEC: MethodSpec = MethodSpec::write("Operator.RaftRemovePeerByID", Level::FIRST).exempt();
    type Part = LocalServer;
    type Answer = Empty;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("server", either(&self.id, &self.address)))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Empty, Error> {
        may.require(Need::write(Resource::Operator)).map_err(state::Error::from)?;
        let mut servers = server.raft_configuration().into_iter();
        let (what, which, found) = if self.id.is_empty() {
            ("address", &self.address, servers.find(|server| server.address == self.address))
        } else {
            ("id", &self.id, servers.find(|server| server.id == self.id))
        };
        let fault = || state::Error::failed(format!("{what} {which:?} was not found in the Raft configuration"));
        server.dismiss_peer(&found.ok_or_else(fault)?.id).await?;
        Ok(Empty {})
    }
}

/// Transfers leadership to the server with this node id, or to the most up-to-date one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TransferLeader {
    #[serde(rename = "ID")]
    pub id: String,
}

/// Whether leadership was handed over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Transferred {
    pub success: bool,
}

impl Endpoint for TransferLeader {
    const SPEC: MethodSpec = crate::rpc::TRANSFER_LEADER;
    type Part = LocalServer;
    type Answer = Transferred;

    fn object(&self) -> Option<Object> {
        Some(Object::new("transfer-leader", "server", &self.id))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Transferred, Error> {
        may.require(Need::write(Resource::Operator)).map_err(state::Error::from)?;
        let id = Some(self.id.as_str()).filter(|id| !id.is_empty());
        if let Some(id) = id
            && !server.raft_configuration().iter().any(|server| server.id == id)
        {
            return Err(state::Error::failed(format!("Could not find address for server id {id}")).into());
        }
        server.transfer_leadership(id).await?;
        Ok(Transferred { success: true })
    }
}
