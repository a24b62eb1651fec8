//! Resolves a secret to its permissions.
//!
//! Invariants: an expired token is not found; if a policy cannot be parsed, the token is refused, since that policy
//! might deny something; links to deleted policies and roles grant nothing.
//!
//! Not here: tokens that exist only in an agent's configuration (agent recovery, server management), and caches.

use std::fmt;
use std::sync::Arc;

use acl::rules::{BadRules, Digest, Rules, Syntax};
use acl::{DefaultPolicy, Denied, Grants, Named, TokenAuthorizer};
use wire::time::GoTime;

use super::identity::{distinct_nodes, distinct_services, distinct_templated};
use super::token::{ANONYMOUS_ID, ANONYMOUS_SECRET, Token};
use super::{POLICIES, Policy, ROLES, Role, TokenAnswer, fold};
use crate::{Error, Folded, Index, ReadSet, State, Topic};

/// The token of a secret, and its rules.
#[derive(Debug, Clone)]
pub struct Resolved {
    /// `None` for the anonymous token where none is stored.
    pub token: Option<Arc<Token>>,
    /// The rules of every policy that applies in this datacenter, with the policy's name.
    pub policies: Vec<Named>,
}

/// Why a secret is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refused {
    /// The token does not exist or has expired.
    NotFound,
    /// Like `NotFound`, but probably because ACLs have not been bootstrapped.
    NotBootstrapped,
    /// The secret is a root policy name reserved by older versions.
    Root,
    /// One of its policies cannot be read.
    BadPolicy(String),
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refused::NotFound => f.write_str("ACL not found"),
            Refused::NotBootstrapped => f.write_str(
                "ACL system must be bootstrapped before making any requests that require authorization: ACL not found",
            ),
            Refused::Root => f.write_str("Cannot resolve root ACL"),
            Refused::BadPolicy(text) => write!(f, "failed to parse the ACL policies: {text}"),
        }
    }
}

impl std::error::Error for Refused {}

impl From<Refused> for Error {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotFound | Refused::NotBootstrapped => Denied::unknown_token_as(refused.to_string()).into(),
            Refused::Root => Denied::quoted(refused.to_string()).into(),
            Refused::BadPolicy(_) => Error::failed(refused.to_string()),
        }
    }
}

impl Resolved {
    /// Resolves a token from another server's response, for agents without a state.
    pub fn told(answer: TokenAnswer, datacenter: &str, now: GoTime) -> Result<Resolved, Refused> {
        Resolved::told_with(answer, datacenter, now, |text| Rules::parse_stored(text, Syntax::Current).map(Arc::new))
    }

    /// The same for a caller that keeps parsed policies.
    pub fn told_with(
        answer: TokenAnswer,
        datacenter: &str,
        now: GoTime,
        parse: impl Fn(&str) -> Result<Arc<Rules>, BadRules>,
    ) -> Result<Resolved, Refused> {
        let token = answer.token.filter(|token| !token.is_expired(now)).ok_or(Refused::NotFound)?;
        let mut policies = Vec::new();
        let expanded = answer.expanded.unwrap_or_default();
        for policy in expanded.policies.iter().filter(|policy| policy.applies_in(datacenter)) {
            let unreadable = |error| Refused::BadPolicy(format!("failed to parse {:?}: {error}", policy.name));
            let rules = parse(&policy.rules).map_err(unreadable)?;
            policies.push(Named { name: policy.name.as_str().into(), rules });
        }
        policies.extend(legacy_rules(&token)?);
        Ok(Resolved { token: Some(token), policies })
    }

    /// The permissions of the token.
    #[must_use]
    pub fn authorizer(&self, default: DefaultPolicy) -> TokenAuthorizer {
        self.shared_authorizer(default, |_| None)
    }

    /// The same. It compiles the rules only if `compiled` has none with their digest.
    pub fn shared_authorizer(
        &self,
        default: DefaultPolicy,
        compiled: impl FnOnce(&Digest) -> Option<Arc<Grants>>,
    ) -> TokenAuthorizer {
        let shared = compiled(&Grants::digest_of(&self.policies, default));
        let grants = shared.unwrap_or_else(|| Arc::new(Grants::compile(&self.policies, default)));

        let known = self.token.as_ref().filter(|token| !token.is_anonymous());
        let secret = known.map(|token| token.secret_id.clone()).unwrap_or_default();
        let accessor = known.map(|token| token.accessor_id.as_str().into());
        let subject = known.map(|token| token.subject.as_str()).filter(|subject| !subject.is_empty());
        TokenAuthorizer::new(secret, accessor, grants).held_by(subject)
    }
}

/// Resolves a secret in this datacenter at this time; an empty one means the anonymous token. Everything that the
/// response depends on, except the time, is noted in `seen`.
pub fn resolve(
    state: &State,
    secret: &str,
    datacenter: &str,
    now: GoTime,
    seen: &mut ReadSet,
) -> Result<Resolved, Refused> {
    if matches!(secret, "allow" | "deny" | "manage") {
        return Err(Refused::Root);
    }
    let anonymous = secret.is_empty() || secret == ANONYMOUS_SECRET;
    let secret = if anonymous { ANONYMOUS_SECRET } else { secret };
    let Some(token) = state.acl.token_of_bearer(secret).filter(|token| !token.is_expired(now)) else {
        if anonymous {
            seen.note(Topic::AclToken(fold(ANONYMOUS_ID)));
            return Ok(Resolved { token: None, policies: Vec::new() });
        }
        seen.note(Topic::AclTokens);
        let is_bootstrapped = state.acl_bootstrapped().is_some();
        return Err(if is_bootstrapped { Refused::NotFound } else { Refused::NotBootstrapped });
    };
    seen.note(Topic::AclToken(fold(&token.accessor_id)));
    let policies = policies(state, token, datacenter, seen)?;
    Ok(Resolved { token: Some(state.acl.linked_token(token)), policies })
}

/// The index of the last write that may have changed the permissions of a secret; `None` if no stored token has it.
#[must_use]
pub fn last_changed(state: &State, secret: &str) -> Option<Index> {
    let token = state.acl.token_of_bearer(if secret.is_empty() { ANONYMOUS_SECRET } else { secret })?;
    let (mut newest, mut links) = (token.modify_index, Vec::from_iter(&token.policies));
    // Deleting a policy that denies adds permissions. Only the index of its table remembers a deletion.
    for link in &token.roles {
        let role = state.acl.stored_role(&link.id);
        newest = newest.max(role.map_or_else(|| state.indexes.get(ROLES), |role| role.modify_index));
        links.extend(role.into_iter().flat_map(|role| &role.policies));
    }
    for link in links {
        let policy = state.acl.policy(&link.id);
        newest = newest.max(policy.map_or_else(|| state.indexes.get(POLICIES), |policy| policy.modify_index));
    }
    Some(newest)
}

fn policies(state: &State, token: &Token, datacenter: &str, seen: &mut ReadSet) -> Result<Vec<Named>, Refused> {
    let mut named = Vec::new();
    let mut roles: Vec<&Arc<Role>> = Vec::new();
    for link in &token.roles {
        seen.note(Topic::AclRole(fold(&link.id)));
        roles.extend(state.acl.stored_role(&link.id));
    }

    let mut ids: Vec<Folded> =
        token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies)).map(|link| fold(&link.id)).collect();
    ids.sort();
    ids.dedup();
    for id in ids {
        let stored = state.acl.stored_policy(&id);
        seen.note(Topic::AclPolicy(id));
        let Some(stored) = stored.filter(|stored| stored.policy.applies_in(datacenter)) else { continue };
        let name = &stored.policy.name;
        let unreadable = |error| Refused::BadPolicy(format!("failed to parse {name:?}: {error}"));
        let rules = stored.rules.clone().map_err(unreadable)?;
        named.push(Named { name: name.as_str().into(), rules });
    }

    for policy in synthetic(token, &roles).filter(|policy| policy.applies_in(datacenter)) {
        let unreadable = |error| Refused::BadPolicy(format!("failed to parse {:?}: {error}", policy.name));
        let rules = Rules::parse_stored(&policy.rules, Syntax::Current).map_err(unreadable)?;
        // The policy's name is its whole text in hexadecimal digits, so errors show its description instead.
        named.push(Named { name: policy.description.as_str().into(), rules: Arc::new(rules) });
    }

    named.extend(legacy_rules(token)?);
    Ok(named)
}

/// The rules that a legacy token carries itself.
fn legacy_rules(token: &Token) -> Result<Option<Named>, Refused> {
    if !token.is_legacy() || token.rules.is_empty() {
        return Ok(None);
    }
    let unreadable = |error| Refused::BadPolicy(format!("failed to parse the rules of a legacy token: {error}"));
    let rules = Rules::parse_stored(&token.rules, Syntax::Legacy).map_err(unreadable)?;
    Ok(Some(Named { name: "legacy token".into(), rules: Arc::new(rules) }))
}

/// The policies generated from the identities and templates of a token and its roles.
pub(super) fn synthetic<'a>(token: &'a Token, roles: &'a [&'a Arc<Role>]) -> impl Iterator<Item = Policy> + 'a {
    let services = token.service_identities.iter().chain(roles.iter().flat_map(|role| &role.service_identities));
    let nodes = token.node_identities.iter().chain(roles.iter().flat_map(|role| &role.node_identities));
    let templated = token.templated_policies.iter().chain(roles.iter().flat_map(|role| &role.templated_policies));
    let services = distinct_services(services.cloned()).into_iter().filter_map(|identity| identity.policy());
    let nodes = distinct_nodes(nodes.cloned()).into_iter().filter_map(|identity| identity.policy());
    let templated = distinct_templated(templated.cloned()).into_iter().filter_map(|policy| policy.policy());
    services.chain(nodes).chain(templated)
}
