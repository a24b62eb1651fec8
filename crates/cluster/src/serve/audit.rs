//! Records the calls that arrive at the RPC port.

use std::net::IpAddr;

use acl::Secret;

use crate::rpc::audit::call::names;
use crate::rpc::audit::{Operation, Protocol, Recording};
use crate::{Audited, Error, LocalServer};

pub(crate) fn audits_calls(server: &LocalServer) -> bool {
    server.client().audit(Protocol::Rpc).is_some()
}

/// Records the start of a call.
pub(crate) async fn audit_call(
    server: &LocalServer,
    method: &str,
    audited: Audited,
    token: &Secret,
    args: &[u8],
    peer: Option<IpAddr>,
) -> Result<Option<Recording>, Error> {
    let audit = server.client().audit(Protocol::Rpc).filter(|_| audited != Audited::Never);
    let Some(audit) = audit else { return Ok(None) };
    let operation = Operation {
        protocol: Protocol::Rpc,
        operation: "call".to_owned(),
        endpoint: method.to_owned(),
        remote_addr: peer.map(|peer| peer.to_string()).unwrap_or_default(),
        query_params: names(audited, args).collect(),
        ..Operation::default()
    };
    audit.begin(operation, server.resolve(token).await).await.map(Some)
}
