//! The records of a migration in Curule's own snapshots.

use std::sync::Arc;

use bridge::Entry;
use serde::{Deserialize, Serialize};

use super::Migration;
use crate::State;
use crate::catalog::{Instance, NodeService};
use crate::consul::EmptyFields;
use crate::health::HealthCheck;
use crate::peering::imports;

/// They come after the catalog, in this order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationRecord {
    /// Its journal has no entries.
    Head(Box<Migration>),
    Entry(Entry),
    Mark(Mark),
}

/// The empty fields of a service or a check, which the catalog's records do not keep.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mark {
    #[serde(skip_serializing_if = "String::is_empty")]
    peer: String,
    node: String,
    #[serde(rename = "ID")]
    id: String,
    is_check: bool,
    pub(super) empty: EmptyFields,
}

pub(crate) fn records(state: &State) -> impl Iterator<Item = MigrationRecord> + '_ {
    state.migration().into_iter().flat_map(|migration| {
        let entries = migration.journal.entries().cloned().map(MigrationRecord::Entry);
        let marks = marks(state).map(MigrationRecord::Mark);
        std::iter::once(MigrationRecord::Head(Box::new(migration.clone()))).chain(entries).chain(marks)
    })
}

pub(crate) fn restore(state: &mut State, record: MigrationRecord) {
    match record {
        MigrationRecord::Head(migration) => {
            (state.consul, state.migration) = (Some(migration.version), Some(migration.into()));
        }
        MigrationRecord::Entry(entry) => {
            if let Some(migration) = state.migration_mut() {
                migration.journal.keep(entry);
            }
        }
        MigrationRecord::Mark(mark) => mark.restore(state),
    }
}

pub(super) fn marks(state: &State) -> impl Iterator<Item = Mark> + '_ {
    std::iter::once(state).chain(imports::catalogs(state)).flat_map(marks_of_catalog)
}

fn marks_of_catalog(state: &State) -> impl Iterator<Item = Mark> + '_ {
    let services = state.catalog.instances().map(|one| (&*one.node, &*one.service.id, false, one.service.empty_fields));
    let checks = state.health.all().map(|check| (&*check.node, &*check.check_id, true, check.empty_fields));
    let marked = services.chain(checks).filter(|(.., empty)| *empty != EmptyFields::default());
    marked.map(|(node, id, is_check, empty)| Mark {
        peer: state.peer.to_string(),
        node: node.to_owned(),
        id: id.to_owned(),
        is_check,
        empty,
    })
}

impl Mark {
    pub(super) fn restore(self, state: &mut State) {
        let Mark { peer, node, id, is_check, empty: empty_fields } = self;
        let state = if peer.is_empty() { state } else { imports::restoring(state, &peer) };
        if let Some(check) = state.health.check(&node, &id).filter(|_| is_check) {
            state.health.put(Arc::new(HealthCheck { empty_fields, ..HealthCheck::clone(check) }));
        } else if let Some(instance) = state.catalog.instance(&node, &id).filter(|_| !is_check) {
            let service = NodeService { empty_fields, ..NodeService::clone(&instance.service) };
            state.catalog.put_instance(Arc::new(Instance::new(&instance.node, Arc::new(service))));
        }
    }
}
