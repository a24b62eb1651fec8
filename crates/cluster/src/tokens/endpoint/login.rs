//! Logins and logouts.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Secret};
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::acl::admit::{self, Lifetimes, Origin};
use state::acl::{AclCommand, AuthMethod, Token, TokenBatchDelete};
use state::receipt::Recalled;
use state::{Level, State};

use super::token::{new_token_ids, store};
use super::{AuthMethods, change_acls, has_global_method, permit_acls, stored};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::tokens::auth_method::Identity;
use crate::{Error, LocalServer, MethodSpec};

/// Anybody can send a bearer token, and it is parsed before it is verified.
const BEARER_TOKEN_BYTES_MAX: usize = 128 << 10;

/// Exchanges credentials verified by an auth method for a token (`structs.ACLLoginRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Login {
    pub auth: Option<LoginParams>,
}

/// `structs.ACLLoginParams`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename = "ACLLoginParams", rename_all = "PascalCase")]
pub struct LoginParams {
    pub auth_method: String,
    #[serde(with = "acl::secret::exposed")]
    pub bearer_token: Secret,
    /// Included in the token's description.
    pub meta: BTreeMap<String, String>,
}

impl Endpoint for Login {
    const SPEC: MethodSpec = MethodSpec::once("ACL.Login", Level::FIRST).timed("consul.acl.login").without_token();
    type Part = Arc<AuthMethods>;
    type Answer = Token;

    fn object(&self) -> Option<Object> {
        Some(Object::new("login", "auth-method", &self.auth.as_ref()?.auth_method))
    }

    fn made(answer: &Token) -> Option<Object> {
        Some(Object::of_token(answer))
    }

    fn belongs_to_primary(&self, server: &LocalServer, _may: &dyn Authorizer) -> bool {
        self.auth.as_ref().is_some_and(|auth| has_global_method(server, &auth.auth_method))
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<Token, Error> {
        stored(&first, |id| state.acl_token(id))
    }

    async fn run(self, methods: &Arc<AuthMethods>, may: &Arc<dyn Authorizer>) -> Result<Token, Error> {
        let server = &methods.server;
        permit_acls(server)?;
        let Some(asked) = self.auth else {
            return Err(state::Error::failed("Invalid Login request: Missing auth parameters").into());
        };
        if may.secret().is_some_and(|secret| !secret.is_empty()) {
            return Err(state::Error::failed("do not provide a token when logging in").into());
        }
        let method = method_named(server, &asked.auth_method)?;
        if asked.bearer_token.expose().len() > BEARER_TOKEN_BYTES_MAX {
            return Err(state::Error::failed(format!(
                "the bearer token is longer than {BEARER_TOKEN_BYTES_MAX} bytes"
            ))
            .into());
        }
        let identity = methods.verifier.verify(&method, &asked.bearer_token).await?;
        grant(server, &method, &identity, &asked.meta, String::new()).await
    }
}

pub(super) fn method_named(server: &LocalServer, name: &str) -> Result<Arc<AuthMethod>, Error> {
    server.state().acl_auth_method(name).ok_or_else(|| {
        let text = format!("ACL not found: auth method {} not found", go::quote(name));
        state::Error::from(acl::Denied::quoted(text)).into()
    })
}

/// Creates the token for an identity that this method has verified. `subject` names the person, if it is one.
pub(super) async fn grant(
    server: &LocalServer,
    method: &AuthMethod,
    identity: &Identity,
    meta: &BTreeMap<String, String>,
    subject: String,
) -> Result<Token, Error> {
    let (state, description) = (server.state(), admit::description(meta));
    // The method may have changed during verification. Do not apply its new rules to an identity verified by the old one.
    if state.acl_auth_method(&method.name).is_none_or(|now| *now != *method) {
        return Err(state::Error::failed("the auth method was changed during the login").into());
    }
    let selected = |selector: &str| identity.selected(selector);
    let datacenter = &server.config().datacenter;
    let mut token = admit::login(&state, method, &identity.values, selected, datacenter, &description)?;
    token.name = admit::token_name(method, &identity.values, rand::random())?;
    if state.level() >= Level::REPAIR {
        token.subject = subject.clone();
    }
    let token = admit::new_token(&state, token, new_token_ids(), wall_clock(), Lifetimes::default(), Origin::Login)?;
    // The caller's audit log gets the subject at every level.
    store(server, token, Origin::Login).await.map(|token| Token { subject, ..token })
}

/// Deletes the caller's own token (`structs.ACLLogoutRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Logout {}

impl Endpoint for Logout {
    const SPEC: MethodSpec = MethodSpec::once("ACL.Logout", Level::FIRST).timed("consul.acl.logout");
    type Part = LocalServer;
    type Answer = bool;

    fn belongs_to_primary(&self, server: &LocalServer, may: &dyn Authorizer) -> bool {
        let token = server.state().acl_token_by_secret(may.secret().map_or("", Secret::expose));
        token.is_none_or(|token| !token.local)
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<bool, Error> {
        permit_acls(server)?;
        let token = admit::logout(&server.state(), may.secret().map_or("", Secret::expose))?;
        let token_ids = vec![token.accessor_id.clone()];
        change_acls(server, AclCommand::TokenDelete(TokenBatchDelete { token_ids }), true).await?;
        Ok(true)
    }
}
