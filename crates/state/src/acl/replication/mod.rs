//! Compares replicated tables with those of the primary datacenter and computes the differences.
//!
//! Invariants: two tables are equal if their digests are, and then nothing is written. Raft indexes are ignored, since
//! each datacenter has its own.
//!
//! Not here: local tokens and the auth methods and binding rules that create them, which are not replicated.

mod config_entries;
mod obstacle;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use go::Case as _;

pub use self::table::{BATCH, Object, Plan, Table, singles};
use super::hash::blake2b_256;
use super::policy::builtin;
use super::{AuthMethod, BindingRule, Policy, Role, Token, fold};
use crate::config_entry::Entry;
use crate::system_metadata::SystemMetadataRequest;
use crate::{Command, Index, State};

/// The content hashes of a table's rows, by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rows(BTreeMap<String, Row>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Row {
    /// The display name.
    name: String,
    content: Bytes,
}

/// The changes that make one table equal to another.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Difference {
    /// Rows that the other table does not have.
    pub surplus: Vec<String>,
    /// Rows that are missing or differ.
    pub wanted: Vec<String>,
}

impl Rows {
    fn of<'r, R: 'r>(rows: impl IntoIterator<Item = &'r R>, row: impl Fn(&R) -> (String, String, Bytes)) -> Rows {
        let rows = rows.into_iter().map(|known| {
            let (id, name, content) = row(known);
            (id, Row { name, content })
        });
        Rows(rows.collect())
    }

    /// Built-in policies are not replicated; each server uses those of its own version.
    #[must_use]
    pub fn of_policies<'r>(policies: impl IntoIterator<Item = &'r Arc<Policy>>) -> Rows {
        let mut rows =
            Rows::of(policies, |policy| (fold(&policy.id).to_string(), policy.name.clone(), policy.hash.0.clone()));
        for policy in builtin() {
            rows.0.remove(&*fold(&policy.id));
        }
        rows
    }

    #[must_use]
    pub fn of_roles<'r>(roles: impl IntoIterator<Item = &'r Arc<Role>>) -> Rows {
        Rows::of(roles, |role| (fold(&role.id).to_string(), role.name.clone(), role.hash.0.clone()))
    }

    /// Local tokens are left out. A token that was deleted and created again may have the same accessor and hash, but
    /// another secret. Its time of creation tells them apart, and every listing has that.
    #[must_use]
    pub fn of_tokens<'r>(tokens: impl IntoIterator<Item = &'r Arc<Token>>) -> Rows {
        let global = tokens.into_iter().filter(|token| !token.local);
        Rows::of(global, |token| {
            let accessor = fold(&token.accessor_id).to_string();
            let created =
                (token.create_time.unix_seconds().to_le_bytes(), token.create_time.subsec_nanos().to_le_bytes());
            (accessor.clone(), accessor, [&token.hash.0[..], &created.0, &created.1].concat().into())
        })
    }

    /// Methods that make local tokens are left out.
    #[must_use]
    pub fn of_auth_methods<'r>(methods: impl IntoIterator<Item = &'r Arc<AuthMethod>>) -> Rows {
        let global = methods.into_iter().filter(|method| method.makes_global_tokens());
        Rows::of(global, |method| {
            let bare = AuthMethod { create_index: Index(0), modify_index: Index(0), ..AuthMethod::clone(method) };
            (fold(&method.name).to_string(), method.name.clone(), digest_of(&bare))
        })
    }

    /// Includes only the rules of the given auth methods, whose names must be case-folded.
    #[must_use]
    pub fn of_binding_rules<'r>(
        rules: impl IntoIterator<Item = &'r Arc<BindingRule>>,
        methods: &BTreeSet<String>,
    ) -> Rows {
        let rules = rules.into_iter().filter(|rule| methods.contains(&*fold(&rule.auth_method)));
        Rows::of(rules, |rule| {
            let bare = BindingRule { create_index: Index(0), modify_index: Index(0), ..BindingRule::clone(rule) };
            (fold(&rule.id).to_string(), rule.id.clone(), digest_of(&bare))
        })
    }

    /// Compat: exported services are not replicated from the primary datacenter.
    #[must_use]
    pub fn of_config_entries<'r>(entries: impl IntoIterator<Item = &'r Arc<Entry>>) -> Rows {
        let entries =
            entries.into_iter().filter(|entry| !matches!(entry.kind(), "exported-services" | "bound-api-gateway"));
        Rows::of(entries, |entry| {
            let id = format!("{}/{}", entry.kind(), entry.name().lower_case());
            (id.clone(), id, digest_of(&entry.content()))
        })
    }

    /// The changes that make these rows equal to `those`.
    #[must_use]
    pub fn difference(&self, those: &Rows) -> Difference {
        let surplus = self.0.keys().filter(|id| !those.0.contains_key(*id)).cloned().collect();
        let wanted = those.0.iter().filter(|(id, row)| self.0.get(*id).is_none_or(|own| own.content != row.content));
        Difference { surplus, wanted: wanted.map(|(id, _)| id.clone()).collect() }
    }

    /// A hex digest of the rows.
    #[must_use]
    pub fn digest(&self) -> String {
        let mut text = Vec::new();
        for (id, row) in &self.0 {
            text.extend_from_slice(id.as_bytes());
            text.push(0);
            text.extend_from_slice(&blake2b_256(&row.content));
        }
        blake2b_256(&text).iter().fold(String::new(), |mut hex, byte| {
            // Writing to a `String` cannot fail.
            let _ = write!(hex, "{byte:02x}");
            hex
        })
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ids of all rows.
    #[must_use]
    pub fn ids(&self) -> BTreeSet<String> {
        self.0.keys().cloned().collect()
    }

    /// A row's display name.
    #[must_use]
    pub fn name<'r>(&'r self, id: &'r str) -> &'r str {
        self.0.get(id).map_or(id, |row| &row.name)
    }
}

fn digest_of<T: serde::Serialize>(value: &T) -> Bytes {
    // A value that fails to encode gets a different hash from any that encodes.
    Bytes::copy_from_slice(&blake2b_256(&wire::msgpack::to_vec(value).unwrap_or_default()))
}

/// The system metadata key that names the datacenter we replicate from.
const FOLLOWS: &str = "acl-replicated-from";

/// The command that records `primary` as the replication source.
#[must_use]
pub fn follow(primary: &str) -> Command {
    Command::SystemMetadata(SystemMetadataRequest::set(FOLLOWS, primary.to_owned()))
}

impl State {
    /// The replication source, once replication has started.
    #[must_use]
    pub fn acl_follows(&self) -> Option<&str> {
        self.system_metadata(FOLLOWS)
    }

    /// See [`Rows::of_policies`].
    #[must_use]
    pub fn policy_rows(&self) -> Rows {
        Rows::of_policies(self.acl.policies())
    }

    /// See [`Rows::of_roles`].
    #[must_use]
    pub fn role_rows(&self) -> Rows {
        Rows::of_roles(self.acl.roles())
    }

    /// See [`Rows::of_tokens`].
    #[must_use]
    pub fn token_rows(&self) -> Rows {
        Rows::of_tokens(self.acl.tokens.values())
    }

    /// Whether there are no global tokens yet.
    #[must_use]
    pub fn token_rows_are_empty(&self) -> bool {
        self.acl.tokens.values().all(|token| token.local)
    }

    /// See [`Rows::of_auth_methods`].
    #[must_use]
    pub fn auth_method_rows(&self) -> Rows {
        Rows::of_auth_methods(self.acl.auth_methods.values())
    }

    /// See [`Rows::of_binding_rules`]: those of methods that make global tokens.
    #[must_use]
    pub fn binding_rule_rows(&self) -> Rows {
        Rows::of_binding_rules(self.acl.binding_rules.values(), &self.auth_method_rows().ids())
    }

    /// See [`Rows::of_config_entries`].
    #[must_use]
    pub fn config_entry_rows(&self) -> Rows {
        Rows::of_config_entries(self.config_entry.iter())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acl::Secret;

    use super::{Difference, Rows, follow};
    use crate::acl::{AclCommand, Policy, Token, TokenBatchSet};
    use crate::{Command, Index, State};

    fn policy(id: &str, rules: &str) -> Arc<Policy> {
        let mut policy =
            Policy { id: id.to_owned(), name: format!("p-{id}"), rules: rules.to_owned(), ..Policy::default() };
        policy.set_hash();
        Arc::new(policy)
    }

    #[test]
    fn tables_are_the_same_when_their_digests_are() {
        let rows = |policies: &[Arc<Policy>]| Rows::of_policies(policies);
        let (a, b, other) = (policy("a", "x"), policy("b", "x"), policy("b", "y"));
        let moved = Arc::new(Policy { modify_index: Index(9), ..Policy::clone(&b) });
        assert_eq!(rows(&[a.clone(), b.clone()]).digest(), rows(&[moved, a.clone()]).digest());
        assert_ne!(rows(&[a.clone(), b.clone()]).digest(), rows(&[a.clone(), other.clone()]).digest());
        assert_ne!(rows(std::slice::from_ref(&a)).digest(), rows(&[]).digest());
        let difference = rows(&[a.clone(), b]).difference(&rows(&[other, policy("c", "")]));
        assert_eq!(difference, Difference { surplus: vec!["a".into()], wanted: vec!["b".into(), "c".into()] });
        assert_eq!(rows(std::slice::from_ref(&a)).difference(&rows(&[a])), Difference::default());
    }

    #[test]
    fn local_tokens_are_not_replicated() {
        let token = |id: &str, local| Token {
            accessor_id: id.to_owned(),
            secret_id: Secret::new(id),
            local,
            ..Token::default()
        };
        let mut state = State::default();
        let before = state.token_rows().digest();
        let batch = TokenBatchSet { tokens: vec![token("a", true)], ..TokenBatchSet::default() };
        state.apply(Index(1), Command::Acl(AclCommand::TokenSet(batch)));
        assert_eq!(state.token_rows().digest(), before);
        let batch = TokenBatchSet { tokens: vec![token("b", false)], ..TokenBatchSet::default() };
        state.apply(Index(2), Command::Acl(AclCommand::TokenSet(batch)));
        assert_eq!(state.token_rows().len(), 1);
    }

    #[test]
    fn replication_source_is_recorded() {
        let mut state = State::default();
        for (index, primary) in [(1, "dc1"), (2, "dc3")] {
            state.apply(Index(index), follow(primary));
            assert_eq!(state.acl_follows(), Some(primary));
        }
    }
}
