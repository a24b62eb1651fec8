//! Translates tokens for and from other versions, so that a token has the same permissions on every agent.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::hash::{Content, as_uuid};
use super::resolve::synthetic;
use super::{
    Expanded, Link, MANAGEMENT, MANAGEMENT_ID, NodeIdentity, Policy, Role, TemplatedPolicy, Token, builtin,
    distinct_templated,
};
use crate::Error;

impl Expanded {
    /// Adds the policies that identities, templates and the type of a legacy token stand for.
    #[must_use]
    pub fn with_identities(token: &Token, roles: Vec<Arc<Role>>, mut policies: Vec<Arc<Policy>>) -> Self {
        policies.extend(synthetic(token, &roles.iter().collect::<Vec<_>>()).map(Arc::new));
        if token.manages_by_type() {
            policies.extend(builtin().into_iter().filter(|policy| policy.id == MANAGEMENT_ID).map(Arc::new));
        }
        Expanded { policies, roles }
    }
}

impl Token {
    /// Compat: Consul 1.10 and older store legacy management tokens without a link to `global-management`.
    #[must_use]
    pub fn manages_by_type(&self) -> bool {
        self.r#type == MANAGEMENT && self.grants_nothing()
    }

    /// Completes a token that the legacy API of an old primary datacenter has stored without links and hash.
    pub fn complete_legacy(&mut self) {
        if self.manages_by_type() {
            self.policies.push(Link { id: MANAGEMENT_ID.to_owned(), name: String::new() });
        }
        if self.hash.0.is_empty() {
            self.hash_with_rules();
        }
    }

    /// Like `set_hash`, but also covers legacy rules. Secondary datacenters fetch a token only if its hash has changed.
    pub fn hash_with_rules(&mut self) {
        self.set_hash();
        self.hash = Content::default().add(&as_uuid(&self.hash)).add(&self.rules).hash();
    }
}

/// The parts of a token that an agent gets as ordinary policies, because it would ignore them. Templated policies are
/// always among them.
#[derive(Debug, Clone, Copy)]
pub struct Substitutes {
    pub node_identities: bool,
    pub legacy_rules: bool,
}

impl Substitutes {
    pub const ALL: Self = Substitutes { node_identities: true, legacy_rules: true };

    /// The ID of each policy depends only on its content, since agents cache policies by ID.
    pub fn policies(self, token: &Token, roles: &[Arc<Role>]) -> Result<Vec<Arc<Policy>>, Error> {
        let templated = token.templated_policies.iter().chain(roles.iter().flat_map(|role| &role.templated_policies));
        let mut policies: Vec<Policy> =
            distinct_templated(templated.cloned()).iter().filter_map(TemplatedPolicy::policy).collect();
        if self.node_identities {
            let nodes = token.node_identities.iter().chain(roles.iter().flat_map(|role| &role.node_identities));
            policies.extend(nodes.filter_map(NodeIdentity::policy));
        }
        if self.legacy_rules && token.is_legacy() && !token.rules.is_empty() {
            let rules = acl::rules::translate(&token.rules).map_err(|error| Error::failed(error.to_string()))?;
            policies.push(Policy { rules, ..Policy::default() });
        }
        let by_id = policies.into_iter().map(|mut policy| {
            policy.set_hash();
            policy.id = as_uuid(&policy.hash);
            policy.name = format!("synthetic-policy-{}", policy.id);
            (policy.id.clone(), Arc::new(policy))
        });
        Ok(by_id.collect::<BTreeMap<_, _>>().into_values().collect())
    }
}
