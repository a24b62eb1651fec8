//! Tokens on the wire, for servers and callers of all versions.

use std::sync::Arc;

use server::wall_clock;
use state::acl::{
    Expanded, Link, RoleBatchRead, Substitutes, Token, TokenAnswer, TokenBatchRead, TokenList, TokenRead,
};
use state::{Error, Query, ReadSet};
use wire::msgpack;

use super::versions::Version;
use super::{Fields, Recipient, RpcQuery};

/// `structs.ACLTokenResponse`
impl RpcQuery for TokenRead {
    fn refuse(&self, answer: &TokenAnswer) -> Result<(), Error> {
        match &answer.token {
            None => Err(Error::not_found("token does not exist: ACL not found")),
            Some(token) if token.is_expired(wall_clock()) => Err(Error::not_found("token has expired: ACL not found")),
            Some(_) => Ok(()),
        }
    }

    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        let fields = Fields::of("Token", &answer.token)?.and(redacted(answer.token.as_slice())?);
        let Some(Expanded { policies, roles }) = answer.expanded else { return Ok(fields) };
        Ok(fields.and(Fields::of("ExpandedPolicies", &policies)?).and(Fields::of("ExpandedRoles", &roles)?))
    }

    /// `Exact` is our own field. It says that the caller needs no substitutes.
    fn pack_arguments(&self) -> Result<Vec<u8>, msgpack::Error> {
        Fields::all(self)?.and(Fields::of("Exact", &true)?).encode()
    }

    fn pack_for(&self, mut answer: Self::Answer, call: &Recipient<'_>) -> Result<Fields, msgpack::Error> {
        let args = call.fields()?;
        // This is how Consul's agents ask when they check permissions themselves.
        let resolves = self.token_id_type == "secret" && call.options.allow_stale && !self.expanded;
        if let Some(token) = answer.token.as_mut().filter(|_| resolves && !args.has("Exact")) {
            link_substitutes(token, &args, call).map_err(|error| msgpack::Error::Message(error.to_string()))?;
        }
        if answer.expanded.is_none() {
            return self.pack(answer);
        }
        // Consul's agents show the server's settings with an expanded token.
        let (default, down) = call.policy_words;
        let policies = Fields::of("AgentACLDefaultPolicy", default)?.and(Fields::of("AgentACLDownPolicy", down)?);
        Ok(self.pack(answer)?.and(policies).and(Fields::of("ResolvedByAgent", &call.server.config().node_name)?))
    }

    /// Consul's agents accept a local token only if this field names their datacenter.
    fn place(&self, fields: Fields, datacenter: &str) -> Result<Fields, msgpack::Error> {
        Ok(fields.and(Fields::of("SourceDatacenter", datacenter)?))
    }

    /// `expanded` is `None` if the server has ignored that request.
    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        let token: Option<Arc<Token>> = fields.get("Token")?;
        let expanded = Expanded { policies: fields.get("ExpandedPolicies")?, roles: fields.get("ExpandedRoles")? };
        // A newer server that forwards the response of an older one adds both fields, but leaves them empty.
        let was_ignored = expanded == Expanded::default()
            && token.as_ref().is_some_and(|token| !token.grants_nothing() || token.manages_by_type());
        Ok(TokenAnswer { token, expanded: (self.expanded && !was_ignored).then_some(expanded) })
    }
}

/// Links the token to policies for its parts that the caller may ignore. `ACL.PolicyResolve` serves them.
fn link_substitutes(token: &mut Arc<Token>, args: &Fields, call: &Recipient<'_>) -> Result<(), Error> {
    let is_since_1_12 = args.has("Expanded");
    // Servers before 1.15 know legacy rules, but ignore them in a token with links, and fetch no substitutes.
    let may_lose_rules = call.versions.federates_with(Version::new(1, 12, 0)..Version::new(1, 15, 0));
    let substitutes = Substitutes { node_identities: !is_since_1_12, legacy_rules: is_since_1_12 && !may_lose_rules };
    let roles = RoleBatchRead { role_ids: token.roles.iter().map(|link| link.id.clone()).collect() };
    let roles = roles.run(&call.server.state(), &mut ReadSet::default())?.answer;
    for policy in substitutes.policies(token, &roles)? {
        Arc::make_mut(token).policies.push(Link { id: policy.id.clone(), name: policy.name.clone() });
    }
    Ok(())
}

/// Without this field, a secondary datacenter of Consul stores the placeholder as the secret.
fn redacted(tokens: &[Arc<Token>]) -> Result<Fields, msgpack::Error> {
    Fields::of("Redacted", &tokens.iter().any(|token| token.secret_id.is_placeholder()))
}

fn hash_rules(tokens: &mut [Arc<Token>]) {
    for token in tokens.iter_mut().filter(|token| !token.rules.is_empty()) {
        Arc::make_mut(token).hash_with_rules();
    }
}

/// The decoded tokens lack the type and the rules of legacy tokens.
impl RpcQuery for TokenList {
    fn pack(&self, mut answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        hash_rules(&mut answer);
        Fields::of("Tokens", &answer.iter().map(|token| token.stub()).collect::<Vec<_>>())
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("Tokens")
    }
}

impl RpcQuery for TokenBatchRead {
    fn pack(&self, mut answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        hash_rules(&mut answer);
        Ok(Fields::of("Tokens", &answer)?.and(redacted(&answer)?))
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("Tokens")
    }
}
