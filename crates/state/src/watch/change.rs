//! A change of one key, one service instance or one check.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use crate::catalog::{CheckServiceNode, Node, NodeService, StringMap, may_read};
use crate::health::HealthCheck;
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

    /// An estimate of the memory that this change keeps alive once the state no longer has its record.
    #[must_use]
    pub fn bytes(&self) -> usize {
        ALLOCATION_BYTES
            + match self {
                Change::Key(entry) => size_of::<Entry>() + ALLOCATION_BYTES + entry.key.len() + entry.value.0.len(),
                Change::KeyDeleted(key) => key.len(),
                Change::Instance(row) => {
                    let checks: usize = row.checks.iter().map(|check| check_bytes(check)).sum();
                    node_bytes(&row.node) + service_bytes(&row.service) + checks
                }
                Change::Check(check) => check_bytes(check),
                Change::InstanceDeleted(names) | Change::CheckDeleted(names) => {
                    3 * ALLOCATION_BYTES + text_bytes(&[&names.node, &names.id, &names.service])
                }
            }
    }
}

fn node_bytes(node: &Node) -> usize {
    let maps = map_bytes(node.meta.as_ref()) + map_bytes(node.tagged_addresses.as_ref());
    size_of::<Node>() + text_bytes(&[&node.node, &node.address]) + maps
}

fn service_bytes(service: &NodeService) -> usize {
    // The configuration of a proxy is a tree of any size.
    let proxy =
        if service.kind.is_empty() { 0 } else { wire::msgpack::to_vec(&service.proxy).map_or(0, |bytes| bytes.len()) };
    let texts = text_bytes(&[&service.id, &service.service, &service.address]);
    size_of::<NodeService>() + texts + list_bytes(&service.tags) + map_bytes(service.meta.as_ref()) + proxy
}

fn check_bytes(check: &HealthCheck) -> usize {
    let texts = [&check.check_id, &check.name, &check.notes, &check.output, &check.definition.body];
    size_of::<HealthCheck>() + text_bytes(&texts) + list_bytes(&check.service_tags)
}

fn text_bytes(texts: &[&String]) -> usize {
    texts.iter().map(|text| text.len()).sum()
}

fn list_bytes(list: &[String]) -> usize {
    list.iter().map(|text| ALLOCATION_BYTES + text.len()).sum()
}

fn map_bytes(map: Option<&StringMap>) -> usize {
    map.into_iter().flatten().map(|(key, value)| 2 * ALLOCATION_BYTES + key.len() + value.len()).sum()
}
