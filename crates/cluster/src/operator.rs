//! Operator requests: raft configuration, leadership transfer and server health.
//!
//! Not here: the server-side handlers (`endpoint`).

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use server::RaftServer;
use server::leader::Report;

use crate::endpoint::{AutopilotState, Endpoint, RaftRead, RaftRemove, ServerHealth, TransferLeader};
use crate::{Cluster, Error, Target, had_no_effect};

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
            Err(Error::Unsupported(_) | Error::UnknownMethod(_) | Error::Other(_)) => {
                Ok(self.run(&ServerHealth {}, may).await?.into())
            }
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
