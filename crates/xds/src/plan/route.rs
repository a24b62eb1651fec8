//! The routers and splitters of a discovery chain as HTTP routes.
//!
//! Invariants: if Envoy would reject a route, the requests that it may be meant for get status 503. They never go on to
//! a later route, which could lead to another service.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use state::config_entry::envoy_rules;
use state::config_entry::service_resolver::{HashPolicy, LoadBalancer};
use state::config_entry::service_router::{HeaderModifiers, HttpMatch, RouteDestination};
use state::discovery_chain::{Chain, ChainRoute, ChainSplit, Node, NodeType};
use wire::duration::GoDuration;

use super::Builder;
use super::cluster::{cluster_name, usable};
use crate::envoy::{duration, if_set, method_matcher, named_matcher, string_matcher, with};

/// The sum of the weights of all splits, which have two decimal places.
pub(super) const WHOLE: u32 = 10_000;

impl Builder<'_, '_> {
    pub(super) fn routes(&mut self, chain: &Chain) -> Option<Vec<Value>> {
        Routing { warnings: self.warnings }.routes(chain)
    }

    pub(super) fn can_route(&mut self, chain: &Chain, checked: Result<(), String>) -> bool {
        Routing { warnings: self.warnings }.can_route(chain, checked)
    }
}

/// Makes the routes for Envoy and for gRPC's libraries.
pub(super) struct Routing<'w> {
    pub warnings: &'w mut BTreeSet<String>,
}

impl Routing<'_> {
    /// `None` if the chain refers to a node that it does not have.
    pub(super) fn routes(&mut self, chain: &Chain) -> Option<Vec<Value>> {
        let start = chain.start()?;
        if start.r#type != NodeType::Router {
            return self.routes_to(chain, start, &any_request());
        }
        let routes: Option<Vec<_>> = start.routes.iter().map(|own| self.route(chain, own)).collect();
        Some(routes?.into_iter().flatten().collect())
    }

    fn route(&mut self, chain: &Chain, own: &ChainRoute) -> Option<Vec<Value>> {
        let http = own.definition.r#match.as_ref().and_then(|own| own.http.as_ref());
        if !self.can_route(chain, http.map_or(Ok(()), envoy_rules::route_match)) {
            return Some(vec![unavailable(&any_request())]);
        }
        let (matcher, destination) = (http.map_or_else(any_request, matcher), own.definition.destination.as_ref());
        if !self.can_route(chain, destination.map_or(Ok(()), envoy_rules::route_destination)) {
            return Some(vec![unavailable(&matcher)]);
        }
        let mut routes = self.routes_to(chain, chain.nodes.get(&own.next_node)?, &matcher)?;
        if let Some(destination) = destination {
            routes.iter_mut().filter(|route| route["route"].is_object()).for_each(|route| adjust(route, destination));
        }
        Some(routes)
    }

    /// Sends the matching requests to a resolver or a splitter.
    fn routes_to(&mut self, chain: &Chain, node: &Node, matcher: &Value) -> Option<Vec<Value>> {
        if let Some(resolver) = &node.resolver {
            let action = to_cluster(&cluster_name(chain, node)?, resolver.request_timeout, node.load_balancer.as_ref());
            return Some(vec![with(json!({"match": matcher}), "route", action)]);
        }
        if !self.can_route(chain, node.splits.iter().try_for_each(|split| envoy_rules::split(&split.definition))) {
            return Some(vec![unavailable(matcher)]);
        }
        let shares: Vec<Share> = node.splits.iter().map(|split| Share::of(chain, split)).collect::<Option<_>>()?;
        Some(split_routes(&shares, matcher, node.load_balancer.as_ref()))
    }

    fn can_route(&mut self, chain: &Chain, checked: Result<(), String>) -> bool {
        let warning = |fault| format!("requests for {:?} get status 503: {fault}", chain.service_name);
        checked.map_err(|fault| self.warnings.insert(warning(fault))).is_ok()
    }
}

/// One split.
struct Share {
    /// A weighted cluster.
    cluster: Value,
    weight: u32,
    timeout: GoDuration,
}

impl Share {
    fn of(chain: &Chain, split: &ChainSplit) -> Option<Self> {
        let (node, weight) = (chain.nodes.get(&split.next_node)?, WHOLE.min((split.weight * 100.0).round() as u32));
        let mut cluster = json!({"name": cluster_name(chain, node)?, "weight": weight});
        let (request, response) = (&split.definition.request_headers, &split.definition.response_headers);
        change_headers(&mut cluster, request.as_ref(), response.as_ref());
        Some(Share { cluster, weight, timeout: node.resolver.as_ref()?.request_timeout })
    }
}

/// A route has one timeout. If those of the resolvers differ, each split gets a route that matches its share.
fn split_routes(shares: &[Share], matcher: &Value, balancer: Option<&LoadBalancer>) -> Vec<Value> {
    let route = |shares: &[Share], timeout: GoDuration| {
        let clusters: Vec<&Value> = shares.iter().map(|share| &share.cluster).collect();
        json!({"match": matcher, "route": {
            "weighted_clusters": {"clusters": clusters},
            "timeout": if_set(timeout).map(duration),
            "hash_policy": hash_policies(balancer),
        }})
    };
    let used: Vec<&Share> = shares.iter().filter(|share| share.weight > 0).collect();
    let Some((last, others)) = used.split_last() else { return vec![unavailable(matcher)] };
    if others.iter().all(|share| share.timeout == last.timeout) {
        return vec![route(shares, last.timeout)];
    }
    let alone = |share: &Share| route(std::slice::from_ref(share), share.timeout);
    // Envoy compares all fractions with the same random number, so they add up.
    let mut sum = 0;
    let fractions = others.iter().map(|share| {
        sum = WHOLE.min(sum + share.weight);
        let mut route = alone(share);
        route["match"]["runtime_fraction"] =
            json!({"default_value": {"numerator": sum, "denominator": "TEN_THOUSAND"}});
        route
    });
    fractions.chain([alone(last)]).collect()
}

pub(super) fn any_request() -> Value {
    json!({"prefix": "/"})
}

pub(super) fn for_all_requests(action: Value) -> Value {
    with(json!({"match": any_request()}), "route", action)
}

pub(super) fn unavailable(matcher: &Value) -> Value {
    json!({"match": matcher, "direct_response": {"status": 503}})
}

pub(super) fn adjust(route: &mut Value, destination: &RouteDestination) {
    let action = &mut route["route"];
    action["prefix_rewrite"] = destination.prefix_rewrite.as_str().into();
    action["idle_timeout"] = if_set(destination.idle_timeout).map(duration).into();
    action["retry_policy"] = retry_policy(destination).into();
    if let Some(timeout) = if_set(destination.request_timeout) {
        action["timeout"] = duration(timeout).into();
    }
    change_headers(route, destination.request_headers.as_ref(), destination.response_headers.as_ref());
}

pub(super) fn to_cluster(name: &str, timeout: GoDuration, balancer: Option<&LoadBalancer>) -> Value {
    json!({"cluster": name, "timeout": if_set(timeout).map(duration), "hash_policy": hash_policies(balancer)})
}

pub(super) fn matcher(http: &HttpMatch) -> Value {
    let path = string_matcher(&[("path", &http.path_exact), ("prefix", &http.path_prefix)], &http.path_regex);
    let headers = http.header.iter().map(|header| {
        let literals = [("exact", &header.exact), ("prefix", &header.prefix), ("suffix", &header.suffix)];
        with(named_matcher(&header.name, string_matcher(&literals, &header.regex)), "invert_match", header.invert)
    });
    let parameters = http
        .query_param
        .iter()
        .map(|own| named_matcher(&own.name, string_matcher(&[("exact", &own.exact)], &own.regex)));
    let mut matcher = path.unwrap_or_else(any_request);
    matcher["case_sensitive"] = http.case_insensitive.then_some(false).into();
    matcher["headers"] = headers.chain(method_matcher(&http.methods)).collect();
    matcher["query_parameters"] = parameters.collect();
    matcher
}

fn retry_policy(destination: &RouteDestination) -> Option<Value> {
    let mut conditions: BTreeSet<&str> = destination.retry_on.iter().map(String::as_str).collect();
    conditions.extend(destination.retry_on_connect_failure.then_some("connect-failure"));
    conditions.extend(destination.retry_on_status_codes.first().map(|_| "retriable-status-codes"));
    (destination.num_retries > 0 || !conditions.is_empty()).then(|| {
        json!({
            "retry_on": Vec::from_iter(conditions).join(","),
            "num_retries": if_set(destination.num_retries),
            "retriable_status_codes": destination.retry_on_status_codes,
        })
    })
}

fn hash_policies(balancer: Option<&LoadBalancer>) -> Vec<Value> {
    usable(balancer).iter().flat_map(|balancer| &balancer.hash_policies).filter_map(hash_policy).collect()
}

fn hash_policy(policy: &HashPolicy) -> Option<Value> {
    let name = &policy.field_value;
    let source = match policy.field.as_str() {
        _ if policy.source_ip => json!({"connection_properties": {"source_ip": true}}),
        "header" => json!({"header": {"header_name": name}}),
        "query_parameter" => json!({"query_parameter": {"name": name}}),
        "cookie" => {
            let cookie = policy.cookie_config.clone().unwrap_or_default();
            let ttl = if cookie.session { Some(GoDuration::ZERO) } else { if_set(cookie.ttl) };
            json!({"cookie": {"name": name, "path": cookie.path, "ttl": ttl.map(duration)}})
        }
        _ => return None,
    };
    Some(with(source, "terminal", policy.terminal))
}

/// Sets the header changes of a route, a weighted cluster or a virtual host.
pub(super) fn change_headers(
    message: &mut Value,
    request: Option<&HeaderModifiers>,
    response: Option<&HeaderModifiers>,
) {
    for (side, changes) in [("request", request), ("response", response)] {
        let Some(changes) = changes else { continue };
        let groups = [(&changes.add, "APPEND_IF_EXISTS_OR_ADD"), (&changes.set, "OVERWRITE_IF_EXISTS_OR_ADD")];
        let added = groups.into_iter().flat_map(|(headers, action)| {
            headers
                .iter()
                .map(move |(key, value)| json!({"header": {"key": key, "value": value}, "append_action": action}))
        });
        message[format!("{side}_headers_to_add")] = added.collect();
        message[format!("{side}_headers_to_remove")] = changes.remove.clone().into();
    }
}
