//! The objects of the primary datacenter that must not be written here.
//!
//! Invariants: replication never replaces an object that belongs to this datacenter, never adds a binding rule to one
//! of its own auth methods, and never stores a placeholder as a secret.

use go::quote;

use super::Object;
use crate::State;

impl Object {
    /// Why this object is not copied, as a sentence for the operator.
    pub(super) fn obstacle(&self, here: &State) -> Option<String> {
        let is_own_method = |name: &str| here.acl.auth_method(name).is_some_and(|own| !own.makes_global_tokens());
        let hidden = || "the replication token may not read secrets: it needs acl = \"write\"".to_owned();
        match self {
            Object::AuthMethod(method) if is_own_method(&method.name) => Some(format!(
                "the global auth method {} is not copied, because this datacenter has its own of that name",
                quote(&method.name)
            )),
            Object::AuthMethod(method) => method.has_hidden_secrets().then(hidden),
            Object::BindingRule(rule) => {
                let replaced = here.acl.binding_rule(&rule.id).map(|own| &own.auth_method);
                let own = replaced.into_iter().chain([&rule.auth_method]).find(|name| is_own_method(name))?;
                Some(format!(
                    "binding rule {} is not copied, because auth method {} is local here",
                    rule.id,
                    quote(own)
                ))
            }
            Object::Token(token) if token.secret_id.is_placeholder() => Some(hidden()),
            Object::Token(token) => {
                let same = [
                    here.acl.stored_token(&token.accessor_id),
                    here.acl.stored_token_by_secret(token.secret_id.expose()),
                ];
                let own = same.into_iter().flatten().find(|own| own.local)?;
                Some(format!(
                    "token {} is not copied, because the local token {} has its accessor or its secret",
                    token.accessor_id, own.accessor_id
                ))
            }
            Object::Policy(_) | Object::Role(_) | Object::ConfigEntry(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acl::Secret;
    use serde_json::json;

    use crate::acl::replication::{Object, Table};
    use crate::acl::{AclCommand, AuthMethod, Token, TokenBatchSet};
    use crate::{Command, State};

    fn is_written(table: Table, here: &State, object: Object) -> bool {
        let plan = table.plan(here, Vec::new(), vec![object], true);
        assert_ne!(plan.commands.is_empty(), plan.problems.is_empty());
        plan.problems.is_empty()
    }

    #[test]
    fn a_hidden_secret_does_not_replace_the_real_one() {
        let config = json!({"ServiceAccountJWT": "secret"}).as_object().cloned();
        let mut method = AuthMethod { name: "a".into(), config, ..AuthMethod::default() };
        assert!(is_written(Table::AuthMethods, &State::default(), Object::AuthMethod(Arc::new(method.clone()))));
        method.hide_secrets();
        assert!(!is_written(Table::AuthMethods, &State::default(), Object::AuthMethod(Arc::new(method))));
    }

    #[test]
    fn a_global_token_does_not_replace_a_local_one() {
        let token = |accessor: &str, secret| Token {
            accessor_id: accessor.into(),
            secret_id: Secret::new(secret),
            ..Token::default()
        };
        let (mut here, own) = (State::default(), Token { local: true, ..token("a", "s") });
        let batch = TokenBatchSet { tokens: vec![own], ..TokenBatchSet::default() };
        here.commit(Command::Acl(AclCommand::TokenSet(batch))).unwrap();
        let written = [token("a", "s"), token("a", "t"), token("b", "s"), token("b", "t")]
            .map(|global| is_written(Table::Tokens, &here, Object::Token(Arc::new(global))));
        assert_eq!(written, [false, false, false, true]);
    }
}
