//! Hides the values of a check's HTTP headers, which often are credentials.
//!
//! Invariants: a token that may write the check sees them. consul-esm needs them for its requests, and writes back the
//! record that it has read.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};

use super::HealthCheck;
use crate::catalog::CheckServiceNode;

const HIDDEN: &str = "<hidden>";

impl HealthCheck {
    /// Whether it has headers that this token may not see.
    #[must_use]
    pub fn has_secrets_from(&self, may: &dyn Authorizer) -> bool {
        let writes = |resource| may.allows(Need::write(resource));
        let writes_service = || !self.service_name.is_empty() && writes(Resource::Service(&self.service_name));
        !self.definition.header.is_empty() && !writes_service() && !writes(Resource::Node(&self.node))
    }
}

/// Hides what the token may not see.
pub fn hide_secrets<'a>(checks: impl IntoIterator<Item = &'a mut Arc<HealthCheck>>, may: &dyn Authorizer) {
    checks.into_iter().filter(|check| check.has_secrets_from(may)).for_each(hide_headers);
}

pub(crate) fn hide_headers(check: &mut Arc<HealthCheck>) {
    if !check.definition.header.is_empty() {
        Arc::make_mut(check).definition.header.values_mut().flatten().for_each(|value| HIDDEN.clone_into(value));
    }
}

/// Drops the instances that the token may not read, and hides the secrets of the others. Returns whether any was dropped.
pub(crate) fn redact_instances(rows: &mut Vec<CheckServiceNode>, may: &dyn Authorizer) -> bool {
    let before = rows.len();
    rows.retain(|row| row.is_readable(may));
    hide_secrets(rows.iter_mut().flat_map(|row| &mut row.checks), may);
    rows.len() != before
}
