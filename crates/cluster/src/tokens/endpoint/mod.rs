//! The requests that change ACLs or ask about them.
//!
//! They validate the request against the state, and generate the IDs of new objects before they propose a command.
//!
//! Invariants: everything an endpoint proposes has passed `state::acl::admit`; unauthorized callers are rejected before
//! they learn anything else.

mod auth_method;
mod bootstrap;
mod legacy;
mod login;
mod oidc;
mod policy;
mod question;
mod role;
#[cfg(test)]
mod tests;
mod token;

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::Serialize;
use state::acl::AclCommand;
use state::receipt::Recalled;
use state::{Command, State};

pub use self::auth_method::{AuthMethodDelete, AuthMethodSet, BindingRuleDelete, BindingRuleSet};
pub use self::bootstrap::BootstrapTokens;
pub use self::legacy::LegacyApply;
pub use self::login::{Login, LoginParams, Logout};
pub use self::oidc::{OidcBegin, OidcLogin, OidcMethods};
pub use self::policy::{PolicyDelete, PolicySet};
pub use self::question::{Allowed, AuthorizationRequest, Authorize, Explain, Explained, PolicyResolve, RoleResolve};
pub use self::role::{RoleDelete, RoleSet};
pub use self::token::{TokenClone, TokenDelete, TokenSet, create_agent_token, new_token_ids};
use super::auth_method::Verifier;
use crate::route::calling::decode;
use crate::{Error, LocalServer};

/// What a server keeps about auth methods outside the replicated state.
pub struct AuthMethods {
    server: LocalServer,
    verifier: Verifier,
    /// Held from checking the name of an auth method until it is stored, by replication too.
    pub(crate) names: tokio::sync::Mutex<()>,
}

impl AuthMethods {
    pub(crate) fn new(server: LocalServer) -> Self {
        AuthMethods { server, verifier: Verifier::default(), names: tokio::sync::Mutex::default() }
    }
}

/// Fails unless the caller may modify ACLs.
fn permit_acl_change(server: &LocalServer, may: &dyn Authorizer) -> Result<Arc<State>, Error> {
    permit_acls(server)?;
    may.require(Need::write(Resource::Acl)).map_err(state::Error::from)?;
    Ok(server.state())
}

fn permit_acls(server: &LocalServer) -> Result<(), Error> {
    if server.acls_enabled() { Ok(()) } else { Err(state::Error::failed("ACL support disabled").into()) }
}

/// Whether the token with this accessor id is local to this datacenter.
fn is_local_token(server: &LocalServer, accessor: &str) -> bool {
    server.state().acl_token(accessor).is_some_and(|token| token.local)
}

/// Whether the auth method creates global tokens.
fn has_global_method(server: &LocalServer, name: &str) -> bool {
    server.state().acl_auth_method(name).is_some_and(|method| method.makes_global_tokens())
}

/// Replicates a validated change and returns a state that includes it. A repeat of the request gets the `note`.
async fn change_acls(server: &LocalServer, command: AclCommand, note: impl Serialize) -> Result<Arc<State>, Error> {
    // The endpoint has already authorized the caller. Logins need no permission to create a token.
    let committed = server.commit(Command::Acl(command), &note, &acl::AllowAll);
    committed.await?;
    Ok(server.state())
}

/// The object whose ID is the note of an earlier attempt. The receipt has no copy, which would outlive a deleted secret.
fn stored<T: Clone>(first: &Recalled, find: impl FnOnce(&str) -> Option<Arc<T>>) -> Result<T, Error> {
    let found = find(&decode::<String>(&first.note)?).map(Arc::unwrap_or_clone);
    found.ok_or_else(|| state::Error::failed("the object was deleted right after it was written").into())
}

pub(crate) fn fresh_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
