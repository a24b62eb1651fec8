//! Converts ACL records for one release of Consul.
//!
//! Invariants: a token or role keeps its permissions. Rules in a form that the release lacks become a policy.

use std::mem::take;

use acl::rules::{Syntax, translate};
use acl::{DefaultPolicy, Grants, Named, Need, Resource, Rules};
use state::Index;
use state::acl::{AuthMethod, BindingRule, Link, NodeIdentity, Policy, Role, TemplatedPolicy, Token};
use state::snapshot::Record;

use super::convert::{Conversion, PEERING, derived_id};
use super::release::Release;

const NODE_IDENTITIES: Release = Release(1, 9);
const TEMPLATES: Release = Release(1, 17);
/// From this release on, Consul no longer applies the rules inside of a token.
const NO_LEGACY_TOKENS: Release = Release(1, 11);

impl Conversion<'_> {
    pub(super) fn token(&mut self, mut token: Box<Token>) -> Vec<Record> {
        let owner = format!("token {}", token.accessor_id);
        let mut policies = self.take_identities(&mut token.node_identities, &mut token.templated_policies);
        if self.release >= NO_LEGACY_TOKENS && token.is_legacy() && !token.rules.is_empty() {
            let Ok(rules) = translate(&take(&mut token.rules)) else {
                self.lose(format!("{owner}: its rules cannot be read"));
                return Vec::new();
            };
            token.r#type.clear();
            policies.push(Policy { rules, ..Policy::default() });
        }
        let mut records = self.link(&owner, policies, &mut token.policies, token.modify_index);
        if !records.is_empty() {
            token.set_hash();
        }
        records.push(Record::AclToken(token));
        records
    }

    pub(super) fn role(&mut self, mut role: Box<Role>) -> Vec<Record> {
        let policies = self.take_identities(&mut role.node_identities, &mut role.templated_policies);
        let mut records = self.link(&format!("role {:?}", role.name), policies, &mut role.policies, role.modify_index);
        if !records.is_empty() {
            role.set_hash();
        }
        records.push(Record::AclRole(role));
        records
    }

    fn take_identities(&self, nodes: &mut Vec<NodeIdentity>, templated: &mut Vec<TemplatedPolicy>) -> Vec<Policy> {
        let mut policies = Vec::new();
        if self.release < NODE_IDENTITIES {
            policies.extend(take(nodes).iter().filter_map(NodeIdentity::policy));
        }
        if self.release < TEMPLATES {
            policies.extend(take(templated).iter().filter_map(TemplatedPolicy::policy));
        }
        policies
    }

    /// Names the policies, adds them to `links` and returns their records.
    fn link(&mut self, owner: &str, policies: Vec<Policy>, links: &mut Vec<Link>, index: Index) -> Vec<Record> {
        let mut records = Vec::new();
        for mut policy in policies {
            policy.id = derived_id(&[owner, &policy.rules, &policy.datacenters.join(",")]);
            policy.name = format!("exported-{}", policy.id);
            policy.description = format!("Rules of {owner}");
            (policy.create_index, policy.modify_index) = (index, index);
            policy.set_hash();
            self.report.converted.insert(format!("{owner}: has its rules in the policy {}", policy.name));
            links.push(Link { id: policy.id.clone(), name: policy.name.clone() });
            records.push(Record::AclPolicy(Box::new(policy)));
        }
        records
    }

    pub(super) fn policy(&mut self, policy: Box<Policy>) -> Vec<Record> {
        let rules = Rules::parse_stored(&policy.rules, Syntax::Current).unwrap_or_default();
        let named = Named { name: "".into(), rules: rules.into() };
        let grants = [DefaultPolicy::Allow, DefaultPolicy::Deny]
            .map(|default| Grants::compile(std::slice::from_ref(&named), default));
        let access = |resource| {
            grants
                .each_ref()
                .map(|grants| [Need::read(resource), Need::write(resource)].map(|need| grants.allows(need)))
        };
        for (resource, since) in [(Resource::Mesh, Release(1, 11)), (Resource::Peering, PEERING)] {
            if self.release < since && access(resource) != access(Resource::Operator) {
                let (name, word) = (&policy.name, resource.word());
                self.lose(format!("policy {name:?}: the {word} rule; the operator rule applies instead"));
            }
        }
        vec![Record::AclPolicy(policy)]
    }

    pub(super) fn auth_method(&mut self, method: Box<AuthMethod>) -> Vec<Record> {
        let since = match &*method.r#type {
            "aws-iam" => Release(1, 12),
            "kubernetes" if method.token_locality != "global" => Release::OLDEST,
            _ => Release(1, 8),
        };
        if method.r#type == "oidc" {
            self.lose(format!("auth method {:?}: its logins need Consul Enterprise", method.name));
        } else if self.release < since {
            self.lose(format!("auth method {:?}: its logins need Consul {since}", method.name));
        }
        self.note_later_fields("auth method", &method.name, &method);
        vec![Record::AclAuthMethod(method)]
    }

    pub(super) fn binding_rule(&mut self, rule: Box<BindingRule>) -> Vec<Record> {
        let since = match &*rule.bind_type {
            "service" | "role" => Release::OLDEST,
            "node" => NODE_IDENTITIES,
            "templated-policy" => TEMPLATES,
            _ => Release(1, 18),
        };
        if self.release < since {
            self.lose(format!("binding rule {} of the type {}", rule.id, rule.bind_type));
            return Vec::new();
        }
        vec![Record::AclBindingRule(rule)]
    }
}
