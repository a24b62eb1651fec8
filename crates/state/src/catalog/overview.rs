//! Counts nodes, services and checks by health, for the web UI (`/v1/internal/ui/catalog-overview`).
//!
//! Invariants: an instance or node is as healthy as the worst of its own checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::dump::{note_everything, of_everything};
use crate::health::{CRITICAL, HealthCheck, PASSING, WARNING};
use crate::{Error, Folded, Found, Query, ReadSet, State};

/// How many nodes, instances or checks are in each state (`structs.HealthSummary`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthSummary {
    /// Empty for the nodes, which are counted together.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub total: usize,
    pub passing: usize,
    pub warning: usize,
    pub critical: usize,
}

impl HealthSummary {
    fn count(&mut self, status: &str) {
        self.total += 1;
        match status {
            PASSING => self.passing += 1,
            WARNING => self.warning += 1,
            CRITICAL => self.critical += 1,
            _ => {}
        }
    }
}

/// `structs.CatalogSummary`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CatalogSummary {
    pub nodes: Vec<HealthSummary>,
    /// By service name.
    pub services: Vec<HealthSummary>,
    /// By check name.
    pub checks: Vec<HealthSummary>,
}

/// The worst status among these checks.
fn worst<'a>(checks: impl Iterator<Item = &'a Arc<HealthCheck>>) -> &'static str {
    checks.fold(PASSING, |worst, check| match &*check.status {
        CRITICAL => CRITICAL,
        WARNING if worst == PASSING => WARNING,
        _ => worst,
    })
}

/// Counts by name, in the order of names.
fn by_name<'a>(rows: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<HealthSummary> {
    let mut summaries: BTreeMap<&str, HealthSummary> = BTreeMap::new();
    for (name, status) in rows {
        let new = || HealthSummary { name: name.to_owned(), ..HealthSummary::default() };
        summaries.entry(name).or_insert_with(new).count(status);
    }
    summaries.into_values().collect()
}

/// Counts nodes, services and checks by status.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InternalCatalogOverview {}

impl Query for InternalCatalogOverview {
    const METHOD: &'static str = "Internal.CatalogOverview";
    type Answer = CatalogSummary;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::read(Resource::Operator))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        note_everything(seen);
        let no_service = Folded::default();
        let nodes = state.catalog.nodes().map(|(key, _)| ("", worst(state.health.of_instance(key, &no_service))));
        let services = state.catalog.instances().map(|instance| {
            let checks = state.health.of_instance(&instance.node_key, &instance.id_key);
            let has_own = !instance.id_key.is_empty();
            (&*instance.service.service, worst(checks.filter(|_| has_own)))
        });
        let checks = state.health.all().map(|check| (&*check.name, &*check.status));
        let summary = CatalogSummary { nodes: by_name(nodes), services: by_name(services), checks: by_name(checks) };
        Ok(Found::new(of_everything(state), summary))
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}
