//! The resources for gRPC clients of one service. They connect to its instances directly, without mutual TLS.
//!
//! Invariants:
//! - gRPC rejects a whole resource for one value that it does not support, so no such value is sent.
//! - A service without instances has all its resources, so that calls fail at once, and work when it is registered.
//! - There are no resources while a first read is awaited. A client then keeps those that it has.
//! - A target that cannot be read in time holds back no other. Its endpoints are an empty placeholder.

mod routes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use go::Case as _;
use serde_json::{Value, json};
use state::catalog::{CONNECT_PROXY, CheckServiceNode, Proxy};
use state::config_entry::service_resolver::LoadBalancer;
use state::discovery_chain::{Chain, Node, Target};

use super::Plan;
use super::cluster::{balance, cluster_name, usable};
use super::endpoints::{Endpoint, Endpoints};
use super::reader::{Reader, defaults_of};
use super::route::Routing;
use crate::envoy::{HTTP_PROXY, extension, if_set, router, routes_for_any_host, typed, with};
use crate::input::{Content, Input, Reading, Readings};
use crate::{Kind, Resources};

impl Plan {
    /// `listener` is what the client has written after `xds:///`. The plan does not wait for `overdue` instances.
    #[must_use]
    pub fn proxyless(datacenter: &str, listener: &str, readings: &Readings, overdue: &BTreeSet<Input>) -> Self {
        let mut builder = Builder {
            datacenter,
            reader: Reader::new(readings),
            overdue,
            warnings: BTreeSet::new(),
            resources: Resources::default(),
            is_offline: false,
            is_denied: false,
            has_unread: false,
        };
        let is_complete = builder.add_service(listener).is_some();
        let Builder { reader, warnings, resources, .. } = builder;
        Plan {
            resources: is_complete.then_some(resources),
            inputs: reader.inputs,
            is_pending: reader.is_pending,
            warnings,
        }
    }
}

/// Some libraries need a port in the target. It has no meaning here.
fn service_of(listener: &str) -> &str {
    listener.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(listener, |(service, _)| service)
}

struct Builder<'a> {
    datacenter: &'a str,
    reader: Reader<'a>,
    overdue: &'a BTreeSet<Input>,
    warnings: BTreeSet<String>,
    resources: Resources,
    /// The agent answers from its memory. That has no empty lists and no default chains.
    is_offline: bool,
    /// The token may not read the chain. Instances that it may read must not be offered without their routes.
    is_denied: bool,
    /// A cluster has no endpoints because of [`Missing::Unread`].
    has_unread: bool,
}

/// Why the instances of a target are not known.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Missing {
    /// The client must wait for them.
    Awaited,
    /// Their datacenter cannot be reached, so a failover target may be used.
    Unreachable,
    /// A read in this datacenter has failed. That is no reason to send the calls elsewhere.
    Unread,
}

impl<'a> Builder<'a> {
    fn add_service(&mut self, listener: &str) -> Option<()> {
        let chain = self.chain(service_of(listener))?;
        let resolvers = chain.nodes.values().filter(|node| node.resolver.is_some());
        // All are looked up before any is required.
        let added: Vec<_> = resolvers.map(|node| self.add_resolver(&chain, node)).collect();
        added.into_iter().collect::<Option<()>>()?;

        // If no call could succeed, calls wait for this datacenter's servers. They do not wait for another datacenter: a
        // listener that is withheld delays the others of a resumed stream.
        let endpoints = self.resources.of(Kind::Endpoints);
        if self.has_unread && !self.is_offline && endpoints.values().all(|own| own.is_placeholder) {
            return None;
        }

        let routes = routes::adapt(Routing { warnings: &mut self.warnings }.routes(&chain)?, &mut self.warnings);
        let manager = with(json!({"http_filters": [router()]}), "route_config", routes_for_any_host(listener, routes));
        let api = with(json!({}), "api_listener", typed(HTTP_PROXY, manager));
        self.resources.add(Kind::Listener, &with(json!({"name": listener}), "api_listener", api));
        Some(())
    }

    fn chain(&mut self, service: &str) -> Option<Chain> {
        let input = Input::ProxylessChain { service: service.to_owned() };
        // Most chains lead to these, so they are fetched at the same time.
        let [instances, sidecars] = inputs_of(service, self.datacenter);
        let is_stale = |input| matches!(self.reader.reading(input), Some(Reading::Stale(_)));
        self.is_offline = is_stale(&input) || is_stale(&instances);
        self.reader.inputs.extend([instances, sidecars]);
        self.is_denied = self.reader.is_denied(&input);
        let default;
        let content = match (self.reader.reading(&input), self.reader.get(input)) {
            (_, Some(content)) => content,
            (Some(Reading::Failed), _) if !self.is_offline => return None,
            (Some(Reading::Failed | Reading::Denied), _) => {
                default = Content::default_chain(service, self.datacenter)?;
                &default
            }
            _ => return None,
        };
        let Content::Chain(chain) = content else { return None };
        // The clusters are then named by the IDs of the targets, which a client shows in its errors.
        let mut chain = Chain::clone(chain);
        chain.targets.values_mut().for_each(|target| target.name.clear());
        Some(chain)
    }

    /// The failover targets become the priorities of one cluster.
    fn add_resolver(&mut self, chain: &Chain, node: &Node) -> Option<()> {
        let (resolver, name) = (node.resolver.as_ref()?, cluster_name(chain, node)?);
        let ids = [&resolver.target].into_iter().chain(resolver.failover.iter().flat_map(|failover| &failover.targets));
        let targets: Vec<_> =
            ids.filter_map(|id| chain.targets.get(id)).map(|own| (own, self.endpoints(own))).collect();
        let mut is_unknown = matches!(targets.first(), Some((_, Err(_))));
        let cluster = cluster(&name, usable(node.load_balancer.as_ref()));
        let (mut localities, mut priority, mut given) = (Vec::new(), 0, BTreeSet::new());
        for (target, endpoints) in targets {
            let mut endpoints = match endpoints {
                Err(Missing::Awaited) if priority == 0 => return None,
                Err(Missing::Unread) if priority == 0 => {
                    self.has_unread = true;
                    is_unknown = true;
                    break;
                }
                endpoints => endpoints.unwrap_or_default(),
            };
            endpoints.retain(|one| given.insert((one.host.parse::<IpAddr>().ok(), one.port)));
            if !endpoints.is_empty() {
                localities.extend(localities_of(target, &endpoints, priority, cluster["lb_policy"] == "RING_HASH"));
                priority += 1;
            }
        }

        let assignment = with(json!({"cluster_name": name}), "endpoints", localities);
        self.resources.add(Kind::Endpoints, &assignment).is_placeholder = is_unknown && priority == 0;
        self.resources.add(Kind::Cluster, &cluster);
        Some(())
    }

    /// The healthy instances of a target that take connections without mutual TLS.
    fn endpoints(&mut self, target: &Target) -> Result<Vec<Endpoint<'a>>, Missing> {
        if self.is_denied {
            return Ok(Vec::new());
        }
        let has_gateways = matches!(&*target.mesh_gateway.mode, "local" | "remote");
        if !target.peer.is_empty() || (has_gateways && target.datacenter != self.datacenter) {
            self.warnings.insert(format!("{} is left out: only the mesh reaches it", target.id));
            return Ok(Vec::new());
        }
        let [instances, sidecars] =
            inputs_of(&target.service, &target.datacenter).map(|input| self.rows(input, &target.datacenter));
        let (instances, sidecars) = (instances?, self.guarded(&target.service, sidecars?)?);
        let is_plain = |row: &&CheckServiceNode| {
            let has_sidecar = |id: &str| sidecars.contains(&(row.node.node.lower_case(), id.lower_case()));
            let is_plain = row.service.kind.is_empty() && !row.service.connect.native;
            is_plain && !has_sidecar(&row.service.id) && !has_sidecar("")
        };
        if !instances.iter().all(|row| is_plain(&row)) {
            self.warnings.insert(format!("instances of {:?} are left out: they need mutual TLS", target.service));
        }
        let rows = instances.iter().filter(is_plain);
        let mut list = Endpoints::select(rows, &target.subset, self.datacenter, &mut self.warnings);
        for Endpoint { host, .. } in list.extract_if(.., |endpoint| endpoint.has_hostname() || endpoint.port == 0) {
            self.warnings.insert(format!("the instance at {host:?} is left out: gRPC needs an IP address and a port"));
        }
        list.retain(|endpoint| !endpoint.is_unhealthy);
        Ok(list)
    }

    fn rows(&mut self, input: Input, datacenter: &str) -> Result<&'a [CheckServiceNode], Missing> {
        let is_local = datacenter == self.datacenter;
        let is_overdue = self.overdue.contains(&input);
        let is_mesh = matches!(input, Input::ProxylessInstances { is_mesh: true, .. });
        let missing = if is_local { Missing::Unread } else { Missing::Unreachable };

        match self.reader.instances(input) {
            Some(instances) if !instances.is_unknown => Ok(instances.rows),
            Some(_) if is_local && self.is_offline && is_mesh => Ok(&[]),
            Some(_) if self.is_offline => Err(Missing::Unreachable),
            Some(_) => Err(missing),
            None if is_overdue => {
                self.warnings
                    .insert(format!("a target is left out: the servers of {datacenter} have not answered yet"));
                Err(missing)
            }
            None => Err(Missing::Awaited),
        }
    }

    /// The nodes and IDs of the instances whose sidecar refuses connections without mutual TLS, in lower case.
    fn guarded(&mut self, service: &str, mesh: &[CheckServiceNode]) -> Result<BTreeSet<(String, String)>, Missing> {
        let sidecars = mesh.iter().filter(|row| row.service.kind == CONNECT_PROXY);
        let destination = |row: &CheckServiceNode| {
            (row.node.node.lower_case(), row.service.proxy.destination_service_id.lower_case())
        };
        let guarded: BTreeSet<_> = sidecars.map(destination).collect();
        if guarded.is_empty() {
            return Ok(guarded);
        }

        let input = defaults_of(service, &Proxy::default());
        let is_pending = matches!(self.reader.reading(&input), None | Some(Reading::Pending));
        let missing = if is_pending && !self.overdue.contains(&input) { Missing::Awaited } else { Missing::Unread };
        let Some(Content::Defaults(defaults)) = self.reader.get(input) else { return Err(missing) };
        Ok(if defaults.is_permissive() { BTreeSet::new() } else { guarded })
    }
}

/// The instances of a service, and their sidecars.
fn inputs_of(service: &str, datacenter: &str) -> [Input; 2] {
    [false, true].map(|is_mesh| Input::ProxylessInstances {
        service: service.to_owned(),
        datacenter: datacenter.to_owned(),
        is_mesh,
    })
}

pub(crate) fn plain_cluster(name: &str) -> Value {
    cluster(name, None)
}

fn cluster(name: &str, balancer: Option<&LoadBalancer>) -> Value {
    let mut cluster = json!({
        "name": name,
        "type": "EDS",
        "eds_cluster_config": {"eds_config": {"ads": {}, "resource_api_version": "V3"}},
        // By default, gRPC fails the calls beyond 1,024 at a time.
        "circuit_breakers": {"thresholds": [{"max_requests": i32::MAX}]},
    });
    match balancer.map(|balancer| (balancer, balancer.policy.as_str())) {
        Some((_, "ring_hash")) => balance(&mut cluster, balancer),
        Some((_, "maglev")) => cluster["lb_policy"] = "RING_HASH".into(),
        Some((balancer, "least_request")) => cluster["load_balancing_policy"] = least_request(balancer),
        _ => {}
    }
    cluster
}

/// A library takes the first policy of the list that it has. It would reject an unknown one in `lb_policy`.
fn least_request(balancer: &LoadBalancer) -> Value {
    let policy = |message: &str, fields| json!({"typed_extension_config": extension(&format!("load_balancing_policies.{message}"), fields)});
    let choice_count = balancer.least_request_config.as_ref().and_then(|least| if_set(least.choice_count));
    let picking = [
        policy("least_request.v3.LeastRequest", json!({"choice_count": choice_count})),
        policy("round_robin.v3.RoundRobin", json!({})),
    ];
    json!({"policies": [policy("wrr_locality.v3.WrrLocality", json!({"endpoint_picking_policy": {"policies": picking}}))]})
}

/// Only the ring uses the weights of endpoints. The other policies use those of localities, so each weight gets one.
fn localities_of(target: &Target, endpoints: &[Endpoint<'_>], priority: u32, is_ring: bool) -> Vec<Value> {
    let mut by_weight = BTreeMap::<i64, Vec<Value>>::new();
    for endpoint in endpoints {
        let weight = endpoint.weight.min(u16::MAX.into());
        let member = with(endpoint.to_json(), "load_balancing_weight", weight);
        by_weight.entry(if is_ring { 1 } else { weight }).or_default().push(member);
    }
    let locality = |(weight, members): (i64, Vec<Value>)| {
        let total = if is_ring { 1 } else { weight * members.len() as i64 };
        let place = json!({"region": target.datacenter, "zone": target.id, "sub_zone": format!("weight {weight}")});
        with(json!({"locality": place, "load_balancing_weight": total, "priority": priority}), "lb_endpoints", members)
    };
    by_weight.into_iter().map(locality).collect()
}
