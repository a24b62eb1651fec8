//! Operator requests: raft configuration, leadership transfer and server health.
//!
//! Not here: the server-side handlers (`features`).

use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use server::leader::Report;
use server::{RaftServer, ReadMode};
use tokio::time::timeout;
use wire::msgpack;

use crate::features::autopilot::{AutopilotState, ServerHealth};
use crate::features::raft::{RaftConfiguration, RaftRead, RaftRemove, TransferLeader};
use crate::route::call::{Attempt, Request};
use crate::route::calling::decode;
use crate::route::endpoint::Endpoint;
use crate::{Cluster, Error};

/// The leader that a server names may be gone.
const LEADER_WAIT: Duration = Duration::from_millis(500);

impl Cluster {
    /// Raft's configuration as the leader sees it.
    pub async fn raft_configuration(&self, may: &Arc<dyn Authorizer>) -> Result<Vec<RaftServer>, Error> {
        Ok(self.run(&RaftRead::default(), may).await?.servers)
    }

    /// Raft's configuration as any other server sees it. The leader's has more details, so it is preferred.
    pub async fn stale_raft_configuration(&self, may: &Arc<dyn Authorizer>) -> Result<Vec<RaftServer>, Error> {
        let attempt = |attempt| async move {
            let args = msgpack::to_vec(&RaftRead { allow_stale: true });
            Attempt::remote(attempt)?.send_with_token(&RaftRead::SPEC, args).await
        };
        let request = Request { mode: ReadMode::Stale, ..Request::new(&RaftRead::SPEC, may) };
        let RaftConfiguration { servers, .. } = decode(&self.call(request, attempt).await?)?;

        if servers.iter().any(|server| server.leader)
            && let Ok(Ok(of_leader)) = timeout(LEADER_WAIT, self.raft_configuration(may)).await
        {
            return Ok(of_leader);
        }
        Ok(servers)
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
