//! A change of one key, one service instance or one check.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};
use wire::footprint;

use crate::Index;
use crate::catalog::{CheckServiceNode, Node, NodeService, may_read};
use crate::health::{HealthCheck, hide_secrets};
use crate::kv::{Entry, Key};

/// The estimated cost of one allocation and the pointer to it.
const ALLOCATION_BYTES: usize = 48;

/// The new version of a record, or its deletion. Records are shared with the state, so cloning is cheap.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Change {
    Key(Arc<Entry>),
    KeyDeleted(Key),
    Instance(Arc<CheckServiceNode>),
    InstanceDeleted(Arc<Names<String>>),
    Check(Arc<HealthCheck>),
    CheckDeleted(Arc<Names<String>>),
}

/// The names that decide which watches select an instance or a check, and which tokens may read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Names<T> {
    pub node: T,
    /// The service ID of an instance, or the ID of a check.
    pub id: T,
    /// Empty for the checks of a node.
    pub service: T,
}

impl<'a> Names<&'a str> {
    pub(super) fn of_instance(node: &'a Node, service: &'a NodeService) -> Self {
        Names { node: &node.node, id: &service.id, service: &service.service }
    }

    pub(super) fn of_check(check: &'a HealthCheck) -> Self {
        Names { node: &check.node, id: &check.check_id, service: &check.service_name }
    }

    pub(super) fn owned(self) -> Arc<Names<String>> {
        Arc::new(Names { node: self.node.into(), id: self.id.into(), service: self.service.into() })
    }
}

impl Change {
    /// The key, if this is the change of one.
    #[must_use]
    pub fn key(&self) -> Option<&Key> {
        match self {
            Change::Key(entry) => Some(&entry.key),
            Change::KeyDeleted(key) => Some(key),
            _ => None,
        }
    }

    /// The names of an instance or a check. They are empty for a key.
    #[must_use]
    pub fn names(&self) -> Names<&str> {
        match self {
            Change::Key(_) | Change::KeyDeleted(_) => Names { node: "", id: "", service: "" },
            Change::Instance(row) => Names::of_instance(&row.node, &row.service),
            Change::Check(check) => Names::of_check(check),
            Change::InstanceDeleted(names) | Change::CheckDeleted(names) => {
                Names { node: &names.node, id: &names.id, service: &names.service }
            }
        }
    }

    #[must_use]
    pub fn is_deletion(&self) -> bool {
        matches!(self, Change::KeyDeleted(_) | Change::InstanceDeleted(_) | Change::CheckDeleted(_))
    }

    /// Whether the token may see this change. A deletion needs the same permissions as the deleted record.
    #[must_use]
    pub fn is_readable(&self, may: &dyn Authorizer) -> bool {
        let Names { node, service, .. } = self.names();
        self.key().map_or_else(|| may_read(node, service, may), |key| may.allows(Need::read(Resource::Key(key))))
    }

    /// The change as this token may see it, if it is readable.
    #[must_use]
    pub fn shown_to(mut self, may: &dyn Authorizer) -> Change {
        match &mut self {
            Change::Check(check) => hide_secrets([check], may),
            Change::Instance(row) if row.checks.iter().any(|check| check.has_secrets_from(may)) => {
                hide_secrets(&mut Arc::make_mut(row).checks, may);
            }
            _ => {}
        }
        self
    }

    /// An estimate of the memory of this change with its whole record.
    #[must_use]
    pub fn bytes(&self) -> usize {
        ALLOCATION_BYTES
            + match self {
                Change::Key(entry) => size_of::<Entry>() + ALLOCATION_BYTES + entry.key.len() + entry.value.0.len(),
                Change::KeyDeleted(key) => key.len(),
                Change::Instance(row) => {
                    let checks: usize = row.checks.iter().map(|check| footprint::of(&**check)).sum();
                    footprint::of(&*row.node) + footprint::of(&*row.service) + checks
                }
                Change::Check(check) => footprint::of(&**check),
                Change::InstanceDeleted(names) | Change::CheckDeleted(names) => footprint::of(&**names),
            }
    }
}

/// An estimate of the memory that the changes of one index add to the history.
///
/// A record counts once, at the index that wrote it. All instances on a node share it and its checks, and each new check
/// is a change of its own.
pub(super) fn added_bytes(index: Index, changes: &[Change]) -> usize {
    let mut counted_node = None;
    let added = changes.iter().map(|change| {
        let Change::Instance(row) = change else { return change.bytes() };
        let mut bytes = 2 * ALLOCATION_BYTES + size_of::<CheckServiceNode>() + size_of_val(&*row.checks);
        if row.service.modify_index == index {
            bytes += footprint::of(&*row.service);
        }
        // Instances are sorted by node.
        if row.node.modify_index == index && counted_node.replace(&row.node.node) != Some(&row.node.node) {
            bytes += footprint::of(&*row.node);
        }
        bytes
    });
    added.sum()
}
