//! `/v1/internal/ui`: the routes of Consul's own UI, which other consoles use too.

use std::collections::BTreeMap;

use serde::Serialize;
use state::catalog::{
    CheckServiceNode, DumpQuery, GatewayService, InternalCatalogOverview, InternalGatewayServiceDump, InternalNodeDump,
    InternalNodeInfo, ListedServices, NodeListing, NodeQuery, NodesQuery, ServiceListing, ServiceQuery,
    check_service_node_shape,
};
use state::intention::{DecisionSummary, GatewayIntentions, IntentionMatch, ROUTING_CONFIG, ServiceTopology};
use state::peering::ExportsToPeer;

use super::summary::{Summaries, Summary};
use crate::Api;
use crate::http::{
    Caller, Facts, Failure, Filtering, Guard, Handler, Rendered, Reply, Request, Route, peer, read_options, serve_query,
};

const NODE: &str = "/v1/internal/ui/node/";
const BEHIND_GATEWAY: &str = "/v1/internal/ui/gateway-services-nodes/";
const GATEWAY_INTENTIONS: &str = "/v1/internal/ui/gateway-intentions/";
const TOPOLOGY: &str = "/v1/internal/ui/service-topology/";
const INGRESS: &str = "ingress-gateway";

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    let routes: [(&'static str, Handler); 8] = [
        ("/v1/internal/ui/catalog-overview", |api, req, caller| Box::pin(overview(api, req, caller))),
        ("/v1/internal/ui/exported-services", |api, req, caller| Box::pin(exported(api, req, caller))),
        ("/v1/internal/ui/nodes", |api, req, caller| Box::pin(nodes(api, req, caller))),
        ("/v1/internal/ui/services", |api, req, caller| Box::pin(services(api, req, caller))),
        (NODE, |api, req, caller| Box::pin(node(api, req, caller))),
        (BEHIND_GATEWAY, |api, req, caller| Box::pin(behind_gateway(api, req, caller))),
        (GATEWAY_INTENTIONS, |api, req, caller| Box::pin(gateway_intentions(api, req, caller))),
        (TOPOLOGY, |api, req, caller| Box::pin(topology(api, req, caller))),
    ];
    routes
        .map(|(pattern, handler)| Route {
            pattern,
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler,
        })
        .into()
}

fn name_in(req: &Request, route: &str, what: &str) -> Result<String, Failure> {
    let name = req.rest(route);
    if name.is_empty() { Err(Failure::bad_request(format!("Missing {what} name"))) } else { Ok(name.to_owned()) }
}

fn datacenter<'a>(api: &'a Api, req: &'a Request) -> &'a str {
    req.param("dc").filter(|name| !name.is_empty()).unwrap_or(&api.settings.datacenter)
}

fn summarized<'a>(rows: impl IntoIterator<Item = &'a CheckServiceNode>) -> Summaries {
    let mut all = Summaries::default();
    rows.into_iter().for_each(|row| all.add(&row.node, &row.service, &row.checks));
    all
}

async fn overview(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let (options, query) = (read_options(api, req)?, InternalCatalogOverview {});
    serve_query(api, req, caller, &options, &query, None, |counts| Ok(Rendered::json(&counts))).await
}

async fn nodes(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    if req.param("filter").is_some_and(|filter| !filter.is_empty()) {
        return Err(Failure::bad_request("?filter is not supported yet on this route"));
    }
    let (options, query) = (read_options(api, req)?, NodeListing(InternalNodeDump(NodesQuery::default())));
    serve_query(api, req, caller, &options, &query, None, |all| {
        Ok(Rendered::json(&[all.dump, all.imported_dump].concat()))
    })
    .await
}

async fn node(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let query = NodeQuery { node: name_in(req, NODE, "node")?, peer_name: peer(req), ..NodeQuery::default() };
    let (options, query) = (read_options(api, req)?, InternalNodeInfo(query));
    serve_query(api, req, caller, &options, &query, None, |found| {
        Ok(found.first().map_or(Rendered::Missing, Rendered::json))
    })
    .await
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    #[serde(flatten)]
    summary: Summary,
    connected_with_proxy: bool,
    connected_with_gateway: bool,
}

fn listed(found: &ListedServices) -> Vec<Listed> {
    let mut all = summarized(found.nodes.iter().chain(&found.imported_nodes)).0;
    let mut connected = std::collections::BTreeSet::new();
    for row in &found.gateways {
        if let Some(gateway) = all.get_mut(&(row.gateway.name.clone(), String::new())) {
            gateway.gateway_config.associated_service_count += 1;
            connected.insert(&row.service.name);
        }
    }
    let rows = all.into_values().map(|summary| Listed {
        connected_with_proxy: summary.has_proxy,
        connected_with_gateway: summary.peer_name.is_empty()
            && summary.instance_count > 0
            && connected.contains(&summary.name),
        summary,
    });
    rows.collect()
}

async fn services(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let (options, filter) = (read_options(api, req)?, Filtering::of(req, check_service_node_shape())?);
    let query = ServiceListing(DumpQuery { peer_name: peer(req), ..DumpQuery::default() });
    serve_query(api, req, caller, &options, &query, None, |mut found| {
        filter.retain(&mut found.nodes);
        filter.retain(&mut found.imported_nodes);
        Ok(Rendered::json(&listed(&found)))
    })
    .await
}

async fn exported(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let (options, query, datacenter) =
        (read_options(api, req)?, ExportsToPeer { peer_name: peer(req) }, datacenter(api, req));
    let row = |name: &str| Listed {
        summary: Summary::named(name, datacenter),
        connected_with_proxy: false,
        connected_with_gateway: false,
    };
    serve_query(api, req, caller, &options, &query, None, |services| {
        Ok(Rendered::json(&services.iter().map(|service| row(&service.name)).collect::<Vec<_>>()))
    })
    .await
}

/// Where clients reach a service through an ingress gateway.
fn addresses(api: &Api, datacenter: &str, row: &GatewayService) -> Vec<String> {
    let domains = api.settings.dns_domains.iter().filter(|domain| !domain.is_empty());
    let usual = domains.map(|domain| format!("{}.ingress.{datacenter}.{domain}", row.service.name));
    let hosts = if row.hosts.is_empty() { usual.collect() } else { row.hosts.clone() };
    hosts.iter().filter(|_| row.port != 0).map(|host| format!("{}:{}", host.trim_end_matches('.'), row.port)).collect()
}

async fn behind_gateway(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let query = ServiceQuery { service_name: name_in(req, BEHIND_GATEWAY, "gateway")?, ..ServiceQuery::default() };
    let (options, query, datacenter) =
        (read_options(api, req)?, InternalGatewayServiceDump(query), datacenter(api, req));
    serve_query(api, req, caller, &options, &query, None, |rows| {
        let mut all = Summaries::default();
        for row in &rows {
            let known = &mut all.of(&row.gateway_service.service.name, "").gateway_config.addresses;
            for address in addresses(api, datacenter, &row.gateway_service) {
                if !known.contains(&address) {
                    known.push(address);
                }
            }
            if let Some((node, service)) = row.node.as_ref().zip(row.service.as_ref()) {
                all.add(node, service, &row.checks);
            }
        }
        Ok(Rendered::json(&all.0.into_values().collect::<Vec<_>>()))
    })
    .await
}

async fn gateway_intentions(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let query = GatewayIntentions(IntentionMatch::destination(&name_in(req, GATEWAY_INTENTIONS, "gateway")?));
    let options = read_options(api, req)?;
    serve_query(api, req, caller, &options, &query, None, |intentions| Ok(Rendered::json(&intentions))).await
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Neighbor {
    #[serde(flatten)]
    summary: Summary,
    source: String,
    intention: DecisionSummary,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Neighbors {
    protocol: String,
    transparent_proxy: bool,
    upstreams: Vec<Neighbor>,
    downstreams: Vec<Neighbor>,
    #[serde(rename = "FilteredByACLs")]
    filtered_by_acls: bool,
}

fn neighbors(
    rows: &[CheckServiceNode],
    sources: &BTreeMap<String, String>,
    decisions: &BTreeMap<String, DecisionSummary>,
    datacenter: &str,
) -> Vec<Neighbor> {
    let running = summarized(rows).0.into_values().filter(|summary| matches!(&*summary.kind, "" | INGRESS));
    let virtual_ones = sources.iter().filter(|(_, source)| *source == ROUTING_CONFIG);
    let all = running.chain(virtual_ones.map(|(name, _)| Summary::named(name, datacenter))).map(|summary| Neighbor {
        source: sources.get(&summary.name).cloned().unwrap_or_default(),
        intention: decisions.get(&summary.name).cloned().unwrap_or_default(),
        summary,
    });
    all.collect()
}

async fn topology(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let service_name = name_in(req, TOPOLOGY, "service")?;
    let service_kind = match req.param("kind") {
        None => return Err(Failure::bad_request("Missing service kind")),
        Some(kind @ ("" | INGRESS)) => kind.to_owned(),
        Some(kind) => return Err(Failure::bad_request(format!("Unsupported service kind {}", go::quote(kind)))),
    };
    let (options, datacenter) = (read_options(api, req)?, datacenter(api, req));
    let query = ServiceTopology { service_name, service_kind, datacenter: datacenter.to_owned() };
    serve_query(api, req, caller, &options, &query, None, |found| {
        Ok(Rendered::json(&Neighbors {
            upstreams: neighbors(&found.upstreams, &found.upstream_sources, &found.upstream_decisions, datacenter),
            downstreams: neighbors(
                &found.downstreams,
                &found.downstream_sources,
                &found.downstream_decisions,
                datacenter,
            ),
            protocol: found.metrics_protocol,
            transparent_proxy: found.transparent_proxy,
            filtered_by_acls: found.filtered_by_acls,
        }))
    })
    .await
}
