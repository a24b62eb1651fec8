//! Auth methods of the Consul versions that leave them out of snapshots. Only the log still has them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{AclCommand, AuthMethod};
use crate::{Index, State};

/// Applies a command from before the snapshot to the auth methods. The snapshot has its effects on rules and tokens.
pub(crate) fn recover(state: &mut State, index: Index, command: AclCommand) {
    match command {
        AclCommand::AuthMethodSet(batch) => {
            for method in batch.auth_methods {
                let create_index = state.acl.auth_method(&method.name).map_or(index, |stored| stored.create_index);
                state.acl.put_auth_method(Arc::new(AuthMethod { create_index, modify_index: index, ..method }));
            }
        }
        AclCommand::AuthMethodDelete(batch) => {
            batch.auth_method_names.iter().for_each(|name| state.acl.drop_auth_method(name))
        }
        _ => {}
    }
}

/// Whether the outcome of a command depends on a method that is missing.
pub(crate) fn are_needed(state: &State, command: &AclCommand) -> bool {
    let is_missing = |name: &String| !name.is_empty() && state.acl.auth_method(name).is_none();
    match command {
        AclCommand::TokenSet(batch) if !batch.from_replication => {
            batch.tokens.iter().any(|token| is_missing(&token.auth_method))
        }
        AclCommand::BindingRuleSet(batch) => batch.binding_rules.iter().any(|rule| is_missing(&rule.auth_method)),
        AclCommand::AuthMethodDelete(batch) => batch.auth_method_names.iter().any(is_missing),
        _ => false,
    }
}

impl State {
    /// The auth methods that have binding rules, but do not exist.
    #[must_use]
    pub fn lost_auth_methods(&self) -> BTreeSet<&str> {
        let names = self.acl.binding_rules.values().map(|rule| rule.auth_method.as_str());
        names.filter(|name| self.acl.auth_method(name).is_none()).collect()
    }
}
