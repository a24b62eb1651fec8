//! `acl token read -expanded`: prints a token with the rules of its policies, roles and identities.
//!
//! Invariants: rules of identities and templated policies are generated here, in the same way as the agent does for
//! authorization. All other rules come from the agent's response.

use std::fmt::Write as _;

use go::quote;
use serde::{Deserialize, Serialize};
use state::acl as stored;
use state::acl::{NodeIdentity, ServiceIdentity};

use crate::acl::grants::{self, TemplatedPolicy};
use crate::acl::policy::Policy;
use crate::acl::role::Role;
use crate::acl::token::Token;
use crate::acl::{Printable, show};
use crate::client::Request;
use crate::{Exit, Invocation};

/// The fields of the response besides the token.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Expansion {
    expanded_policies: Option<Vec<Policy>>,
    expanded_roles: Option<Vec<Role>>,
    #[serde(rename = "NamespaceDefaultPolicyIDs")]
    namespace_default_policy_ids: Option<Vec<String>>,
    #[serde(rename = "NamespaceDefaultRoleIDs")]
    namespace_default_role_ids: Option<Vec<String>>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    agent_default_policy: String,
    #[serde(rename = "AgentACLDownPolicy")]
    agent_down_policy: String,
    resolved_by_agent: String,
}

/// Printed as one object with the fields of both.
#[derive(Serialize)]
struct Expanded {
    #[serde(flatten)]
    expansion: Expansion,
    #[serde(flatten)]
    token: Token,
}

pub(super) fn read(invocation: &mut Invocation<'_>, request: Request, words: &str) -> Exit {
    let answer = invocation.ask(request, words)?;
    let wrong = |failure| format!("{words}: {failure}");
    let expanded = Expanded { expansion: answer.json().map_err(wrong)?, token: answer.json().map_err(wrong)? };
    show(invocation, &expanded)
}

impl Printable for Expanded {
    fn pretty(&self, meta: bool) -> String {
        let mut page = Page {
            policies: self.expansion.expanded_policies.as_deref().unwrap_or_default(),
            out: self.token.head(meta),
        };
        let Token { policies, roles, service_identities, node_identities, templated_policies, .. } = &self.token;
        page.section(0, "Policies", policies, |page, link| page.policy(1, &link.id));
        page.section(0, "Service Identities", service_identities, |page, identity| page.service(1, identity));
        page.section(0, "Node Identities", node_identities, |page, identity| page.node(1, identity));
        page.section(0, "Templated Policies", templated_policies, |page, policy| page.templated(1, policy));
        let known = self.expansion.expanded_roles.as_deref().unwrap_or_default();
        page.section(0, "Roles", roles, |page, link| {
            page.role(1, known.iter().find(|role| role.id == link.id).unwrap_or(&Role::default()));
        });
        page.line(0, "=== End of Authorizer Layer 0: Token ===");
        page.line(0, "=== Start of Authorizer Layer 2: Agent Configuration Defaults (Inherited) ===");
        page.line(
            0,
            "Description: As configured where the token was resolved; other agents may be configured otherwise",
        );
        let Expansion { agent_default_policy, agent_down_policy, resolved_by_agent, .. } = &self.expansion;
        page.line(0, &format!("Resolved By Agent: {}\n", quote(resolved_by_agent)));
        page.line(0, &format!("Default Policy: {agent_default_policy}"));
        page.line(1, "Description: What holds where no rule above says anything (default_policy)\n");
        page.line(0, &format!("Down Policy: {agent_down_policy}"));
        page.line(
            1,
            "Description: What holds while the token cannot be read from the primary datacenter (down_policy)\n",
        );
        page.out
    }
}

/// Indents all lines of `text` but the first by `depth` tabs.
fn indent_continuation(text: &str, depth: usize) -> String {
    text.replace('\n', &format!("\n{}", "\t".repeat(depth)))
}

/// Builds the output. Each level is indented by one tab.
struct Page<'a> {
    policies: &'a [Policy],
    out: String,
}

impl Page<'_> {
    fn line(&mut self, depth: usize, text: &str) {
        let _ = writeln!(self.out, "{}{text}", "\t".repeat(depth));
    }

    fn section<T>(&mut self, depth: usize, title: &str, items: &[T], mut print: impl FnMut(&mut Self, &T)) {
        if !items.is_empty() {
            self.line(depth, &format!("{title}:"));
        }
        items.iter().for_each(|item| print(self, item));
    }

    fn policy(&mut self, depth: usize, id: &str) {
        let none = Policy::default();
        let policy = self.policies.iter().find(|policy| policy.id == id).unwrap_or(&none);
        self.line(depth, &format!("Policy Name: {}", policy.name));
        self.line(depth + 1, &format!("ID: {}", policy.id));
        self.line(depth + 1, &format!("Description: {}", policy.description));
        self.line(depth + 1, "Rules:");
        let rules = indent_continuation(policy.rules.as_deref().unwrap_or_default(), depth + 2);
        self.line(depth + 2, &format!("{rules}\n"));
    }

    /// Prints the policy generated for an identity or a templated policy. Compat: its rules follow on the line of the
    /// title, and mostly start with a line break.
    fn synthetic(&mut self, depth: usize, policy: Option<stored::Policy>) {
        let policy = policy.unwrap_or_default();
        self.line(depth + 1, &format!("Description: {}", policy.description));
        let rules = indent_continuation(&policy.rules, depth + 2);
        self.line(depth + 1, &format!("Rules:{rules}\n"));
    }

    fn service(&mut self, depth: usize, identity: &ServiceIdentity) {
        self.line(depth, &format!("Name: {}", grants::service_line(identity)));
        self.synthetic(depth, identity.policy());
    }

    fn node(&mut self, depth: usize, identity: &NodeIdentity) {
        self.line(depth, &format!("Name: {}", grants::node_line(identity)));
        self.synthetic(depth, identity.policy());
    }

    fn templated(&mut self, depth: usize, policy: &TemplatedPolicy) {
        self.line(depth, &policy.template_name);
        let variables = policy.template_variables.iter().filter(|variables| !variables.name.is_empty());
        let variables = variables.map(|variables| stored::Variables { name: variables.name.clone() }).next();
        if let Some(variables) = &variables {
            self.line(depth + 1, &format!("Name: {}", variables.name));
        }
        self.line(depth + 1, &format!("Datacenters: {}", grants::datacenters(&policy.datacenters)));
        let policy = stored::TemplatedPolicy {
            template_name: policy.template_name.clone(),
            template_variables: variables,
            ..stored::TemplatedPolicy::default()
        };
        self.synthetic(depth, policy.policy());
    }

    fn role(&mut self, depth: usize, role: &Role) {
        self.line(depth, &format!("Role Name: {}", role.name));
        self.line(depth + 1, &format!("ID: {}", role.id));
        self.line(depth + 1, &format!("Description: {}", role.description));
        self.section(depth + 1, "Policies", &role.policies, |page, link| page.policy(depth + 2, &link.id));
        self.section(depth + 1, "Service Identities", &role.service_identities, |page, it| page.service(depth + 2, it));
        self.section(depth + 1, "Node Identities", &role.node_identities, |page, it| page.node(depth + 2, it));
    }
}
