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
use state::acl::AclCommand;
use state::{Command, State};

pub use self::auth_method::{AuthMethodDelete, AuthMethodSet, BindingRuleDelete, BindingRuleSet};
pub use self::bootstrap::BootstrapTokens;
pub use self::legacy::LegacyApply;
pub use self::login::{Login, LoginParams, Logout};
pub use self::oidc::{OidcBegin, OidcLogin, OidcMethods};
pub use self::policy::{PolicyDelete, PolicySet};
pub use self::question::{
    Allowed, AuthorizationRequest, Authorize, Explain, Explained, PolicyResolve, Replication, ReplicationStatus,
    RoleResolve,
};
pub use self::role::{RoleDelete, RoleSet};
pub use self::token::{TokenClone, TokenDelete, TokenSet};
use crate::{Error, LocalServer};

impl LocalServer {
    /// Fails unless the caller may modify ACLs.
    fn permit_acl_change(&self, may: &dyn Authorizer) -> Result<Arc<State>, Error> {
        self.permit_acls()?;
        may.require(Need::write(Resource::Acl)).map_err(state::Error::from)?;
        Ok(self.state())
    }

    fn permit_acls(&self) -> Result<(), Error> {
        if self.acls_enabled() { Ok(()) } else { Err(state::Error::failed("ACL support disabled").into()) }
    }

    /// Whether the token with this accessor id is local to this datacenter.
    fn is_local_token(&self, accessor: &str) -> bool {
        self.state().acl_token(accessor).is_some_and(|token| token.local)
    }

    /// Whether the auth method creates global tokens.
    fn has_global_method(&self, name: &str) -> bool {
        self.state().acl_auth_method(name).is_some_and(|method| method.makes_global_tokens())
    }

    /// Replicates a validated change and returns a state that includes it.
    async fn change_acls(&self, command: AclCommand) -> Result<Arc<State>, Error> {
        // The endpoint has already authorized the caller. Logins need no permission to create a token.
        self.write(Command::Acl(command), &acl::AllowAll).await?;
        Ok(self.state())
    }
}

pub(crate) fn fresh_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
