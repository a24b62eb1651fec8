//! Gateways and the services behind them, with instances (`/v1/internal/ui/gateway-services-nodes` and mesh proxies).

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::gateway::{self, CatalogGatewayServices, GatewayService};
use super::query::{ServiceQuery, may_read, may_read_service};
use super::{CheckServiceNode, Node, NodeService};
use crate::health::{HealthCheck, HealthServiceNodes, with_checks};
use crate::{Error, Found, Query, ReadSet, State};

/// An instance of a service behind a gateway; if the service has none, only the gateway's data (`structs.ServiceInfo`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceInfo {
    pub node: Option<Arc<Node>>,
    pub service: Option<Arc<NodeService>>,
    pub checks: Vec<Arc<HealthCheck>>,
    pub gateway_service: GatewayService,
}

/// The instances of all services behind a gateway.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InternalGatewayServiceDump(pub ServiceQuery);

fn named(query: &ServiceQuery) -> Result<(), Error> {
    if query.service_name.is_empty() { Err(Error::failed("Must provide gateway name")) } else { Ok(()) }
}

impl Query for InternalGatewayServiceDump {
    const METHOD: &'static str = "Internal.GatewayServiceDump";
    type Answer = Vec<ServiceInfo>;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        named(&self.0)?;
        Ok(may.require(Need::read(Resource::Service(&self.0.service_name)))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let Found { index: mut at, answer: behind, .. } = CatalogGatewayServices(self.0.clone()).run(state, seen)?;
        let mut rows = Vec::new();
        for gateway_service in behind {
            let service_name = gateway_service.service.name.clone();
            let instances = HealthServiceNodes(ServiceQuery { service_name, ..ServiceQuery::default() });
            let Found { index, answer: instances, .. } = instances.run(state, seen)?;
            at = at.max(index);
            if instances.is_empty() {
                rows.push(ServiceInfo { gateway_service, ..ServiceInfo::default() });
                continue;
            }
            rows.extend(instances.into_iter().map(|CheckServiceNode { node, service, checks }| ServiceInfo {
                node: Some(node),
                service: Some(service),
                checks,
                gateway_service: gateway_service.clone(),
            }));
        }
        Ok(Found::new(at, rows))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let before = answer.len();
        answer.retain(|row| {
            let node = row.node.as_ref().map(|node| &*node.node);
            may_read_service(&row.gateway_service.service.name, may)
                && node.is_none_or(|node| may.allows(Need::read(Resource::Node(node))))
        });
        crate::health::hide_secrets(answer.iter_mut().flat_map(|row| &mut row.checks), may);
        answer.len() != before
    }
}

/// `structs.ServiceSpecificRequest` with the kind of gateway that is asked for.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InternalServiceGateways {
    pub service_name: String,
    pub service_kind: String,
}

/// The instances of the gateways in front of a service.
impl Query for InternalServiceGateways {
    const METHOD: &'static str = "Internal.ServiceGateways";
    type Answer = Vec<CheckServiceNode>;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        if self.service_name.is_empty() {
            return Err(Error::failed("Must provide gateway name"));
        }
        Ok(may.require(Need::read(Resource::Service(&self.service_name)))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let kind = [gateway::INGRESS, gateway::TERMINATING].into_iter().find(|kind| *kind == self.service_kind);
        let Some(kind) = kind else { return Ok(Found::new(state.applied(), Vec::new())) };
        let (at, instances) = gateway::before(state, seen, &self.service_name, kind);
        // A gateway that lists `*` also serves new destinations, so their config entries count for the index.
        Ok(Found::new(at.max(state.indexes.get(crate::config_entry::INDEX)), with_checks(state, instances)))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let before = answer.len();
        answer.retain(|row| may_read(&row.node.node, &row.service.service, may));
        crate::health::hide_secrets(answer.iter_mut().flat_map(|row| &mut row.checks), may);
        answer.len() != before
    }
}
