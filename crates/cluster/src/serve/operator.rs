//! Operator requests: raft configuration, leadership transfer and server health.
//!
//! Not here: the server-side handlers (`features`).

use std::sync::Arc;

use acl::Authorizer;
use server::RaftServer;
use server::leader::Report;

use crate::features::autopilot::{AutopilotState, ServerHealth};
use crate::features::raft::{RaftRead, RaftRemove, TransferLeader};
use crate::route::call::{Attempt, Request};
use crate::route::endpoint::Endpoint;
use crate::{Cluster, Error};

impl Cluster {
    /// Raft's configuration as the leader sees it.
    pub async fn raft_configuration(&self, may: &Arc<dyn Authorizer>) -> Result<Vec<RaftServer>, Error> {
        Ok(self.run(&RaftRead {}, may).await?.servers)
    }

    /// Removes the server with this node id from raft's configuration.
    pub async fn remove_server(&self, id: String, may: &Arc<dyn Authorizer>) -> Result<(), Error> {
        self.run(&RaftRemove { id, address: String::new() }, may).await.map(drop)
    }

    /// The health of the servers, as the leader sees it.
    pub async fn servers_report(&self, may: &Arc<dyn Authorizer>) -> Result<Report, Error> {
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
        let request = &TransferLeader { id: id.unwrap_or_default().to_owned() };
        let attempt = |attempt| async move {
            match attempt {
                Attempt::Here(server, may) => server.run(request.clone(), server, &may).await.map(drop),
                // Compat: Consul's servers accept this only over gRPC.
                Attempt::There(remote) => remote.transfer_leadership(id).await,
            }
        };
        self.call(Request::new(&TransferLeader::SPEC, may), attempt).await
    }
}
