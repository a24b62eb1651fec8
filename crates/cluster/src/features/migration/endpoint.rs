//! The RPC method behind `/v1/operator/migration`. It goes to the leader of Curule's servers, and is never relayed.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource, Secret};
use serde::{Deserialize, Serialize};
use state::Level;

use super::Status;
use crate::route::endpoint::Endpoint;
use crate::{Error, LocalServer, MethodSpec};

/// The commands of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    Follow,
    Compare,
    Reload,
    TakeOver,
    RollBack,
    Finish,
}

impl Action {
    /// The word in routes and commands.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Action::Follow => "follow",
            Action::Compare => "compare",
            Action::Reload => "reload",
            Action::TakeOver => "take-over",
            Action::RollBack => "roll-back",
            Action::Finish => "finish",
        }
    }
}

/// The checks that an operator overrides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MigrationOptions {
    pub allow_untested_version: bool,
    pub accept_differing_answers: bool,
    pub keep_consul_state: bool,
    pub accept_losses: bool,
    pub end_feed_now: bool,
}

/// Starts an action, if there is one, and returns the status.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MigrationRequest {
    pub action: Option<Action>,
    pub options: MigrationOptions,
    /// Another server has taken this one for the leader.
    pub is_forwarded: bool,
}

impl Endpoint for MigrationRequest {
    /// It resolves the token itself, also while Consul has no leader.
    const SPEC: MethodSpec = MethodSpec::read("Operator.Migration", Level::MIGRATION)
        .sent_to_older_servers()
        .on_any_server()
        .exempt()
        .without_token()
        .never_relayed();
    type Answer = Status;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Status, Error> {
        server.migrate(self, &may.secret().cloned().unwrap_or_default()).await
    }
}

impl LocalServer {
    /// Needs a management token.
    pub async fn migrate(&self, request: MigrationRequest, token: &Secret) -> Result<Status, Error> {
        let is_cut_off = self.relays() && self.has_caught_up() && self.consul_leader().is_none();
        let may = if is_cut_off { self.authorizer(token.expose())? } else { self.resolve(token).await? };
        for resource in [Resource::Acl, Resource::Operator] {
            may.require(Need::write(resource)).map_err(state::Error::from)?;
        }
        let leads = self.position().borrow().leads_raft();
        if !leads {
            let leader = self.leader().filter(|leader| !request.is_forwarded && leader.id != self.node_id());
            let address = leader.and_then(|leader| self.address_of(&leader).parse().ok()).ok_or(Error::NoLeader)?;
            let request = MigrationRequest { is_forwarded: true, ..request };
            return self.remote(address, token).ask(&MigrationRequest::SPEC, &request).await;
        }
        if let Some(action) = request.action {
            self.start_operation(action, request.options, token.clone())?;
        }
        self.migration_status().await
    }
}
