//! Completes partial IDs: lists all objects of a kind and finds the one whose ID starts with the given text.

use serde_json::Value;
use state::acl::{ANONYMOUS_ID, builtin};

use crate::acl::fetch;
use crate::client::Request;
use crate::{CommandError, Invocation};

/// Kinds of objects whose IDs can be abbreviated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObjectKind {
    Token,
    Policy,
    Role,
    BindingRule,
}

/// The length of a complete ID.
const UUID_LENGTH: usize = 36;

impl ObjectKind {
    /// The name in error messages.
    pub(super) fn word(self) -> &'static str {
        match self {
            ObjectKind::Token => "token",
            ObjectKind::Policy => "policy",
            ObjectKind::Role => "role",
            ObjectKind::BindingRule => "rule",
        }
    }

    /// The path that lists all objects of this kind, and the field that holds their IDs.
    fn list(self) -> (&'static str, &'static str) {
        match self {
            ObjectKind::Token => ("/v1/acl/tokens", "AccessorID"),
            ObjectKind::Policy => ("/v1/acl/policies", "ID"),
            ObjectKind::Role => ("/v1/acl/roles", "ID"),
            ObjectKind::BindingRule => ("/v1/acl/binding-rules", "ID"),
        }
    }

    /// The IDs of built-in objects, which are found by name without a request.
    fn known(self, given: &str) -> Option<String> {
        match self {
            ObjectKind::Token if given == "anonymous" => Some(ANONYMOUS_ID.to_owned()),
            ObjectKind::Policy => builtin().into_iter().find(|policy| policy.name == given).map(|policy| policy.id),
            _ => None,
        }
    }
}

/// Completes an ID. Error messages start with `words`.
pub(super) fn complete(
    invocation: &mut Invocation<'_>,
    kind: ObjectKind,
    given: &str,
    words: &str,
) -> Result<String, CommandError> {
    if let Some(id) = kind.known(given) {
        return Ok(id);
    }
    if given.len() == UUID_LENGTH {
        return Ok(given.to_owned());
    }
    let (path, field) = kind.list();
    let rows: Vec<Value> = fetch(invocation, Request::get(path), words)?;
    let ids = rows.iter().filter_map(|row| row.get(field)?.as_str());
    let mut fitting = ids.filter(|id| id.starts_with(given));
    let word = kind.word();
    match (fitting.next(), fitting.next()) {
        (Some(id), None) => Ok(id.to_owned()),
        (Some(_), Some(_)) => Err(format!("{words}: Partial {word} ID is not unique").into()),
        (None, _) if kind == ObjectKind::BindingRule => {
            Err(format!("{words}: no such rule ID with prefix: {given}: ACL not found").into())
        }
        (None, _) => Err(format!("{words}: No such {word} ID with prefix: {given}").into()),
    }
}
