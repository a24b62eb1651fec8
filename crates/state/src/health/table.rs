//! The stored checks, with secondary indexes.
//!
//! Invariants: every secondary index holds exactly what recomputing it from the rows would give.

use std::sync::Arc;

use super::HealthCheck;
use crate::Folded;
use crate::byte_map::ByteMap;
use crate::catalog::{key_of, under};

/// All lookups ignore case.
#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    /// By node and check id.
    checks: ByteMap<Arc<HealthCheck>>,
    /// By node, service id (`""` for checks of the node) and check id.
    by_instance: ByteMap<Arc<HealthCheck>>,
    /// State, node and check id. An index of keys only: most writes change the output and not the state.
    states: ByteMap<()>,
    /// Service name, node and check id.
    services: ByteMap<()>,
}

impl Table {
    pub(crate) fn check(&self, node: &str, id: &str) -> Option<&Arc<HealthCheck>> {
        self.checks.get(&key_of(&[node, id]))
    }

    /// Every check in order of nodes and ids.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.checks.values()
    }

    /// The checks of a node and its services.
    pub(crate) fn on_node(&self, node: &Folded) -> impl Iterator<Item = &Arc<HealthCheck>> {
        under(&self.checks, &[node])
    }

    /// The checks of one instance, or of the node itself if the id is empty.
    pub(crate) fn of_instance(&self, node: &Folded, service: &Folded) -> impl Iterator<Item = &Arc<HealthCheck>> {
        under(&self.by_instance, &[node, service])
    }

    pub(crate) fn in_state(&self, state: &Folded) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.named(&self.states, state)
    }

    pub(crate) fn of_service(&self, service: &Folded) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.named(&self.services, service)
    }

    fn named<'a>(&'a self, index: &'a ByteMap<()>, name: &str) -> impl Iterator<Item = &'a Arc<HealthCheck>> {
        let prefix = key_of(&[name]);
        let length = prefix.len();
        index.with_prefix(prefix).filter_map(move |(key, ())| self.checks.get(&key[length..]))
    }

    pub(crate) fn put(&mut self, check: Arc<HealthCheck>) {
        let previous = self.checks.insert(&primary_key(&check), Arc::clone(&check));

        if let Some(previous) = previous.as_ref().filter(|previous| previous.status != check.status) {
            self.states.remove(&key_under(&previous.status, previous));
        }
        if previous.as_ref().is_none_or(|previous| previous.status != check.status) {
            self.states.insert(&key_under(&check.status, &check), ());
        }

        if previous.as_ref().is_none_or(|previous| service_of(previous) != service_of(&check)) {
            if let Some(previous) = &previous {
                self.unindex_service(previous);
            }
            if !check.service_name.is_empty() {
                self.services.insert(&key_under(&check.service_name, &check), ());
            }
        }
        self.by_instance.insert(&instance_key(&check), check);
    }

    pub(crate) fn remove(&mut self, check: &HealthCheck) {
        self.checks.remove(&primary_key(check));
        self.states.remove(&key_under(&check.status, check));
        self.unindex_service(check);
    }

    fn unindex_service(&mut self, check: &HealthCheck) {
        self.by_instance.remove(&instance_key(check));
        self.services.remove(&key_under(&check.service_name, check));
    }
}

fn service_of(check: &HealthCheck) -> [&str; 2] {
    [&check.service_id, &check.service_name]
}

fn primary_key(check: &HealthCheck) -> Vec<u8> {
    key_of(&[&check.node, &check.check_id])
}

fn instance_key(check: &HealthCheck) -> Vec<u8> {
    key_of(&[&check.node, &check.service_id, &check.check_id])
}

fn key_under(name: &str, check: &HealthCheck) -> Vec<u8> {
    key_of(&[name, &check.node, &check.check_id])
}
