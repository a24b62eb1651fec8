//! The neighbors of a service in the mesh, and whether intentions allow each connection.

use std::collections::{BTreeMap, BTreeSet};

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{Intention, IntentionMatch, IntentionUpstreams, WILDCARD, by_precedence, deciding, to_destination};
use crate::catalog::{
    CONNECT_PROXY, CatalogGatewayServices, CheckServiceNode, NodeService, ServiceQuery, gateway, index,
};
use crate::discovery_chain::{DiscoveryChainGet, Overrides};
use crate::health::HealthServiceNodes;
use crate::{Error, Found, Query, ReadSet, State, Topic, config_entry, virtual_ip};

const TRANSPARENT: &str = "transparent";
const ROUTING_KINDS: [&str; 3] = ["service-router", "service-splitter", "service-resolver"];
/// The source of an upstream that has routing entries but no instances.
pub const ROUTING_CONFIG: &str = "routing-config";
const REGISTRATION: &str = "proxy-registration";

/// `structs.IntentionDecisionSummary`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[expect(clippy::struct_excessive_bools, reason = "these are Consul's fields")]
pub struct DecisionSummary {
    /// False if HTTP permissions decide.
    pub allowed: bool,
    pub has_permissions: bool,
    pub external_source: String,
    pub has_exact: bool,
    pub default_allow: bool,
}

/// `structs.ServiceTopology`. The maps are by service name, and the sources say why each is a neighbor.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Topology {
    /// The instances of the neighbors, and their proxies.
    pub upstreams: Vec<CheckServiceNode>,
    pub downstreams: Vec<CheckServiceNode>,
    pub upstream_decisions: BTreeMap<String, DecisionSummary>,
    pub downstream_decisions: BTreeMap<String, DecisionSummary>,
    pub metrics_protocol: String,
    /// All proxies of the service are transparent.
    pub transparent_proxy: bool,
    pub upstream_sources: BTreeMap<String, String>,
    pub downstream_sources: BTreeMap<String, String>,
    /// Over RPC, this is a field of the response.
    #[serde(skip)]
    pub filtered_by_acls: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceTopology {
    pub service_name: String,
    /// Empty, or `ingress-gateway`.
    pub service_kind: String,
    /// The datacenter that the call is addressed to.
    #[serde(skip_serializing)]
    pub datacenter: String,
}

/// What the catalog and the ingress gateways say about connections.
#[derive(Default)]
struct Links {
    /// Pairs of a downstream and an upstream.
    listed: BTreeSet<(String, String)>,
    /// The services that can dial others without listing them.
    free: BTreeSet<String>,
}

/// The service that an instance speaks for in the mesh.
fn member(service: &NodeService) -> Option<&String> {
    let is_proxy = service.kind == CONNECT_PROXY;
    is_proxy.then_some(&service.proxy.destination_service_name).or(service.connect.native.then_some(&service.service))
}

impl Links {
    fn of(state: &State, seen: &mut ReadSet) -> Result<Links, Error> {
        let mut links = Links::default();
        for service in state.catalog.instances().map(|instance| &*instance.service) {
            let Some(name) = member(service) else { continue };
            let local = service.proxy.upstreams.iter().filter(|upstream| {
                upstream.destination_type != "prepared_query" && upstream.destination_peer.is_empty()
            });
            links.listed.extend(local.map(|upstream| (name.clone(), upstream.destination_name.clone())));
            links.free.extend((service.connect.native || service.proxy.mode == TRANSPARENT).then(|| name.clone()));
        }
        let behind = gateway::all(state, seen)?.into_iter().filter(|row| row.gateway_kind == gateway::INGRESS);
        links.listed.extend(behind.map(|row| (row.gateway.name, row.service.name)));
        Ok(links)
    }
}

fn decide(state: &State, seen: &mut ReadSet, source: &str, destination: &str) -> DecisionSummary {
    let default_allow = state.limits.default_intention.allows;
    let Some((entry, source)) = deciding(state, seen, source, destination) else {
        return DecisionSummary { allowed: default_allow, default_allow, ..DecisionSummary::default() };
    };
    let intention = Intention::stored(entry, source);
    DecisionSummary {
        allowed: intention.allows_connections(),
        has_permissions: !intention.permissions.is_empty(),
        external_source: intention.meta.get("external-source").cloned().unwrap_or_default(),
        has_exact: intention.source_name != WILDCARD && intention.destination_name != WILDCARD,
        default_allow,
    }
}

fn source_of(decision: &DecisionSummary) -> &'static str {
    match decision {
        DecisionSummary { has_exact: true, .. } => "specific-intention",
        DecisionSummary { default_allow: true, .. } => "default-allow",
        _ => "wildcard-intention",
    }
}

fn has_routing(state: &State, seen: &mut ReadSet, service: &str) -> bool {
    ROUTING_KINDS.into_iter().any(|kind| config_entry::look_up(state, seen, kind, service).is_some())
}

/// The instances of a service, and those that serve it in the mesh.
fn rows_of(state: &State, seen: &mut ReadSet, service: &str) -> Result<Vec<CheckServiceNode>, Error> {
    let mut rows = BTreeMap::new();
    for connect in [false, true] {
        let query = ServiceQuery { service_name: service.to_owned(), connect, ..ServiceQuery::default() };
        for row in HealthServiceNodes(query).run(state, seen)?.answer {
            rows.insert((row.node.node.clone(), row.service.id.clone()), row);
        }
    }
    Ok(rows.into_values().collect())
}

impl ServiceTopology {
    /// Whether traffic for `upstream` ends at this service.
    fn is_reached_by(&self, state: &State, seen: &mut ReadSet, upstream: &str) -> bool {
        if upstream == self.service_name || !has_routing(state, seen, upstream) {
            return upstream == self.service_name;
        }
        let chain = DiscoveryChainGet::new(upstream, &self.datacenter, Overrides::default()).compile(state, seen, "");
        let mut targets = chain.iter().flat_map(|chain| chain.targets.values());
        targets.any(|target| target.service == self.service_name && target.datacenter == self.datacenter)
    }

    fn add_upstreams(&self, state: &State, seen: &mut ReadSet, links: &Links, to: &mut Topology) -> Result<(), Error> {
        let own = &self.service_name;
        let listed = links.listed.iter().filter(|(downstream, _)| downstream == own);
        let mut names: BTreeMap<String, bool> = listed.map(|(_, upstream)| (upstream.clone(), true)).collect();
        if links.free.contains(own) {
            for allowed in (IntentionUpstreams { service_name: own.clone() }).run(state, seen)?.answer {
                names.entry(allowed.name).or_default();
            }
        }
        for (name, is_listed) in names {
            let (decision, rows) = (decide(state, seen, own, &name), rows_of(state, seen, &name)?);
            let is_virtual = rows.iter().all(|row| row.service.service != name) && has_routing(state, seen, &name);
            let source = if is_listed { REGISTRATION } else { source_of(&decision) };
            to.upstream_sources.insert(name.clone(), if is_virtual { ROUTING_CONFIG } else { source }.to_owned());
            to.upstream_decisions.insert(name, decision);
            to.upstreams.extend(rows);
        }
        Ok(())
    }

    fn add_downstreams(
        &self,
        state: &State,
        seen: &mut ReadSet,
        links: &Links,
        to: &mut Topology,
    ) -> Result<(), Error> {
        let mut upstreams: BTreeSet<&String> = links.listed.iter().map(|(_, upstream)| upstream).collect();
        upstreams.retain(|upstream| self.is_reached_by(state, seen, upstream));
        let listed = links.listed.iter().filter(|(_, upstream)| upstreams.contains(upstream));
        let free = links.free.iter().filter(|name| **name != self.service_name).map(|name| (name, false));
        let names: BTreeMap<&String, bool> = free.chain(listed.map(|(downstream, _)| (downstream, true))).collect();
        for (name, is_listed) in names {
            let decision = decide(state, seen, name, &self.service_name);
            if is_listed || decision.allowed || decision.has_permissions {
                let source = if is_listed { REGISTRATION } else { source_of(&decision) };
                to.downstream_sources.insert(name.clone(), source.to_owned());
                to.downstream_decisions.insert(name.clone(), decision);
                to.downstreams.extend(rows_of(state, seen, name)?);
            }
        }
        Ok(())
    }
}

impl Query for ServiceTopology {
    const METHOD: &'static str = "Internal.ServiceTopology";
    type Answer = Topology;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        if self.service_name.is_empty() {
            return Err(Error::failed("Must provide a service name"));
        }
        Ok(may.require(Need::read(Resource::Service(&self.service_name)))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Topology>, Error> {
        seen.note(Topic::Services);
        let (links, mut topology) = (Links::of(state, seen)?, Topology::default());
        self.add_upstreams(state, seen, &links, &mut topology)?;
        self.add_downstreams(state, seen, &links, &mut topology)?;
        if self.service_kind == gateway::INGRESS {
            let behind = behind(state, seen, &self.service_name)?;
            let is_http = behind.iter().any(|row| config_entry::is_http(&row.protocol));
            topology.metrics_protocol = if is_http { "http" } else { "tcp" }.to_owned();
        } else {
            let own = state.catalog.instances().filter(|own| member(&own.service) == Some(&self.service_name));
            let modes: BTreeSet<&str> = own.map(|own| &*own.service.proxy.mode).collect();
            topology.transparent_proxy = modes == [TRANSPARENT].into();
            topology.metrics_protocol = config_entry::protocol(state, seen, &self.service_name);
        }
        let tables = [config_entry::INDEX, index::SERVICES, index::NODES, index::CHECKS, virtual_ip::INDEX];
        Ok(Found::new(state.indexes.max(&tables), topology))
    }

    fn redact(&self, answer: &mut Topology, may: &dyn Authorizer) -> bool {
        let count = |of: &Topology| {
            of.upstreams.len() + of.downstreams.len() + of.upstream_sources.len() + of.downstream_sources.len()
        };
        let (before, is_readable) = (count(answer), |name: &String| may.allows(Need::read(Resource::Service(name))));
        for rows in [&mut answer.upstreams, &mut answer.downstreams] {
            crate::health::redact_instances(rows, may);
        }
        for sources in [&mut answer.upstream_sources, &mut answer.downstream_sources] {
            sources.retain(|name, _| is_readable(name));
        }
        for decisions in [&mut answer.upstream_decisions, &mut answer.downstream_decisions] {
            decisions.retain(|name, _| is_readable(name));
        }
        answer.filtered_by_acls = count(answer) != before;
        answer.filtered_by_acls
    }
}

fn behind(state: &State, seen: &mut ReadSet, gateway: &str) -> Result<Vec<gateway::GatewayService>, Error> {
    let query = ServiceQuery { service_name: gateway.to_owned(), ..ServiceQuery::default() };
    Ok(CatalogGatewayServices(query).run(state, seen)?.answer)
}

/// The intentions for the services behind a gateway. The match has one entry, the gateway.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GatewayIntentions(pub IntentionMatch);

impl GatewayIntentions {
    fn gateway(&self) -> Result<&str, Error> {
        match self.0.entries() {
            [only] => Ok(&only.name),
            others => Err(Error::failed(format!("Expected 1 gateway name, got {}", others.len()))),
        }
    }
}

impl Query for GatewayIntentions {
    const METHOD: &'static str = "Internal.GatewayIntentions";
    type Answer = Vec<Intention>;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::read(Resource::Service(self.gateway()?)))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let mut found = BTreeMap::new();
        for row in behind(state, seen, self.gateway()?)? {
            for (entry, source) in to_destination(state, seen, &row.service.name) {
                found.insert((entry.name(), &source.peer, &source.name), (entry, source));
            }
        }
        Ok(Found::new(state.indexes.max(&[config_entry::INDEX, index::SERVICES]), by_precedence(found.into_values())))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        super::IntentionList {}.redact(answer, may)
    }
}
