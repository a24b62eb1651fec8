//! Counts the objects in the state (`/v1/operator/usage`, and the corresponding gauges).

use std::collections::BTreeMap;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use crate::catalog::SERF_HEALTH;
use crate::catalog::{NodesQuery, index};
use crate::{Error, Found, Query, ReadSet, State, Topic};

/// The object counts of one datacenter (`structs.ServiceUsage`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceUsage {
    /// Distinct service names.
    pub services: usize,
    pub service_instances: usize,
    /// By kind of proxy or gateway, and `connect-native`; kinds without instances are zero.
    pub connect_service_instances: BTreeMap<String, usize>,
    /// Instances other than proxies and the servers' own `consul` service.
    pub billable_service_instances: usize,
    pub nodes: usize,
}

const MESH_WORDS: [&str; 6] =
    ["api-gateway", NATIVE, "connect-proxy", "ingress-gateway", "mesh-gateway", "terminating-gateway"];
const NATIVE: &str = "connect-native";

/// Counts services and nodes. Walks all instances.
#[must_use]
pub fn services(state: &State) -> ServiceUsage {
    let mut usage = ServiceUsage {
        nodes: state.catalog.node_count(),
        connect_service_instances: MESH_WORDS.iter().map(|word| ((*word).to_owned(), 0)).collect(),
        ..ServiceUsage::default()
    };
    let mut last_name = None;
    for (name, instance) in state.catalog.instances_by_name() {
        let service = &instance.service;
        usage.service_instances += 1;
        usage.services += usize::from(last_name != Some(name));
        last_name = Some(name);
        usage.billable_service_instances += usize::from(service.kind.is_empty() && service.service != "consul");
        for word in [&*service.kind, if service.connect.native { NATIVE } else { "" }] {
            if let Some(count) = usage.connect_service_instances.get_mut(word) {
                *count += 1;
            }
        }
    }
    usage
}

/// Number of keys in the key/value store.
#[must_use]
pub fn keys(state: &State) -> usize {
    state.kv.len()
}

#[must_use]
pub fn nodes(state: &State) -> usize {
    state.catalog.node_count()
}

/// Whether more than one node has an agent.
#[must_use]
pub fn has_several_agents(state: &State) -> bool {
    state.catalog.nodes().filter(|(name, _)| state.check_on(name, SERF_HEALTH).is_some()).nth(1).is_some()
}

/// Number of config entries of each kind.
pub fn config_entries(state: &State) -> impl Iterator<Item = (&'static str, usize)> {
    crate::config_entry::KINDS.iter().map(|kind| (*kind, state.config_entry.of_kind(kind).count()))
}

/// The counts of this datacenter.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OperatorUsage(pub NodesQuery);

impl Query for OperatorUsage {
    const METHOD: &'static str = "Operator.Usage";
    type Answer = ServiceUsage;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::read(Resource::Operator))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::Nodes);
        seen.note(Topic::Services);
        Ok(Found::new(state.indexes.max(&[index::SERVICES, index::NODES]), services(state)))
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}
