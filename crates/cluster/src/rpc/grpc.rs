//! What gRPC calls have in common, and the transfer of leadership, which Consul's servers accept only over gRPC.

use acl::Secret;
use net::grpc;
use prost::Message;
use tonic::{Request, Status};

use super::{Remote, TRANSFER_LEADER};
use crate::Error;

/// The metadata with the caller's token.
pub(crate) const TOKEN: &str = "x-consul-token";
pub(crate) const TRANSFER_PATH: &str = "/hashicorp.consul.internal.operator.OperatorService/TransferLeader";

/// The token in the metadata of a request; empty if there is none.
pub fn token<T>(request: &Request<T>) -> Secret {
    request
        .metadata()
        .get(TOKEN)
        .map(|token| Secret::new(String::from_utf8_lossy(token.as_bytes())))
        .unwrap_or_default()
}

/// Namespaces and partitions are features of Consul Enterprise.
pub fn require_default_tenant(namespace: &str, partition: &str) -> Result<(), Status> {
    if [namespace, partition].iter().all(|name| matches!(*name, "" | "default")) {
        return Ok(());
    }
    Err(Status::invalid_argument("namespaces and partitions other than default are not supported"))
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TransferLeaderRequest {
    #[prost(string, tag = "1")]
    pub id: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TransferLeaderResponse {
    #[prost(bool, tag = "1")]
    pub success: bool,
}

impl Remote {
    /// Asks the leader to transfer leadership to the server with this node id, or to the most up-to-date one.
    pub(crate) async fn transfer_leadership(&self, id: Option<&str>) -> Result<(), Error> {
        self.client.versions.require_support(self.address, &TRANSFER_LEADER, &[])?;
        let mut request = Request::new(TransferLeaderRequest { id: id.unwrap_or_default().to_owned() });
        if let Some(token) = self.may.secret().and_then(|token| token.expose().parse().ok()) {
            request.metadata_mut().insert(TOKEN, token);
        }
        let stream =
            self.client.pool.grpc(self.address).await.map_err(|error| Error::Unreachable(error.to_string()))?;
        let calling = grpc::call::<_, TransferLeaderResponse>(stream, TRANSFER_PATH, request);
        tokio::time::timeout(self.client.timeout(), calling).await.map_err(|_| Error::TimedOut)??;
        Ok(())
    }
}
