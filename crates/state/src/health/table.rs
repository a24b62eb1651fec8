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
        let keeps_its_keys =
            previous.as_ref().is_some_and(|previous| indexed_fields(previous) == indexed_fields(&check));
        if !keeps_its_keys {
            if let Some(previous) = &previous {
                self.unindex(previous);
            }
            self.states.insert(&key_under(&check.status, &check), ());
            if !check.service_name.is_empty() {
                self.services.insert(&key_under(&check.service_name, &check), ());
            }
        }
        self.by_instance.insert(&instance_key(&check), check);
    }

    pub(crate) fn remove(&mut self, check: &HealthCheck) {
        self.checks.remove(&primary_key(check));
        self.unindex(check);
    }

    fn unindex(&mut self, check: &HealthCheck) {
        self.by_instance.remove(&instance_key(check));
        self.states.remove(&key_under(&check.status, check));
        self.services.remove(&key_under(&check.service_name, check));
    }
}

fn indexed_fields(check: &HealthCheck) -> [&str; 3] {
    [&check.status, &check.service_id, &check.service_name]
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
