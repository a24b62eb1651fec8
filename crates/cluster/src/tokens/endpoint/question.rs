//! Endpoints that report and explain a token's permissions and rules. Any server can handle them.

use std::sync::Arc;

use acl::{Authorizer, Because, DefaultPolicy, Denied, Explanation, Need, Resource};
use serde::{Deserialize, Serialize};
use server::{ReadMode, wall_clock};
use state::acl::{Expanded, Policy, Role, Substitutes, Token, resolve};
use state::{Level, ReadSet};

use super::permit_acls;
use crate::route::endpoint::Endpoint;
use crate::rpc::{Fields, Meta};
use crate::tokens::remote::expanded_token;
use crate::{Error, LocalServer, MethodSpec};

/// A permission to check (`structs.ACLAuthorizationRequest`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename = "ACLAuthorizationRequest", rename_all = "PascalCase")]
pub struct AuthorizationRequest {
    pub resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub segment: String,
    pub access: String,
}

/// The result of a permission check (`structs.ACLAuthorizationResponse`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Allowed {
    pub resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub segment: String,
    pub access: String,
    pub allow: bool,
}

/// `structs.RemoteACLAuthorizationRequest`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Authorize {
    pub requests: Vec<AuthorizationRequest>,
}

impl Authorize {
    /// Checks the requested permissions against a resolved authorizer.
    pub fn decide(self, may: &dyn Authorizer) -> Result<Vec<Allowed>, state::Error> {
        let decide = |wanted: AuthorizationRequest| {
            let need = Need::parse(&wanted.resource, &wanted.segment, &wanted.access).map_err(state::Error::invalid)?;
            let allow = may.allows(need);
            let AuthorizationRequest { resource, segment, access } = wanted;
            Ok(Allowed { resource, segment, access, allow })
        };
        self.requests.into_iter().map(decide).collect()
    }
}

impl Endpoint for Authorize {
    const SPEC: MethodSpec = MethodSpec::read("ACL.Authorize", Level::FIRST).on_any_server();
    type Part = LocalServer;
    type Answer = Vec<Allowed>;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Vec<Allowed>, Error> {
        permit_acls(server)?;
        Ok(self.decide(&**may)?)
    }
}

/// The caller's token with its policies and roles.
async fn own(server: &LocalServer, may: &dyn Authorizer) -> Result<(Arc<Token>, Expanded), Error> {
    permit_acls(server)?;
    let found = expanded_token(server, &may.secret().cloned().unwrap_or_default()).await?;
    found.token.zip(found.expanded).ok_or_else(|| state::Error::from(Denied::unknown_token()).into())
}

/// Fetches policies by id; they must be linked to the caller's token (`structs.ACLPolicyBatchGetRequest`). Consul's
/// client agents call this with the token that they are resolving.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyResolve {
    #[serde(rename = "PolicyIDs")]
    pub policy_ids: Vec<String>,
}

impl Endpoint for PolicyResolve {
    const SPEC: MethodSpec = MethodSpec::read("ACL.PolicyResolve", Level::FIRST).on_any_server();
    type Part = LocalServer;
    type Answer = Fields;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Fields, Error> {
        let (token, Expanded { mut policies, roles }) = own(server, &**may).await?;
        policies.extend(Substitutes::ALL.policies(&token, &roles)?);
        let links = token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies));
        let ids: Vec<&str> = links.map(|link| &*link.id).chain(policies.iter().map(|policy| &*policy.id)).collect();
        if self.policy_ids.iter().any(|wanted| !ids.contains(&wanted.as_str())) {
            return Err(state::Error::from(Denied::because("")).into());
        }
        let policies: Vec<Arc<Policy>> =
            policies.into_iter().filter(|policy| self.policy_ids.contains(&policy.id)).collect();
        answer("Policies", &policies, server)
    }
}

/// Fetches roles by id; they must be linked to the caller's token (`structs.ACLRoleBatchGetRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RoleResolve {
    #[serde(rename = "RoleIDs")]
    pub role_ids: Vec<String>,
}

impl Endpoint for RoleResolve {
    const SPEC: MethodSpec = MethodSpec::read("ACL.RoleResolve", Level::FIRST).on_any_server();
    type Part = LocalServer;
    type Answer = Fields;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Fields, Error> {
        let (token, Expanded { roles, .. }) = own(server, &**may).await?;
        let is_own = |id: &String| token.roles.iter().any(|link| link.id == *id);
        if !self.role_ids.iter().all(is_own) {
            return Err(state::Error::from(Denied::because("")).into());
        }
        let roles: Vec<Arc<Role>> = roles.into_iter().filter(|role| self.role_ids.contains(&role.id)).collect();
        answer("Roles", &roles, server)
    }
}

/// Builds a response from rows and query metadata, in the layout of Consul's structs.
fn answer<T: Serialize>(name: &str, rows: &[T], server: &LocalServer) -> Result<Fields, Error> {
    let facts = Meta::from(server.meta(server.state().applied(), ReadMode::Stale));
    let rows = Fields::of(name, rows).and_then(|rows| Ok(rows.and(Fields::all(&facts)?)));
    rows.map_err(Error::other)
}

/// Checks a token's permission and reports the deciding rule. Curule extension.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Explain {
    /// The token to check; empty for the caller's own. Checking another token requires `acl:read`.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    pub wanted: AuthorizationRequest,
}

/// The response to [`Explain`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Explained {
    pub allowed: bool,
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    pub resource: String,
    pub segment: String,
    pub access: String,
    /// The deciding policy and rule; `None` if the default policy applied.
    pub policy: Option<String>,
    pub rule: Option<String>,
    /// Whether the default policy decided.
    pub default: bool,
    /// The narrowest rule that would grant the permission; `None` if it is already granted.
    pub needed: Option<String>,
}

impl Explained {
    /// The response to `wanted` for the token with this accessor id.
    #[must_use]
    pub fn new(wanted: AuthorizationRequest, explanation: Explanation, accessor_id: String) -> Self {
        let AuthorizationRequest { resource, segment, access } = wanted;
        let (policy, rule) = match explanation.because {
            Because::Rule { policy, rule } => (Some(policy.to_string()), Some(rule)),
            Because::Default(_) => (None, None),
        };
        Explained {
            allowed: explanation.allowed,
            accessor_id,
            default: rule.is_none(),
            needed: (!explanation.allowed).then_some(explanation.needed),
            resource,
            segment,
            access,
            policy,
            rule,
        }
    }
}

impl Endpoint for Explain {
    const SPEC: MethodSpec = MethodSpec::read("Curule.ACLExplain", Level::FIRST).on_any_server();
    type Part = LocalServer;
    type Answer = Explained;

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<Explained, Error> {
        permit_acls(server)?;
        let AuthorizationRequest { resource, segment, access } = &self.wanted;
        let need = Need::parse(resource, segment, access).map_err(state::Error::invalid)?;
        let state = server.state();
        let secret = if self.accessor_id.is_empty() {
            may.secret().cloned().unwrap_or_default()
        } else {
            may.require(Need::read(Resource::Acl)).map_err(state::Error::from)?;
            let token = state.acl_token(&self.accessor_id);
            let missing = || state::Error::not_found("token does not exist: ACL not found");
            token.ok_or_else(missing)?.secret_id.clone()
        };
        let datacenter = &server.config().datacenter;
        let resolved = resolve(&state, secret.expose(), datacenter, wall_clock(), &mut ReadSet::default());
        let resolved = resolved.map_err(state::Error::from)?;
        let default = server.config().acls.unwrap_or(DefaultPolicy::Deny);
        let explained = resolved.authorizer(default).grants().explain(need);
        let accessor_id = resolved.token.map(|token| token.accessor_id.clone()).unwrap_or_default();
        Ok(Explained::new(self.wanted, explained, accessor_id))
    }
}
