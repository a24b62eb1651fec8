//! Evaluates a health query one instance at a time, so that a server can keep a large answer up to date.

use acl::{Authorizer, Need, Resource};

use super::{HealthServiceNodes, with_checks};
use crate::catalog::{CheckServiceNode, ServiceQuery, fold, index, meta_matches};
use crate::watch::Change;
use crate::{Folded, Index, ReadSet, State, Topic};

/// The node and the ID of an instance. An answer is sorted by it.
pub type RowKey = (Folded, Folded);

/// A [`HealthServiceNodes`] in which each row depends only on its own instance.
#[derive(Debug, Clone)]
pub struct Rows {
    query: ServiceQuery,
    name: Folded,
}

impl HealthServiceNodes {
    /// `None` if the rows depend on more, or if the service does not have more instances than `above`.
    #[must_use]
    pub fn by_rows(&self, state: &State, above: usize) -> Option<Rows> {
        let ServiceQuery { peer_name, service_name, source, connect, ingress, merge_central_config, .. } = &self.0;
        if *connect || *ingress || *merge_central_config || !peer_name.is_empty() || !source.node.is_empty() {
            return None;
        }

        let name = fold(service_name);
        state.catalog.instances_of(&name).nth(above)?;
        Some(Rows { query: self.0.clone(), name })
    }
}

impl Rows {
    #[must_use]
    pub fn query(&self) -> &ServiceQuery {
        &self.query
    }

    /// The index of the whole answer.
    pub fn index(&self, state: &State, seen: &mut ReadSet) -> Index {
        seen.note(Topic::Service(self.name.clone()));
        let exists = state.catalog.instances_of(&self.name).next().is_some();
        index::reported_for_service(&state.indexes, &self.name, exists, true).max(state.restored)
    }

    /// All instances of the service, in order.
    pub fn keys(&self, state: &State) -> impl Iterator<Item = RowKey> {
        state.catalog.instances_of(&self.name).map(|instance| (instance.node_key.clone(), instance.id_key.clone()))
    }

    /// The row that this change concerns.
    #[must_use]
    pub fn key_of(&self, change: &Change) -> Option<RowKey> {
        let names = change.names();
        let is_instance = matches!(change, Change::Instance(_) | Change::InstanceDeleted(_));
        (is_instance && fold(names.service) == self.name).then(|| (fold(names.node), fold(names.id)))
    }

    /// `None` if the answer lacks this instance.
    #[must_use]
    pub fn row(&self, state: &State, (node, id): &RowKey) -> Option<CheckServiceNode> {
        let query = &self.query;
        let instance = state.catalog.instance(node, id);
        let wanted = instance.filter(|it| it.name_key == self.name && query.wants_tags_of(&it.service));

        with_checks(state, wanted).pop().filter(|row| {
            meta_matches(row.node.meta.as_ref(), &query.node_meta_filters) && row.passes(query.health_filter_type, &[])
        })
    }

    /// Whether this token sees each row as it is, unless that is [`Rows::is_restricted`].
    #[must_use]
    pub fn are_open_to(&self, may: &dyn Authorizer) -> bool {
        [Resource::EveryNode, Resource::Service(&self.query.service_name)]
            .into_iter()
            .all(|it| may.allows(Need::read(it)))
    }

    /// ACL rules tell spellings apart, and the headers of a check are secrets.
    #[must_use]
    pub fn is_restricted(&self, row: &CheckServiceNode) -> bool {
        row.service.service != self.query.service_name
            || !row.service.peer_name.is_empty()
            || row.checks.iter().any(|check| !check.definition.header.is_empty())
    }
}
