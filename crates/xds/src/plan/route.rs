//! The routers and splitters of a discovery chain as HTTP routes.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use state::config_entry::service_resolver::{HashPolicy, LoadBalancer};
use state::config_entry::service_router::{HeaderModifiers, HttpMatch, RouteDestination};
use state::discovery_chain::{Chain, ChainRoute, Node, NodeType};
use wire::duration::GoDuration;

use super::cluster::cluster_name;
use crate::envoy::{duration, if_set, method_matcher, named_matcher, string_matcher, with};

/// `None` if the chain refers to a node that it does not have.
pub(super) fn routes(chain: &Chain) -> Option<Vec<Value>> {
    let start = chain.start()?;
    if start.r#type == NodeType::Router {
        return start.routes.iter().map(|own| route(chain, own)).collect();
    }
    Some(vec![for_all_requests(action(chain, start)?)])
}

pub(super) fn for_all_requests(action: Value) -> Value {
    with(json!({"match": {"prefix": "/"}}), "route", action)
}

fn route(chain: &Chain, own: &ChainRoute) -> Option<Value> {
    let mut route = for_all_requests(action(chain, chain.nodes.get(&own.next_node)?)?);
    if let Some(http) = own.definition.r#match.as_ref().and_then(|own| own.http.as_ref()) {
        route["match"] = matcher(http);
    }
    if let Some(destination) = &own.definition.destination {
        let action = &mut route["route"];
        action["prefix_rewrite"] = destination.prefix_rewrite.as_str().into();
        action["idle_timeout"] = if_set(destination.idle_timeout).map(duration).into();
        action["retry_policy"] = retry_policy(destination).into();
        if let Some(timeout) = if_set(destination.request_timeout) {
            action["timeout"] = duration(timeout).into();
        }
        change_headers(&mut route, destination.request_headers.as_ref(), destination.response_headers.as_ref());
    }
    Some(route)
}

/// Sends requests to a resolver or a splitter.
fn action(chain: &Chain, node: &Node) -> Option<Value> {
    if let Some(resolver) = &node.resolver {
        return Some(to_cluster(&cluster_name(chain, node)?, resolver.request_timeout, node.load_balancer.as_ref()));
    }
    let clusters = node.splits.iter().map(|split| {
        let name = cluster_name(chain, chain.nodes.get(&split.next_node)?)?;
        // Weights have two decimal places.
        let mut cluster = json!({"name": name, "weight": (split.weight * 100.0).round() as u32});
        change_headers(
            &mut cluster,
            split.definition.request_headers.as_ref(),
            split.definition.response_headers.as_ref(),
        );
        Some(cluster)
    });
    let clusters: Vec<Value> = clusters.collect::<Option<_>>()?;
    Some(
        json!({"weighted_clusters": {"clusters": clusters}, "hash_policy": hash_policies(node.load_balancer.as_ref())}),
    )
}

pub(super) fn to_cluster(name: &str, timeout: GoDuration, balancer: Option<&LoadBalancer>) -> Value {
    json!({"cluster": name, "timeout": if_set(timeout).map(duration), "hash_policy": hash_policies(balancer)})
}

fn matcher(http: &HttpMatch) -> Value {
    let path = string_matcher(&[("path", &http.path_exact), ("prefix", &http.path_prefix)], &http.path_regex);
    let headers = http.header.iter().map(|header| {
        let literals = [("exact", &header.exact), ("prefix", &header.prefix), ("suffix", &header.suffix)];
        with(named_matcher(&header.name, string_matcher(&literals, &header.regex)), "invert_match", header.invert)
    });
    let parameters = http
        .query_param
        .iter()
        .map(|own| named_matcher(&own.name, string_matcher(&[("exact", &own.exact)], &own.regex)));
    let mut matcher = path.unwrap_or_else(|| json!({"prefix": "/"}));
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
    balancer.iter().flat_map(|balancer| &balancer.hash_policies).filter_map(hash_policy).collect()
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
