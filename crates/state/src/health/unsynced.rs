//! The checks that the leader adds to the instances of an agent which cannot bring the catalog up to date.
//!
//! They are ordinary checks, so they can only make an instance worse.
//!
//! Not here: when they are written (`cluster::features::unsynced`).

use std::collections::BTreeSet;

use super::{CRITICAL, HealthCheck, WARNING};
use crate::State;
use crate::catalog::{CheckServiceNode, fold};

/// The ID of the service follows.
pub const ID_PREFIX: &str = "_unsynced:";

#[must_use]
pub fn is_added(check: &HealthCheck) -> bool {
    check.check_id.starts_with(ID_PREFIX)
}

/// The nodes that have such a check. This looks at every check that does not pass.
#[must_use]
pub fn nodes(state: &State) -> BTreeSet<String> {
    let statuses = [CRITICAL, WARNING].map(fold);
    let checks = statuses.iter().flat_map(|status| state.health.in_state(status));
    checks.filter(|check| is_added(check)).map(|check| check.node.clone()).collect()
}

/// The instances of a node, if the catalog has it with this ID.
#[must_use]
pub fn instances(state: &State, node: &str, node_id: &str) -> Vec<CheckServiceNode> {
    let is_same =
        state.catalog.node(node).is_some_and(|own| !own.id.is_empty() && own.id.eq_ignore_ascii_case(node_id));
    if is_same { super::with_checks(state, state.catalog.instances_on(&fold(node))) } else { Vec::new() }
}
