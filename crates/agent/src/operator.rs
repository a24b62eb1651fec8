//! Operator requests: raft configuration, leadership transfer, server health and gossip keys.
//!
//! Not here: the server-side handlers (`server::endpoint`). The keyring handler is here because the agent owns the
//! gossip pools.

use std::sync::Arc;

use acl::{Access, Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};
use server::endpoint::{AutopilotState, Endpoint, RaftRead, RaftRemove, ServerHealth, TransferLeader};
use server::leader::Report;
use server::rpc::Call;
use server::{Error, RaftServer, Target};

use crate::cluster::{had_no_effect, remote_address};
use crate::pool::{KeyringOperation, KeyringResponse};
use crate::{Agent, Cluster};

impl Cluster {
    /// Raft's configuration as the leader sees it.
    pub async fn raft_configuration(&self, may: &Arc<dyn Authorizer>) -> Result<Vec<RaftServer>, Error> {
        self.permit(Need::read(Resource::Operator), &**may)?;
        Ok(self.run(&RaftRead {}, may).await?.servers)
    }

    /// Removes the server with this node id from raft's configuration.
    pub async fn remove_server(&self, id: String, may: &Arc<dyn Authorizer>) -> Result<(), Error> {
        self.run(&RaftRemove { id, address: String::new() }, may).await.map(drop)
    }

    /// The health of the servers, as the leader sees it.
    pub async fn servers_report(&self, may: &Arc<dyn Authorizer>) -> Result<Report, Error> {
        self.permit(Need::read(Resource::Operator), &**may)?;
        match self.run(&AutopilotState {}, may).await {
            // A refusal for another datacenter arrives as the error of a server.
            Err(Error::Unsupported(_) | Error::Remote(_)) => Ok(self.run(&ServerHealth {}, may).await?.into()),
            state => Ok(state?.into()),
        }
    }

    /// Transfers leadership to the server `id`, or by default to the most up-to-date server.
    pub async fn transfer_leadership(&self, id: Option<&str>, may: &Arc<dyn Authorizer>) -> Result<(), Error> {
        self.permit(Need::write(Resource::Operator), &**may)?;
        self.ask(true, had_no_effect, |target| async move {
            match target {
                Target::Here(server) => {
                    let asked = TransferLeader { id: id.unwrap_or_default().to_owned() };
                    asked.run(&server, may).await.map(drop)
                }
                // Compat: Consul's servers accept this only over gRPC.
                Target::There(address) => self.far().transfer_leadership(address, id, &**may).await,
            }
        })
        .await
    }
}

/// Requests a keyring operation on all pools (`structs.KeyringRequest`).
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct KeyringRequest {
    operation: String,
    key: String,
    relay_factor: u8,
    local_only: bool,
    /// Forwarded from another datacenter, so it applies only to the LAN pool.
    forwarded: bool,
}

/// `structs.KeyringResponses`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct KeyringResponses {
    responses: Vec<KeyringResponse>,
}

impl Agent {
    /// Runs a keyring operation on the WAN pool and on the LAN pools of all datacenters. A client agent is only in one
    /// pool, so it forwards the request to a server.
    pub async fn keyring_everywhere(
        &self,
        operation: KeyringOperation,
        relay_factor: u8,
        local_only: bool,
        may: &dyn Authorizer,
    ) -> Result<Vec<KeyringResponse>, Error> {
        let cluster = self.cluster();
        let is_server = cluster.server().is_some();
        let own = if is_server { self.keyring(operation.clone(), relay_factor, local_only).await } else { Vec::new() };
        if is_server && local_only {
            return Ok(own);
        }
        let (operation, key) = match operation {
            KeyringOperation::List => ("list", String::new()),
            KeyringOperation::Install(key) => ("install", key),
            KeyringOperation::Use(key) => ("use", key),
            KeyringOperation::Remove(key) => ("remove", key),
        };
        let asked =
            KeyringRequest { operation: operation.to_owned(), key, relay_factor, local_only, forwarded: is_server };
        if is_server {
            return Ok(self.keyring_in_other_datacenters(own, &asked, may).await);
        }
        let asked = &asked;
        let ask = |target| async move {
            cluster.far().ask(remote_address(target)?, "Internal.KeyringOperation", asked, may).await
        };
        let answered: KeyringResponses = cluster.ask(true, had_no_effect, ask).await?;
        Ok(answered.responses)
    }

    /// Runs the operation on the LAN pool of every other datacenter and appends the results. An unreachable datacenter
    /// is listed with an error, so that it is not mistaken for a success.
    async fn keyring_in_other_datacenters(
        &self,
        mut responses: Vec<KeyringResponse>,
        asked: &KeyringRequest,
        may: &dyn Authorizer,
    ) -> Vec<KeyringResponse> {
        let federation = self.cluster().server().and_then(|server| server.federation());
        for datacenter in federation.map(|federation| federation.datacenters.names()).unwrap_or_default() {
            let there = &self.cluster().of_datacenter(&datacenter);
            let ask = |target| async move {
                there.far().ask(remote_address(target)?, "Internal.KeyringOperation", asked, may).await
            };
            match there.ask(false, had_no_effect, ask).await {
                Ok(KeyringResponses { responses: answers }) => responses.extend(answers),
                Err(error) => {
                    responses.push(KeyringResponse { datacenter, error: error.to_string(), ..Default::default() });
                }
            }
        }
        responses
    }
}

/// Handles the RPC that [`Agent::keyring_everywhere`] sends from a client agent.
pub(crate) async fn answer_keyring(agent: Agent, call: Call) -> Result<KeyringResponses, Error> {
    let KeyringRequest { operation, key, relay_factor, local_only, forwarded } = call.read()?;
    let access = if operation == "list" { Access::Read } else { Access::Write };
    let need = Need { resource: Resource::Keyring, access };
    let may = &*call.may()?;
    may.require(need).map_err(state::Error::from)?;
    let operation = match operation.as_str() {
        "list" => KeyringOperation::List,
        "install" => KeyringOperation::Install(key),
        "use" => KeyringOperation::Use(key),
        "remove" => KeyringOperation::Remove(key),
        unknown => return Err(Error::Remote(format!("unrecognized keyring operation: {unknown}"))),
    };
    let responses = if forwarded {
        agent.keyring(operation, relay_factor, true).await
    } else {
        agent.keyring_everywhere(operation, relay_factor, local_only, may).await?
    };
    Ok(KeyringResponses { responses })
}
