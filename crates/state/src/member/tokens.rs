//! The two tokens of a member. One that an operator deletes is replaced, so deleting is the way to rotate it.

use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::Member;
use crate::State;
use crate::acl::admit::FreshIds;
use crate::acl::{Link, NodeIdentity, ServiceIdentity, TemplatedPolicy, Token, template};

const LOOKUPS: &str = "builtin/dns";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NewTokens {
    /// The member's key.
    pub key: String,
    /// It may write the member's node.
    pub agent: Token,
    /// It may look up services, and do what the invitation has named.
    pub default: Token,
}

impl NewTokens {
    #[must_use]
    pub fn new(datacenter: &str, member: &Member, [for_agent, for_default]: [FreshIds; 2], now: i64) -> Self {
        let token = |FreshIds { accessor_id, secret_id }, purpose| Token {
            accessor_id,
            secret_id,
            description: format!("{purpose} token of the member {}", member.name),
            create_time: GoTime::from_unix(now, 0),
            ..Token::default()
        };
        let node = NodeIdentity { node_name: member.name.clone(), datacenter: datacenter.to_owned() };
        let agent = Token { node_identities: vec![node], ..token(for_agent, "Agent") };

        let service = |name: &String| ServiceIdentity { service_name: name.clone(), datacenters: Vec::new() };
        let lookups = template(LOOKUPS).map(|template| TemplatedPolicy {
            template_id: template.id.to_owned(),
            template_name: LOOKUPS.to_owned(),
            ..TemplatedPolicy::default()
        });
        let default = Token {
            service_identities: member.services.iter().map(service).collect(),
            policies: member.policy_ids.iter().map(|id| Link { id: id.clone(), name: String::new() }).collect(),
            templated_policies: Vec::from_iter(lookups),
            ..token(for_default, "Default")
        };

        NewTokens { key: member.key.clone(), agent, default }
    }
}

impl State {
    /// The IDs for the tokens of a host that joins. A listed key keeps those that it has, because its agent may run.
    #[must_use]
    pub fn member_token_ids(&self, key: &str, fresh: impl Fn() -> FreshIds) -> [FreshIds; 2] {
        let Some(member) = self.member(key) else { return [fresh(), fresh()] };

        member.accessors().map(|accessor| match self.acl_token(accessor) {
            Some(token) => FreshIds { accessor_id: accessor.clone(), secret_id: token.secret_id.clone() },
            None => fresh(),
        })
    }

    /// What replaces this token if it is a member's. The successor has the same permissions, so an operator's edits hold.
    #[must_use]
    pub fn successor_of_token(&self, accessor: &str, fresh: impl Fn() -> FreshIds, now: i64) -> Option<NewTokens> {
        let old = self.acl_token(accessor)?;
        let member = self.member_with_token(&old.accessor_id)?;
        let mut tokens = NewTokens::new(&self.authority()?.datacenter, member, [fresh(), fresh()], now);

        let new = if member.agent_token == old.accessor_id { &mut tokens.agent } else { &mut tokens.default };
        new.policies.clone_from(&old.policies);
        new.roles.clone_from(&old.roles);
        new.service_identities.clone_from(&old.service_identities);
        new.node_identities.clone_from(&old.node_identities);
        new.templated_policies.clone_from(&old.templated_policies);
        Some(tokens)
    }

    pub fn members_lacking_tokens(&self) -> impl Iterator<Item = &Member> {
        self.members().filter(|member| self.lacks_token(member))
    }

    #[must_use]
    pub fn lacks_token(&self, member: &Member) -> bool {
        member.accessors().iter().any(|accessor| self.acl_token(accessor).is_none())
    }
}

impl Member {
    pub(super) fn accessors(&self) -> [&String; 2] {
        [&self.agent_token, &self.default_token]
    }
}
