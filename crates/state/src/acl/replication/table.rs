//! The replicated tables, and the commands that write and delete their objects locally.

use std::sync::Arc;

use go::Case as _;

use super::{Rows, config_entries};
use crate::acl::fold;
use crate::acl::{
    AclCommand, AuthMethod, AuthMethodBatchDelete, AuthMethodBatchSet, BindingRule, BindingRuleBatchDelete,
    BindingRuleBatchSet, Policy, PolicyBatchDelete, PolicyBatchSet, Role, RoleBatchDelete, RoleBatchSet, Token,
    TokenBatchDelete, TokenBatchSet,
};
use crate::config_entry::{ConfigEntryRequest, Entry, Op};
use crate::{Command, Level, State};

/// The number of objects fetched together and written in one log entry.
pub const BATCH: usize = 500;

/// A table owned by the primary datacenter. The variants are in dependency order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    Policies,
    Roles,
    AuthMethods,
    BindingRules,
    Tokens,
    ConfigEntries,
}

/// A full object from one of the tables.
#[derive(Debug, Clone)]
pub enum Object {
    Policy(Arc<Policy>),
    Role(Arc<Role>),
    AuthMethod(Arc<AuthMethod>),
    BindingRule(Arc<BindingRule>),
    Token(Arc<Token>),
    ConfigEntry(Arc<Entry>),
}

/// The commands that bring a local table up to date with the primary datacenter.
#[derive(Debug, Default)]
pub struct Plan {
    pub commands: Vec<Command>,
    /// Why some objects are not written.
    pub problems: Vec<String>,
}

impl Object {
    /// The object's id within its table.
    #[must_use]
    pub fn id(&self) -> String {
        match self {
            Object::Policy(policy) => policy.id.lower_case(),
            Object::Role(role) => role.id.lower_case(),
            Object::AuthMethod(method) => method.name.lower_case(),
            Object::BindingRule(rule) => rule.id.lower_case(),
            Object::Token(token) => token.accessor_id.lower_case(),
            Object::ConfigEntry(entry) => format!("{}/{}", entry.kind(), entry.name().lower_case()),
        }
    }
}

impl Table {
    /// The tables to replicate, given whether ACLs and token replication are enabled.
    #[must_use]
    pub fn copied(acls: bool, tokens: bool) -> Vec<Table> {
        let mut tables = Vec::new();
        if acls {
            tables.extend([Table::Policies, Table::Roles]);
        }
        if acls && tokens {
            tables.extend([Table::AuthMethods, Table::BindingRules, Table::Tokens]);
        }
        tables.push(Table::ConfigEntries);
        tables
    }

    /// The table's name in metrics and the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Table::Policies => "acl-policies",
            Table::Roles => "acl-roles",
            Table::AuthMethods => "acl-auth-methods",
            Table::BindingRules => "acl-binding-rules",
            Table::Tokens => "acl-tokens",
            Table::ConfigEntries => "config-entries",
        }
    }

    /// The plural noun for the table's objects, used in messages.
    #[must_use]
    pub fn plural(self) -> &'static str {
        match self {
            Table::Policies => "policies",
            Table::Roles => "roles",
            Table::AuthMethods => "auth methods",
            Table::BindingRules => "binding rules",
            Table::Tokens => "tokens",
            Table::ConfigEntries => "config entries",
        }
    }

    /// The table's rows in this state.
    #[must_use]
    pub fn rows(self, state: &State) -> Rows {
        match self {
            Table::Policies => state.policy_rows(),
            Table::Roles => state.role_rows(),
            Table::AuthMethods => state.auth_method_rows(),
            Table::BindingRules => state.binding_rule_rows(),
            Table::Tokens => state.token_rows(),
            Table::ConfigEntries => state.config_entry_rows(),
        }
    }

    /// Plans to delete `surplus` and to write `objects`. `is_whole`: the listing is known to hide nothing.
    #[must_use]
    pub fn plan(self, here: &State, mut surplus: Vec<String>, mut objects: Vec<Object>, is_whole: bool) -> Plan {
        if self == Table::ConfigEntries {
            // Writes come first, so that a service which keeps an entry keeps its virtual IP.
            let written = objects.into_iter().filter_map(|object| match object {
                Object::ConfigEntry(entry) => Some(ConfigEntryRequest::new(Op::Replicate, Arc::unwrap_or_clone(entry))),
                _ => None,
            });
            let deleted =
                surplus.iter().filter_map(|id| named(id)).map(|entry| ConfigEntryRequest::new(Op::Delete, entry));
            return config_entries::plan(here, written.chain(deleted).collect(), is_whole);
        }
        let mut problems = Vec::new();
        objects.retain(|object| object.obstacle(here).map(|problem| problems.push(problem)).is_none());
        problems.dedup();
        // A rule follows once its method has been copied.
        objects.retain(|object| match object {
            Object::BindingRule(rule) => here.acl.auth_method(&rule.auth_method).is_some(),
            _ => true,
        });
        surplus.extend(objects.iter().filter_map(|object| conflicting_row(here, object)));
        surplus.sort_unstable();
        surplus.dedup();
        if here.level() < Level::REPAIR || here.migration().is_some() {
            // Some servers here would drop it. The token's hash does not cover it.
            for object in &mut objects {
                if let Object::Token(token) = object
                    && !token.subject.is_empty()
                {
                    Arc::make_mut(token).subject.clear();
                }
            }
        }
        let mut commands = self.deletions(&surplus);
        while !objects.is_empty() {
            let rest = objects.split_off(objects.len().min(BATCH));
            commands.extend(writes(objects));
            objects = rest;
        }
        Plan { commands, problems }
    }

    /// The resource and the name on which a token needs `read`. Without that permission, listings omit this row.
    #[must_use]
    pub fn guard(self, id: &str) -> Option<(&'static str, String)> {
        let entry = named(id).filter(|_| self == Table::ConfigEntries)?;
        Some((entry.guarding_resource()?, entry.name().to_owned()))
    }

    /// The commands that delete these rows of an ACL table.
    fn deletions(self, ids: &[String]) -> Vec<Command> {
        let delete = |ids: &[String]| {
            let ids = ids.to_vec();
            Command::Acl(match self {
                Table::Policies => AclCommand::PolicyDelete(PolicyBatchDelete { policy_ids: ids }),
                Table::Roles => AclCommand::RoleDelete(RoleBatchDelete { role_ids: ids }),
                Table::AuthMethods => AclCommand::AuthMethodDelete(AuthMethodBatchDelete { auth_method_names: ids }),
                Table::BindingRules => AclCommand::BindingRuleDelete(BindingRuleBatchDelete { binding_rule_ids: ids }),
                Table::Tokens | Table::ConfigEntries => AclCommand::TokenDelete(TokenBatchDelete { token_ids: ids }),
            })
        };
        ids.chunks(BATCH).map(delete).collect()
    }
}

/// The config entry that has this id.
fn named(id: &str) -> Option<Entry> {
    let (kind, name) = id.split_once('/')?;
    Entry::named(kind, name).ok()
}

/// The local row that conflicts with this object: one that still has its name, or a token that was recreated with the
/// same accessor and a new secret. The row is written again if it is still needed. Local tokens are never returned.
fn conflicting_row(here: &State, object: &Object) -> Option<String> {
    let (found, own) = match object {
        Object::Policy(policy) => (here.acl.policy_named(&policy.name)?.id.as_str(), &policy.id),
        Object::Role(role) => (here.acl.role_named(&role.name)?.id.as_str(), &role.id),
        Object::Token(token) => {
            let same = here.acl.stored_token(&token.accessor_id).filter(|known| known.secret_id != token.secret_id);
            let other = || here.acl.stored_token_by_secret(token.secret_id.expose());
            let other = same.or_else(other).filter(|known| !known.local)?;
            // If the secret matches too, it is the same token.
            let is_itself = other.secret_id == token.secret_id && fold(&other.accessor_id) == fold(&token.accessor_id);
            return (!is_itself).then(|| fold(&other.accessor_id).to_string());
        }
        Object::AuthMethod(_) | Object::BindingRule(_) | Object::ConfigEntry(_) => return None,
    };
    (fold(found) != fold(own)).then(|| fold(found).to_string())
}

/// Splits a rejected batch into one command per object. Returns nothing if the batch has at most one.
#[must_use]
pub fn singles(command: &Command) -> Vec<Command> {
    fn each<T: Clone>(objects: &[T], object: fn(Arc<T>) -> Object) -> Vec<Command> {
        let several = if objects.len() > 1 { objects } else { &[] };
        several.iter().flat_map(|one| writes([object(Arc::new(one.clone()))])).collect()
    }
    match command {
        Command::Acl(AclCommand::PolicySet(batch)) => each(&batch.policies, Object::Policy),
        Command::Acl(AclCommand::RoleSet(batch)) => each(&batch.roles, Object::Role),
        Command::Acl(AclCommand::TokenSet(batch)) => each(&batch.tokens, Object::Token),
        Command::Acl(AclCommand::AuthMethodSet(batch)) => each(&batch.auth_methods, Object::AuthMethod),
        Command::Acl(AclCommand::BindingRuleSet(batch)) => each(&batch.binding_rules, Object::BindingRule),
        _ => Vec::new(),
    }
}

/// The commands that write these ACL objects: one per kind.
fn writes(objects: impl IntoIterator<Item = Object>) -> Vec<Command> {
    let (mut policies, mut roles, mut auth_methods, mut binding_rules, mut tokens) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for object in objects {
        match object {
            Object::Policy(policy) => policies.push(Arc::unwrap_or_clone(policy)),
            Object::Role(role) => roles.push(Arc::unwrap_or_clone(role)),
            Object::AuthMethod(method) => auth_methods.push(Arc::unwrap_or_clone(method)),
            Object::BindingRule(rule) => binding_rules.push(Arc::unwrap_or_clone(rule)),
            Object::Token(token) => tokens.push(Arc::unwrap_or_clone(token)),
            Object::ConfigEntry(_) => {}
        }
    }
    let mut commands = Vec::new();
    if !policies.is_empty() {
        commands.push(AclCommand::PolicySet(PolicyBatchSet { policies }));
    }
    if !roles.is_empty() {
        commands.push(AclCommand::RoleSet(RoleBatchSet { roles, allow_missing_links: true }));
    }
    if !auth_methods.is_empty() {
        commands.push(AclCommand::AuthMethodSet(AuthMethodBatchSet { auth_methods }));
    }
    if !binding_rules.is_empty() {
        commands.push(AclCommand::BindingRuleSet(BindingRuleBatchSet { binding_rules }));
    }
    if !tokens.is_empty() {
        let batch =
            TokenBatchSet { tokens, allow_missing_links: true, from_replication: true, ..TokenBatchSet::default() };
        commands.push(AclCommand::TokenSet(batch));
    }
    commands.into_iter().map(Command::Acl).collect()
}
