//! The tokens of a stream.
//!
//! Invariants: a proxy gets its configuration only with `service:write` on the service that it acts for.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource, Secret};
use agent::Agent;
use cluster::Error;
use tonic::{Code, Status};

/// Checks the proxy's token, and returns the token that its inputs are read with.
///
/// Compat: that is the token of the registration. If that one has been deleted or lacks the permission, it is the
/// proxy's own, so that the proxy keeps getting updates.
pub(crate) async fn authorize(
    agent: &Agent,
    own: &Secret,
    registered: &Secret,
    service: &str,
) -> Result<Secret, Status> {
    let need = Need::write(Resource::Service(service));
    let (own, registered) = (or_default(agent, own), or_default(agent, registered));
    let may = authenticate(agent, &own).await?;
    may.require(need).map_err(|denied| Status::new(Code::PermissionDenied, denied.to_string()))?;
    let is_usable = registered != own && authenticate(agent, &registered).await.is_ok_and(|may| may.allows(need));
    Ok(if is_usable { registered } else { own })
}

pub(crate) async fn authenticate(agent: &Agent, token: &Secret) -> Result<Arc<dyn Authorizer>, Status> {
    agent.authorizer(token).await.map_err(|error| match error {
        error if error.lacks_permission() => Status::new(Code::PermissionDenied, error.to_string()),
        Error::Refused(error) => Status::new(Code::Unauthenticated, format!("unauthenticated: {error}")),
        error => Status::new(Code::Unavailable, format!("error resolving acl token: {error}")),
    })
}

fn or_default(agent: &Agent, token: &Secret) -> Secret {
    if token.is_empty() { agent.with_own_tokens(|own| own.default.clone()) } else { token.clone() }
}
