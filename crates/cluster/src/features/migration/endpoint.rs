//! The RPC method behind `/v1/operator/migration`. It goes to the leader of Curule's servers, and is never relayed.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource, Secret};
use serde::{Deserialize, Serialize};
use state::Level;

use super::{Migration, Status};
use crate::route::endpoint::Endpoint;
use crate::{Error, MethodSpec};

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
    type Part = Arc<Migration>;
    type Answer = Status;

    async fn run(self, migration: &Arc<Migration>, may: &Arc<dyn Authorizer>) -> Result<Status, Error> {
        migration.migrate(self, &may.secret().cloned().unwrap_or_default()).await
    }
}

impl Migration {
    /// Needs a management token.
    pub async fn migrate(self: &Arc<Self>, request: MigrationRequest, token: &Secret) -> Result<Status, Error> {
        let is_cut_off = self.server.relays() && self.server.has_caught_up() && self.server.consul_leader().is_none();
        let may = if is_cut_off { self.server.authorizer(token.expose())? } else { self.server.resolve(token).await? };
        for resource in [Resource::Acl, Resource::Operator] {
            may.require(Need::write(resource)).map_err(state::Error::from)?;
        }
        let leads = self.server.position().borrow().leads_raft();
        if !leads {
            let leader =
                self.server.leader().filter(|leader| !request.is_forwarded && leader.id != self.server.node_id());
            let address =
                leader.and_then(|leader| self.server.address_of(&leader).parse().ok()).ok_or(Error::NoLeader)?;
            let request = MigrationRequest { is_forwarded: true, ..request };
            return self.remote(address, token).ask(&MigrationRequest::SPEC, &request).await;
        }
        if let Some(action) = request.action {
            self.start_operation(action, request.options, token.clone())?;
        }
        self.migration_status().await
    }
}
