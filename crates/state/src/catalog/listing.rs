//! The dumps of `dump.rs` with what consoles also show: the imports from peers, and the services behind gateways.
//!
//! They have the same RPC methods as the plain dumps, and serve them. A caller of a plain dump ignores the other fields.

use acl::Authorizer;
use serde::{Deserialize, Serialize};

use super::dump::redact_nodes;
use super::query::may_read_service;
use super::{CheckServiceNode, DumpQuery, GatewayService, InternalNodeDump, InternalServiceDump, NodeInfo, gateway};
use crate::peering::imports;
use crate::{Error, Found, Index, Query, ReadSet, State, config_entry};

/// Runs a query on the catalog of each peer, and raises `at` to its indexes.
fn imported<Q, Row>(query: &Q, state: &State, seen: &mut ReadSet, at: &mut Index) -> Result<Vec<Row>, Error>
where
    Q: Query<Answer = Vec<Row>>,
{
    let mut rows = Vec::new();
    for peering in state.peerings(seen) {
        if let Some(found) = imports::run(state, &peering.name, seen, |state, seen| query.run(state, seen)) {
            let found = found?;
            *at = found.index.max(*at);
            rows.extend(found.answer);
        }
    }
    // A deleted peering takes its rows along.
    *at = state.indexes.get(crate::peering::INDEX).max(*at);
    Ok(rows)
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ListedServices {
    pub nodes: Vec<CheckServiceNode>,
    pub imported_nodes: Vec<CheckServiceNode>,
    pub gateways: Vec<GatewayService>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ServiceListing(pub DumpQuery);

impl Query for ServiceListing {
    const METHOD: &'static str = InternalServiceDump::METHOD;
    type Answer = ListedServices;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<ListedServices>, Error> {
        let plain = InternalServiceDump(self.0.clone());
        let Found { index: mut at, answer: nodes, .. } = plain.run(state, seen)?;
        let mut listed = ListedServices { nodes, ..ListedServices::default() };
        if !self.0.nodes_only && !self.0.use_service_kind && self.0.peer_name.is_empty() {
            listed.imported_nodes = imported(&plain, state, seen, &mut at)?;
            listed.gateways = gateway::all(state, seen)?;
            at = at.max(state.indexes.get(config_entry::INDEX));
        }
        Ok(Found::new(at, listed))
    }

    fn redact(&self, answer: &mut ListedServices, may: &dyn Authorizer) -> bool {
        let (plain, gateways) = (InternalServiceDump(self.0.clone()), answer.gateways.len());
        answer.gateways.retain(|row| [&row.gateway, &row.service].iter().all(|one| may_read_service(&one.name, may)));
        plain.redact(&mut answer.nodes, may)
            | plain.redact(&mut answer.imported_nodes, may)
            | (answer.gateways.len() != gateways)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ListedNodes {
    pub dump: Vec<NodeInfo>,
    pub imported_dump: Vec<NodeInfo>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeListing(pub InternalNodeDump);

impl Query for NodeListing {
    const METHOD: &'static str = InternalNodeDump::METHOD;
    type Answer = ListedNodes;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<ListedNodes>, Error> {
        let Found { index: mut at, answer: dump, .. } = self.0.run(state, seen)?;
        let imported_dump = imported(&self.0, state, seen, &mut at)?;
        Ok(Found::new(at, ListedNodes { dump, imported_dump }))
    }

    fn redact(&self, answer: &mut ListedNodes, may: &dyn Authorizer) -> bool {
        // The rights for imports are the same for all peers.
        let peer = answer.imported_dump.first().map(|node| node.peer_name.clone()).unwrap_or_default();
        redact_nodes(&mut answer.dump, may) | redact_nodes(&mut answer.imported_dump, &imports::rights(&peer, may))
    }
}
