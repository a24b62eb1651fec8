//! Requests that are more than a query or a command, each with the type that both ends of a call use.
//!
//! Whoever changes access control is checked against the state; what is new is named here, and only then is there a
//! command. Operators ask about the servers and change which of them there are.
//!
//! Always true: what an endpoint proposes was admitted by `state::acl::admit`; who asks may do it, or is refused before
//! anything else is said.
//!
//! Not here: routes and their statuses (`api`), plain reads (they are queries).

mod auth_method;
mod autopilot;
mod bootstrap;
mod feature_gate;
mod intention;
mod legacy;
mod login;
mod policy;
mod question;
mod raft;
mod role;
#[cfg(test)]
mod tests;
mod token;
mod virtual_ip;

use std::future::Future;
use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use state::acl::AclCommand;
use state::{Command, State};

pub use self::auth_method::{AuthMethodDelete, AuthMethodSet, BindingRuleDelete, BindingRuleSet};
pub use self::autopilot::{AutopilotState, HealthReply, ServerHealth, State as ServersState};
pub use self::bootstrap::BootstrapTokens;
pub use self::feature_gate::{FeatureGateChange, FeatureGateSet};
pub use self::legacy::LegacyApply;
pub use self::login::{Login, LoginParams, Logout};
pub use self::policy::{PolicyDelete, PolicySet};
pub use self::question::{
    Allowed, Authorize, Explain, Explained, PolicyResolve, Replication, ReplicationStatus, RoleResolve, Wanted,
};
pub use self::raft::{RaftConfiguration, RaftRead, RaftRemove, RaftServer, TransferLeader, Transferred};
pub use self::role::{RoleDelete, RoleSet};
pub use self::token::{TokenClone, TokenDelete, TokenSet};
use crate::{Error, Server};

/// A request with a method of its own (protocols.md A5, `ACL.*`). Its fields are those of the reference's struct, less
/// the datacenter and the token.
pub trait Endpoint: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    const METHOD: &'static str;
    /// Whether only the leader can do it; else every server can.
    const BY_LEADER: bool = true;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Whether the primary datacenter is to do it, if that is not the one of this server.
    fn is_primary_s(&self, _server: &Server, _may: &dyn Authorizer) -> bool {
        false
    }

    /// Does it on this server.
    fn run(
        self,
        server: &Server,
        may: &Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<Self::Answer, Error>> + Send;
}

impl Server {
    /// Refuses who may not change access control.
    fn permit_acl_change(&self, may: &dyn Authorizer) -> Result<Arc<State>, Error> {
        self.permit_acls()?;
        may.require(Need::write(Resource::Acl)).map_err(state::Error::from)?;
        Ok(self.state())
    }

    fn permit_acls(&self) -> Result<(), Error> {
        if self.acls_enabled() { Ok(()) } else { Err(state::Error::failed("ACL support disabled").into()) }
    }

    /// Whether a token, by its accessor, holds in this datacenter only.
    fn is_local_token(&self, accessor: &str) -> bool {
        self.state().acl_token(accessor).is_some_and(|token| token.local)
    }

    /// Whether the tokens of an auth method hold in all datacenters.
    fn has_global_method(&self, name: &str) -> bool {
        self.state().acl_auth_method(name).is_some_and(|method| method.makes_global_tokens())
    }

    /// Replicates a change that was admitted, and gives the state that has it.
    async fn change_acls(&self, command: AclCommand) -> Result<Arc<State>, Error> {
        // Whoever asked was asked for permission; a login has none, and gets a token all the same.
        self.write(Command::Acl(command), &acl::AllowAll).await?;
        Ok(self.state())
    }
}

fn fresh_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
