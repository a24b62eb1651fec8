//! The tokens of a stream.
//!
//! Invariants: a proxy gets its configuration only with `service:write` on the service that it acts for.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource, Secret};
use agent::Agent;
use cluster::Error;
use tonic::{Code, Status};

/// Checks the proxy's token. Returns the token that its inputs are read with, and the permissions of that token.
///
/// Compat: that is the token of the registration. If there is none, or it has been deleted or lacks the permission, it
/// is the proxy's own, so that the proxy keeps getting updates.
pub(crate) async fn authorize(
    agent: &Agent,
    own: &Secret,
    registered: Option<&Secret>,
    service: &str,
) -> Result<(Secret, Arc<dyn Authorizer>), Status> {
    let (need, own) = (Need::write(Resource::Service(service)), or_default(agent, own));
    let may = authenticate(agent, &own).await?;
    may.require(need).map_err(|denied| Status::new(Code::PermissionDenied, denied.to_string()))?;
    if let Some(registered) = registered.map(|token| or_default(agent, token)).filter(|token| *token != own)
        && let Some(may) = agent.authorizer(&registered).await.ok().filter(|may| may.allows(need))
    {
        return Ok((registered, may));
    }
    Ok((own, may))
}

pub(crate) async fn authenticate(agent: &Agent, token: &Secret) -> Result<Arc<dyn Authorizer>, Status> {
    let resolved = match (agent.authorizer(token).await, agent.cluster().server()) {
        // The proxy may have logged in a moment ago.
        (Err(Error::Refused(_)), Some(server)) => server.resolve_newest(token).await,
        (resolved, _) => resolved,
    };
    resolved.map_err(|error| match error {
        error if error.lacks_permission() => Status::new(Code::PermissionDenied, error.to_string()),
        Error::Refused(error) => Status::new(Code::Unauthenticated, format!("unauthenticated: {error}")),
        error => Status::new(Code::Unavailable, format!("error resolving acl token: {error}")),
    })
}

fn or_default(agent: &Agent, token: &Secret) -> Secret {
    if token.is_empty() { agent.with_own_tokens(|own| own.default.clone()) } else { token.clone() }
}
