//! `/v1/acl/tokens`, `/v1/acl/token`, and the agent's own tokens.

use std::sync::Arc;

use acl::Secret;
use agent::OwnToken;
use cluster::tokens::endpoint::{TokenClone, TokenDelete, TokenSet};
use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::acl::{Policy, Role, Token, TokenAnswer, TokenList, TokenRead};

use super::{decoded, delete, id_below, refuse, run};
use crate::Api;
use crate::http::{Answer, Caller, Failure, Rendered, Reply, Request, decode, failed, read_options, serve_query};

pub(super) async fn list(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let param = |name: &str| req.param(name).unwrap_or("").to_owned();
    let query = TokenList {
        include_local: true,
        include_global: true,
        policy: param("policy"),
        role: param("role"),
        auth_method: param("authmethod"),
        service_name: param("servicename"),
    };
    serve_query(api, req, caller, &options, &query, None, |tokens| {
        let now = wall_clock();
        let alive = tokens.iter().filter(|token| !token.is_expired(now));
        Ok(Rendered::json(&alive.map(|token| token.stub()).collect::<Vec<_>>()))
    })
    .await
}

pub(super) fn serve<'a>(api: &'a Api, req: &'a mut Request, caller: &'a Caller) -> Answer<'a> {
    let id = match id_below(req, "/v1/acl/token/", "Missing token AccessorID") {
        Ok(id) => id,
        Err(failure) => return refuse(failure),
    };
    match req.method {
        Method::PUT => match id.strip_suffix("/clone") {
            Some(accessor) => Box::pin(clone(api, req, caller, accessor.to_owned())),
            None => Box::pin(write(api, req, caller, id)),
        },
        Method::DELETE => Box::pin(async move { delete(api, caller, &TokenDelete { token_id: id }, "token").await }),
        _ => Box::pin(read(api, req, caller, id)),
    }
}

/// A token with the policies and roles behind it (`structs.ACLTokenExpanded`).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Expanded<'a> {
    #[serde(flatten)]
    token: &'a Token,
    /// Compat: an empty list is encoded as `null`.
    expanded_policies: Option<&'a [Arc<Policy>]>,
    expanded_roles: Option<&'a [Arc<Role>]>,
    #[serde(rename = "NamespaceDefaultPolicyIDs")]
    namespace_default_policy_ids: Option<()>,
    #[serde(rename = "NamespaceDefaultRoleIDs")]
    namespace_default_role_ids: Option<()>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    agent_acl_default_policy: &'a str,
    #[serde(rename = "AgentACLDownPolicy")]
    agent_acl_down_policy: &'a str,
    resolved_by_agent: &'a str,
}

async fn read(api: &Api, req: &Request, caller: &Caller, accessor: String) -> Result<Reply, Failure> {
    let expanded = req.has("expanded");
    let query = TokenRead { token_id: accessor, token_id_type: "accessor".to_owned(), expanded };
    show(api, req, caller, query).await
}

pub(super) async fn own(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let token_id = caller.may.secret().map_or("", Secret::expose).to_owned();
    show(api, req, caller, TokenRead { token_id, token_id_type: "secret".to_owned(), expanded: false }).await
}

async fn show(api: &Api, req: &Request, caller: &Caller, query: TokenRead) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let refuse = |text: &'static str| Err(failed(req, Failure::not_found(text)));
    // With its secret, a member's default token would work from other hosts.
    let is_granted = crate::http::token(req).is_empty() && api.agent.has_granted_default_token();

    serve_query(api, req, caller, &options, &query, None, |TokenAnswer { token, expanded }| {
        let Some(mut token) = token else { return refuse("token does not exist: ACL not found") };
        if is_granted && caller.may.secret() == Some(&token.secret_id) {
            Arc::make_mut(&mut token).secret_id = Secret::new(acl::secret::HIDDEN);
        }
        if token.is_expired(wall_clock()) {
            return refuse("token has expired: ACL not found");
        }
        if query.expanded && expanded.is_none() {
            return Err(Failure::internal("expanded tokens need servers of Consul 1.12.0 or later"));
        }
        let Some(expanded) = expanded else { return Ok(Rendered::json(&token)) };
        Ok(Rendered::json(&Expanded {
            token: &token,
            expanded_policies: Some(&*expanded.policies).filter(|policies| !policies.is_empty()),
            expanded_roles: Some(&*expanded.roles).filter(|roles| !roles.is_empty()),
            namespace_default_policy_ids: None,
            namespace_default_role_ids: None,
            agent_acl_default_policy: api.settings.default_policy,
            agent_acl_down_policy: &api.settings.down_policy,
            resolved_by_agent: &api.settings.node_name,
        }))
    })
    .await
    // Compat: a missing token is a 403.
    .map_err(|failure| match failure.status {
        StatusCode::NOT_FOUND => Failure { status: StatusCode::FORBIDDEN, ..failure },
        _ => failure,
    })
    // Consul's servers report a missing token as an error; map that to 403 too.
    .map_err(|failure| match failure.status {
        StatusCode::NOT_FOUND => Failure { status: StatusCode::FORBIDDEN, ..failure },
        _ => failure,
    })
}

/// Decodes a token from the request body. Fields of legacy tokens are rejected.
async fn sent(req: &mut Request) -> Result<Token, Failure> {
    let token: Token = decoded(req, "Token").await?;
    let legacy = [("Rules", &token.rules), ("Type", &token.r#type)].into_iter().find(|(_, value)| !value.is_empty());
    match legacy {
        Some((field, _)) => Err(Failure::bad_request(format!("Token decoding failed: json: unknown field {field:?}"))),
        None => Ok(token),
    }
}

pub(super) async fn create(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let acl_token: Token = sent(req).await?;
    Ok(Reply::json(&run(api, caller, &TokenSet { acl_token, create: true }).await?))
}

async fn write(api: &Api, req: &mut Request, caller: &Caller, accessor: String) -> Result<Reply, Failure> {
    let mut acl_token: Token = sent(req).await?;
    if !acl_token.accessor_id.is_empty() && acl_token.accessor_id != accessor {
        return Err(Failure::bad_request("Token Accessor ID in URL and payload do not match"));
    }
    acl_token.accessor_id = accessor;
    Ok(Reply::json(&run(api, caller, &TokenSet { acl_token, create: false }).await?))
}

async fn clone(api: &Api, req: &mut Request, caller: &Caller, accessor: String) -> Result<Reply, Failure> {
    let acl_token = Token { accessor_id: accessor, ..sent(req).await? };
    Ok(Reply::json(&run(api, caller, &TokenClone { acl_token }).await?))
}

/// `api.AgentToken`
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AgentToken {
    #[serde(with = "acl::secret::exposed")]
    token: Secret,
}

/// `/v1/agent/token/<name>`: sets a token that this agent uses for its own requests.
pub(super) async fn set_agent_token(api: &Api, req: &mut Request, _asker: &Caller) -> Result<Reply, Failure> {
    let body = decode::whole(req).await?;
    let given: AgentToken =
        decode::lenient(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    let name = req.rest("/v1/agent/token/");
    let Some(which) = OwnToken::named(name) else {
        return Err(Failure::not_found(format!("Token {} is unknown", go::quote(name))));
    };
    api.agent.set_own_token(which, given.token).await.map_err(Failure::internal)?;
    tracing::info!(target: "agent", token = name, "Updated agent's ACL token");
    Ok(Reply::empty())
}
