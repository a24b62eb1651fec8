//! Endpoints that write and delete tokens.

use std::sync::Arc;

use acl::{AllowAll, Authorizer, Secret};
use futures_util::future::OptionFuture;
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::acl::admit::{FreshIds, Lifetimes, Origin};
use state::acl::{AclCommand, Token, TokenBatchDelete, TokenBatchSet, admit};
use state::member::MemberCommand;
use state::receipt::Recalled;
use state::{Command, Level, State};

use super::{change_acls, fresh_id, is_local_token, permit_acl_change, stored};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec, RateClass};

/// Creates or updates a token (`structs.ACLTokenSetRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TokenSet {
    #[serde(rename = "ACLToken")]
    pub acl_token: Token,
    /// Whether to create a new token.
    pub create: bool,
}

impl Endpoint for TokenSet {
    const SPEC: MethodSpec = MethodSpec::once("ACL.TokenSet", Level::FIRST)
        .with_later_fields(&[([1, 8, 1], &["ACLToken.NodeIdentities"]), ([1, 17, 0], &["ACLToken.TemplatedPolicies"])])
        .timed("consul.acl.token.upsert");
    type Part = LocalServer;
    type Answer = Token;

    fn object(&self) -> Option<Object> {
        (!self.create).then(|| Object::set("token", &self.acl_token.accessor_id))
    }

    fn made(answer: &Token) -> Option<Object> {
        Some(Object::of_token(answer))
    }

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        !self.acl_token.local
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<Token, Error> {
        stored(&first, |id| state.acl_token(id))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Token, Error> {
        let state = permit_acl_change(server, &**may)?;
        if self.acl_token.local && !server.keeps_tokens() {
            return Err(state::Error::failed("Local tokens are disabled").into());
        }
        // Compat: a request without an accessor id creates a token.
        let token = if self.create || self.acl_token.accessor_id.is_empty() {
            admit::new_token(
                &state,
                self.acl_token,
                new_token_ids(),
                wall_clock(),
                Lifetimes::default(),
                Origin::Request,
            )?
        } else {
            admit::changed_token(&state, self.acl_token, wall_clock())?
        };
        store(server, token, Origin::Request).await
    }
}

/// Creates a token with the same permissions as an existing one (`structs.ACLTokenSetRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TokenClone {
    /// Identifies the source token and holds the clone's description.
    #[serde(rename = "ACLToken")]
    pub acl_token: Token,
}

impl Endpoint for TokenClone {
    /// Compat: Consul counts it as a read.
    const SPEC: MethodSpec =
        MethodSpec::once("ACL.TokenClone", Level::FIRST).timed("consul.acl.token.clone").counted_as(RateClass::Read);
    type Part = LocalServer;
    type Answer = Token;

    fn object(&self) -> Option<Object> {
        Some(Object::new("clone", "token", &self.acl_token.accessor_id))
    }

    fn made(answer: &Token) -> Option<Object> {
        Some(Object::of_token(answer))
    }

    fn belongs_to_primary(&self, server: &LocalServer, _may: &dyn Authorizer) -> bool {
        !is_local_token(server, &self.acl_token.accessor_id)
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<Token, Error> {
        stored(&first, |id| state.acl_token(id))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Token, Error> {
        let (state, now) = (permit_acl_change(server, &**may)?, wall_clock());
        let Token { accessor_id, description, .. } = self.acl_token;
        let token = admit::cloned_token(&state, &accessor_id, &description, now)?;
        let token = admit::new_token(&state, token, new_token_ids(), now, Lifetimes::default(), Origin::Request)?;
        store(server, token, Origin::Request).await
    }
}

/// Deletes a token; returns its accessor id (`structs.ACLTokenDeleteRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenDelete {
    /// The accessor id.
    #[serde(rename = "TokenID")]
    pub token_id: String,
}

impl Endpoint for TokenDelete {
    const SPEC: MethodSpec = MethodSpec::once("ACL.TokenDelete", Level::FIRST).timed("consul.acl.token.delete");
    type Part = LocalServer;
    type Answer = String;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("token", &self.token_id))
    }

    fn belongs_to_primary(&self, server: &LocalServer, _may: &dyn Authorizer) -> bool {
        !is_local_token(server, &self.token_id)
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<String, Error> {
        let state = permit_acl_change(server, &**may)?;
        admit::deletable_token(&state, &self.token_id, may.secret().map_or("", Secret::expose))?;
        let successor = state.successor_of_token(&self.token_id, new_token_ids, wall_clock().unix_seconds());
        let delete = AclCommand::TokenDelete(TokenBatchDelete { token_ids: vec![self.token_id.clone()] });

        // Both are proposed before either is awaited, so they share a round of Raft. If the second one is lost, the leader
        // makes a token from the member's invitation.
        let deleted = server.commit(Command::Acl(delete), &self.token_id, &AllowAll);
        let reissue = successor.map(|tokens| Command::Member(MemberCommand::Reissue(vec![tokens])));
        let reissued = OptionFuture::from(reissue.map(|command| server.write(command, &AllowAll)));

        deleted.await?;
        if let Some(Err(error)) = reissued.await {
            tracing::warn!(target: "agent.server.cluster", %error, "failed to copy the permissions of a member's token");
        }
        Ok(self.token_id)
    }
}

/// Creates the token of an enrolled agent. Unlike in a request, its node name may contain capitals and dots.
pub async fn create_agent_token(server: &LocalServer, token: Token) -> Result<Token, Error> {
    let FreshIds { accessor_id, secret_id } = new_token_ids();
    let mut token = Token { accessor_id, secret_id, create_time: wall_clock(), ..token };
    token.set_hash();
    store(server, token, Origin::Request).await
}

#[must_use]
pub fn new_token_ids() -> FreshIds {
    FreshIds { accessor_id: fresh_id(), secret_id: Secret::new(fresh_id()) }
}

/// Replicates a validated token and returns it in its response form.
pub(super) async fn store(server: &LocalServer, token: Token, origin: Origin) -> Result<Token, Error> {
    let (accessor, by_login) = (token.accessor_id.clone(), origin == Origin::Login);
    let batch = TokenBatchSet {
        tokens: vec![token],
        allow_missing_links: by_login,
        prohibit_unprivileged: by_login,
        ..TokenBatchSet::default()
    };
    let state = change_acls(server, AclCommand::TokenSet(batch), &accessor).await?;
    let stored = state.acl_token(&accessor).map(Arc::unwrap_or_clone);
    stored.ok_or_else(|| state::Error::failed("Failed to retrieve the token after insertion").into())
}
