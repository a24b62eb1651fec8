//! Auth methods: they create tokens for identities that an external system has verified.
//!
//! Invariants: an auth method is deleted together with its binding rules and its tokens; its secrets are shown only
//! with permission to change it.
//!
//! Not here: the meaning of a method's configuration, which the code that verifies logins knows.

use std::sync::Arc;

use acl::secret::{HIDDEN, is_placeholder};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use wire::duration::GoDuration;

use super::{AUTH_METHODS, binding_rule, token};
use crate::{Apply, Error, Index, Indexes, Rule, State, Topic};

/// A way to log in (`structs.ACLAuthMethod`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(
    default,
    rename = "ACLAuthMethod|Alias|struct { MaxTokenTTL interface {}; *structs.Alias }",
    rename_all = "PascalCase"
)]
pub struct AuthMethod {
    /// The maximum lifetime of this method's tokens; zero means unlimited.
    #[serde(rename = "MaxTokenTTL", with = "wire::duration::as_string", skip_serializing_if = "GoDuration::is_zero")]
    pub max_token_ttl: GoDuration,
    pub name: String,
    pub r#type: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub display_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// `local` (also when empty) or `global`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_locality: String,
    /// The template for the names of its tokens.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_name_format: String,
    pub config: Option<Map<String, Value>>,
    pub create_index: Index,
    pub modify_index: Index,
}

/// A method without its configuration, as lists show it.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuthMethodStub<'a> {
    #[serde(rename = "MaxTokenTTL", with = "wire::duration::as_string", skip_serializing_if = "GoDuration::is_zero")]
    pub max_token_ttl: GoDuration,
    pub name: &'a str,
    pub r#type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub display_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub description: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub token_locality: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub token_name_format: &'a str,
    pub create_index: Index,
    pub modify_index: Index,
}

/// Log message type 27.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuthMethodBatchSet {
    pub auth_methods: Vec<AuthMethod>,
}

/// Log message type 28.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuthMethodBatchDelete {
    pub auth_method_names: Vec<String>,
}

/// The system metadata with the key that protects OIDC logins in progress. Archives leave it out.
pub const OIDC_KEY: &str = "curule-oidc-key";

/// The settings that are secrets, by their names in all types of auth methods.
const SECRETS: [&str; 3] = ["ServiceAccountJWT", "OIDCClientSecret", "OIDCClientAssertion"];

fn is_secret(setting: &str) -> bool {
    // Names of settings are not case-sensitive.
    SECRETS.iter().any(|secret| secret.eq_ignore_ascii_case(setting))
}

impl AuthMethod {
    /// Replaces secrets by a placeholder.
    pub(super) fn hide_secrets(&mut self) {
        let settings = self.config.iter_mut().flatten();
        for (_, value) in settings.filter(|(name, _)| is_secret(name)) {
            *value = Value::String(HIDDEN.to_owned());
        }
    }

    pub(super) fn has_hidden_secrets(&self) -> bool {
        self.config.iter().flatten().any(|(name, value)| is_secret(name) && value.as_str().is_some_and(is_placeholder))
    }

    /// Replaces placeholders by the secrets of the stored method. Fails with the name of a secret that is not stored.
    pub(super) fn restore_secrets(&mut self, stored: Option<&AuthMethod>) -> Result<(), String> {
        let stored = || stored.and_then(|stored| stored.config.as_ref()).into_iter().flatten();
        for (name, value) in self.config.iter_mut().flatten().filter(|(name, _)| is_secret(name)) {
            if value.as_str().is_some_and(is_placeholder) {
                let known = stored().find(|(known, _)| known.eq_ignore_ascii_case(name));
                value.clone_from(known.ok_or_else(|| name.clone())?.1);
            }
        }
        Ok(())
    }

    /// Whether its tokens are global.
    #[must_use]
    pub fn makes_global_tokens(&self) -> bool {
        self.token_locality == "global"
    }

    /// The list form, without the configuration.
    #[must_use]
    pub fn stub(&self) -> AuthMethodStub<'_> {
        AuthMethodStub {
            max_token_ttl: self.max_token_ttl,
            name: &self.name,
            r#type: &self.r#type,
            display_name: &self.display_name,
            description: &self.description,
            token_locality: &self.token_locality,
            token_name_format: &self.token_name_format,
            create_index: self.create_index,
            modify_index: self.modify_index,
        }
    }
}

pub(super) fn set(state: &mut State, apply: &mut Apply, mut method: AuthMethod) -> Result<(), Error> {
    if method.name.is_empty() {
        return Err(Error::failed("Missing ACL Auth Method Name"));
    }
    if method.r#type.is_empty() {
        return Err(Error::failed("Missing ACL Auth Method Type"));
    }
    let existing = state.acl.auth_method(&method.name);
    method.create_index = existing.map_or(apply.index, |existing| existing.create_index);
    method.modify_index = apply.index;
    if let Some(existing) = existing
        && state.follows(Rule::UnchangedObjectKeepsIndex)
        && **existing == (AuthMethod { modify_index: existing.modify_index, ..method.clone() })
    {
        return Ok(());
    }
    touch(state, apply);
    state.acl.put_auth_method(Arc::new(method));
    Ok(())
}

pub(super) fn delete(state: &mut State, apply: &mut Apply, name: &str) {
    let Some(method) = state.acl.auth_method(name).cloned() else { return };
    binding_rule::method_gone(state, apply, &method.name);
    token::method_gone(state, apply, &method);
    state.acl.drop_auth_method(name);
    touch(state, apply);
}

fn touch(state: &mut State, apply: &mut Apply) {
    state.indexes.raise(AUTH_METHODS, apply.index);
    apply.touch(Topic::AclAuthMethods);
}

pub(super) fn restore(table: &mut super::Table, method: AuthMethod, indexes: &mut Indexes) {
    indexes.raise(AUTH_METHODS, method.modify_index);
    table.put_auth_method(Arc::new(method));
}

impl State {
    /// The auth method of this name.
    #[must_use]
    pub fn acl_auth_method(&self, name: &str) -> Option<Arc<AuthMethod>> {
        self.acl.auth_method(name).cloned()
    }
}
